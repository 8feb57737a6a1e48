// Completes the name of a note or file after `[[` in the editor.

import {folderOf, titleOf} from './address.js';
import {h, replace} from './dom.js';
import {typeOf} from './media.js';
import {byAddress} from './names.js';

const ROWS_MAX = 8;
/** Pause in typing after which the server is asked for aliases, in milliseconds. */
const ALIASES_MS = 300;
/** A link that is being typed, up to the caret. */
const OPEN_LINK = /\[\[([^[\]|\n]{0,100})$/;

/**
 * Replaces a part of the text as typing would, so that the browser can undo it.
 * @param {HTMLTextAreaElement} area
 * @param {string} text
 * @param {number} start
 * @param {number} end
 */
export function type(area, text, start = area.selectionStart, end = area.selectionEnd) {
	area.focus();
	area.setSelectionRange(start, end);
	if (!document.execCommand('insertText', false, text)) area.setRangeText(text, start, end, 'end');
}

export class Completion {
	#area;
	#names;
	#note;
	/** @type {{ address: string, alias?: string }[]} */
	#rows = [];
	#chosen = 0;
	#timer = 0;

	/** @param {HTMLTextAreaElement} area @param {Names} names @param {NoteAddress} note */
	constructor(area, names, note) {
		this.#area = area;
		this.#names = names;
		this.#note = note;
		const props = {id: 'completion', class: 'completion', role: 'listbox', hidden: true};
		this.element = h('ul', {...props, 'aria-label': 'Names'});
		area.ariaAutoComplete = 'list';
		area.addEventListener('input', () => this.#update());
		for (const event of ['blur', 'pointerdown']) area.addEventListener(event, () => this.#close());
		this.#update();
	}

	/** What the user has typed of a name; undefined outside of a link. */
	get #typed() {
		const {value, selectionEnd: end} = this.#area;
		return OPEN_LINK.exec(value.slice(Math.max(0, end - 102), end))?.[1];
	}

	async #update() {
		const typed = this.#typed;
		clearTimeout(this.#timer);
		if (typed === undefined) return this.#close();
		const isCurrent = () => typed === this.#typed && document.activeElement === this.#area;
		await this.#names.load().catch(() => {});
		if (!isCurrent()) return;
		// Among equally good matches, notes come before attachments.
		const rank = (/** @type {{ rank: number, address: string }} */ one) =>
			one.rank + (typeOf(one.address) ? 900 : 0);
		const best = this.#names.find(typed).sort((a, b) => rank(a) - rank(b) || byAddress(a, b));
		const named = best.filter(({address}) => address !== this.#note.address).slice(0, ROWS_MAX);
		this.#chosen = 0;
		this.#show(named);
		if (typed.length < 2 || typed.includes('#') || named.length === ROWS_MAX) return;
		const timer = window.setTimeout(async () => {
			const aliased = await this.#names.findAliases([typed]).catch(() => []);
			if (timer === this.#timer && isCurrent())
				this.#show([...named, ...aliased].slice(0, ROWS_MAX));
		}, ALIASES_MS);
		this.#timer = timer;
	}

	#close() {
		clearTimeout(this.#timer);
		this.#timer = 0;
		this.#show([]);
	}

	/** @param {{ address: string, alias?: string }[]} rows */
	#show(rows) {
		this.#rows = rows;
		const items = rows.map(({address, alias}, i) => {
			const pointerdown = (/** @type {Event} */ event) => {
				event.preventDefault();
				this.#accept(i);
			};
			const isChosen = String(i === this.#chosen);
			return h(
				'li',
				{id: `completion${i}`, role: 'option', 'aria-selected': isChosen, pointerdown},
				h('bdi', {}, alias ?? titleOf(address)),
				h('bdi', {class: 'place'}, alias ? `→ ${titleOf(address)}` : folderOf(address))
			);
		});
		replace(this.element, ...items);
		this.element.hidden = !rows.length;
		const states = {
			'aria-controls': 'completion',
			'aria-activedescendant': items[this.#chosen]?.id
		};
		for (const [name, value] of Object.entries(states)) {
			if (rows.length) this.#area.setAttribute(name, value ?? '');
			else this.#area.removeAttribute(name);
		}
		if (rows.length) this.#place();
	}

	/** Puts the list below the caret, whose position only a copy of the text can tell. */
	#place() {
		const [area, caret] = [this.#area, h('span', {}, '\u200b')];
		const copy = h('pre', {class: 'mirror'}, area.value.slice(0, area.selectionEnd), caret);
		const {font, padding} = getComputedStyle(area);
		Object.assign(copy.style, {font, padding, width: `${area.clientWidth}px`});
		document.body.append(copy);
		const {left, top} = area.getBoundingClientRect();
		const [x, y] = [left + caret.offsetLeft, top + caret.offsetTop - area.scrollTop];
		const below = y + caret.offsetHeight + 4;
		copy.remove();
		const {offsetWidth: width, offsetHeight: height, style} = this.element;
		style.left = `${Math.max(0, Math.min(x, innerWidth - width))}px`;
		style.top = `${below + height > innerHeight ? Math.max(0, y - height) : below}px`;
	}

	/** @param {number} index */
	#accept(index) {
		const [row, typed] = [this.#rows[index], this.#typed];
		if (!row || typed === undefined) return;
		const {value, selectionEnd: caret} = this.#area;
		// Within a finished link, only the rest of its name is replaced.
		const [, rest = '', tail] =
			/^([^[\]|#\n]*)(\]\]|[|#][^[\]\n]*\]\])/.exec(value.slice(caret, caret + 300)) ?? [];
		const keepsTail = tail && tail !== ']]';
		const from = this.#note.address;
		const link = this.#names.markdownLink(row.address, from, row.alias);
		const name = this.#names.spell(row.address, from);
		const text = keepsTail ? name : `${name}${row.alias ? `|${row.alias}` : ''}]]`;
		const [start, end] = [caret - typed.length, caret + rest.length + (tail === ']]' ? 2 : 0)];
		if (link && !keepsTail) type(this.#area, link, start - '[['.length, end);
		else type(this.#area, text, start, end);
		this.#close();
	}

	/** @param {KeyboardEvent} event @returns {boolean} whether the list has used the key */
	key({key, ctrlKey, metaKey, isComposing}) {
		const {length} = this.#rows;
		if (isComposing || ctrlKey || metaKey) return false;
		if (/^(Escape|ArrowLeft|ArrowRight|Home|End|Page\w+)$/.test(key)) this.#close();
		if (!length) return false;
		if (key === 'Enter' || key === 'Tab') this.#accept(this.#chosen);
		else if (key === 'ArrowDown' || key === 'ArrowUp') {
			this.#chosen = (this.#chosen + (key === 'ArrowUp' ? length - 1 : 1)) % length;
			this.#show(this.#rows);
		} else return key === 'Escape';
		return true;
	}
}
