// The list of what an action would do to each note.

import {count, h} from './dom.js';

/**
 * @param {PlannedChange[]} changes the first ones
 * @param {number} total
 * @param {Record<string, string>} words for each kind of change
 */
export function preview(changes, total, words) {
	const click = () => list.closest('dialog')?.close();
	const rows = changes.map(({c, change, href}) => {
		const name = href ? h('a', {href, dir: 'auto', click}, c) : h('bdi', {}, c);
		return h('li', {}, name, h('span', {class: `tag ${change}`}, words[change]));
	});
	const rest = total > rows.length && h('li', {}, `and ${count(total - rows.length)} more`);
	/** @type {HTMLElement} */
	const list = h('ul', {class: 'rows', tabindex: 0, 'aria-label': 'Preview'}, ...rows, rest);
	return list;
}
