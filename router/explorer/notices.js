// Notices about requests that no form shows. They stay until the request ends or the user
// dismisses them.

import {button, h, update} from './dom.js';

/** Time without an answer after which the page says so, in milliseconds. */
const SLOW_MS = 3000;
export const SLOW = 'The server has not answered yet.';

/** @type {HTMLElement | undefined} */
let list;

/** Moves the notices into the topmost dialog, because a dialog blocks everything around it. */
export function placeNotices() {
	if (!list?.firstChild) return list?.remove();
	const parent = [...document.querySelectorAll('dialog[open]:not(.menu)')].at(-1) ?? document.body;
	if (list.parentNode !== parent) parent.append(list);
}

/** Rewords what the page says about a refusal that has ended. @param {string} message */
export function retract(message) {
	const places = '.notices p, .message, [role=alert].bad, [role=status].bad';
	for (const {firstChild: text} of document.querySelectorAll(places)) {
		if (text instanceof Text && text.data.includes(message))
			text.data = text.data.replace(message, 'The server refused this then. Try again.');
	}
}

export class Notice {
	/** @type {HTMLElement | undefined} */
	#element;

	/** @param {string} text @param {...Child} buttons */
	show(text, ...buttons) {
		list ??= h('div', {class: 'notices'});
		this.#element ??= h('div', {role: 'alert'});
		update(this.#element, h('p', {}, text), ...buttons);
		if (!this.#element.parentNode) list.append(this.#element);
		placeNotices();
	}

	/** Shows a last text, in place of an equal notice. @param {string} text */
	end(text) {
		for (const other of [...(list?.children ?? [])]) {
			if (other.firstChild?.textContent === text) other.remove();
		}
		this.show(
			text,
			button('Dismiss', () => this.remove())
		);
	}

	remove() {
		this.#element?.remove();
		placeNotices();
	}
}

const slowNotice = new Notice();
let slowCount = 0;

/**
 * Waits for the server, and says so if that takes long.
 * @template T
 * @param {Promise<T>} answer
 * @param {Job} [job] says it in place of a notice
 */
export async function awaited(answer, job) {
	let isCounted = false;
	const timer = setTimeout(() => {
		if (job) return job.waits(job.cause || SLOW);
		isCounted = true;
		slowCount += 1;
		slowNotice.show(SLOW);
	}, SLOW_MS);
	try {
		return await answer;
	} finally {
		clearTimeout(timer);
		if (isCounted) slowCount -= 1;
		if (isCounted && !slowCount) slowNotice.remove();
	}
}
