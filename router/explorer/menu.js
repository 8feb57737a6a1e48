// A menu of actions beside the control that opened it.

import {perform} from './action.js';
import {open} from './dialogs.js';
import {button, h} from './dom.js';

/** @param {Element} anchor @param {string} label @param {MenuItem[]} items */
export function menu(anchor, label, items) {
	const buttons = items.flatMap(item => {
		if (!item) return [];
		const [name, action, key] = item;
		const click = () => {
			// The focus returns first, so that a dialog of the action can return it, too.
			dialog.addEventListener('close', () => perform(name, () => action()));
			dialog.close();
		};
		const element = button(name, click);
		if (key) element.append(h('kbd', {'aria-hidden': 'true'}, key));
		return [element];
	});
	const keydown = (/** @type {KeyboardEvent} */ event) => {
		const step = {ArrowDown: 1, ArrowUp: -1}[event.key];
		const index = buttons.indexOf(/** @type {any} */ (document.activeElement));
		if (!step) return;
		event.preventDefault();
		buttons.at((index + step) % buttons.length)?.focus();
	};
	const click = (/** @type {Event} */ event) => event.target === dialog && dialog.close();
	const dialog = h('dialog', {class: 'menu', 'aria-label': label, keydown, click}, ...buttons);
	open(dialog);
	const {left, bottom} = anchor.getBoundingClientRect();
	dialog.style.left = `${Math.max(8, Math.min(left, innerWidth - dialog.offsetWidth - 8))}px`;
	dialog.style.top = `${Math.max(8, Math.min(bottom + 4, innerHeight - dialog.offsetHeight - 8))}px`;
}
