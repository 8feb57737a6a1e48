// The contents of a phext as a tree. The levels that lead to the scroll shown are unfolded, and so
// are the folders that the user has opened. Of long levels only a part is listed.

import {ancestors, nameOf, numbers, titleOf} from './address.js';
import {isScroll} from './contents.js';
import {bytes, count, h, icon, update} from './dom.js';

/** Rows of one level that are listed at once. */
const ROWS_MAX = 80;

export class Tree {
	#open;
	#files;
	/** @type {Set<string>} */
	#unfolded = new Set();
	/** Where the listed part of a level begins, if not around the current row. @type {Map<string, number>} */
	#starts = new Map();
	#address = '';
	/** Whether the current row has yet to be brought into view. */
	#isLost = true;
	/** @type {Contents | null} */
	#contents = null;

	/** @param {(group: string) => void} open @param {() => Files} files */
	constructor(open, files) {
		this.#open = open;
		this.#files = files;
		this.element = h('div', {role: 'tree', 'aria-label': 'Contents', class: 'tree'});
		this.element.addEventListener('keydown', event => this.#key(event));
	}

	/** @param {Contents} contents @param {string} address */
	show(contents, address) {
		const moved = address !== this.#address || contents !== this.#contents;
		if (contents !== this.#contents) this.#unfolded.clear();
		if (moved) {
			for (const folder of ancestors(address)) this.#unfolded.add(folder);
			this.#starts.clear();
			this.#isLost = true;
		}
		this.#address = address;
		this.#contents = contents;
		const focused = this.element.contains(document.activeElement)
			? /** @type {HTMLElement} */ (document.activeElement).dataset.key
			: undefined;
		const trail = [...ancestors(address).slice(1), address];
		// A row that is replaced during a click would lose it.
		update(this.element, ...this.#rows('', trail, 1));
		this.element.hidden = !this.element.firstChild;
		const rows = [...this.element.children].map(row => /** @type {HTMLElement} */ (row));
		const current = rows.find(row => row.dataset.key === address);
		const tab = rows.find(row => row.dataset.key === focused) ?? current ?? rows[0];
		tab?.setAttribute('tabindex', '0');
		if (focused !== undefined) tab?.focus({preventScroll: true});
		if (this.#isLost && current) {
			this.#isLost = false;
			const [row, box] = [current.getBoundingClientRect(), this.element.getBoundingClientRect()];
			if (row.top < box.top + 40 || row.bottom > box.bottom - 40) {
				this.element.scrollTop += row.top - box.top - box.height / 2;
			}
		}
	}

	/**
	 * @param {string} prefix
	 * @param {string[]} trail what is unfolded, and the current scroll
	 * @param {number} depth
	 * @returns {HTMLElement[]}
	 */
	#rows(prefix, trail, depth) {
		const level = this.#contents?.peek(prefix);
		if (!level) return [];
		const {groups} = level;
		const here = groups.findIndex(({group}) => group === trail[depth - 1]);
		const around = Math.max(0, Math.min(here - ROWS_MAX / 2, groups.length - ROWS_MAX));
		const start = this.#starts.get(prefix) ?? around;
		const part = groups.slice(start, start + ROWS_MAX);
		const rows = part.flatMap((group, i) => {
			const isOpen = group.folder
				? this.#unfolded.has(group.group)
				: !isScroll(group) && start + i === here;
			const row = this.#row(group, depth, isOpen);
			row.setAttribute('aria-posinset', String(start + i + 1));
			row.setAttribute('aria-setsize', String(level.more ? -1 : groups.length));
			return isOpen ? [row, ...this.#rows(group.group, trail, depth + 1)] : [row];
		});
		const after = groups.length - start - part.length;
		if (start) rows.unshift(this.#more(prefix, start, Math.max(0, start - ROWS_MAX), depth, '↑'));
		if (after) rows.push(this.#more(prefix, after, start + ROWS_MAX, depth, '↓'));
		return rows;
	}

	/** @param {Group} group @param {number} depth @param {boolean} isOpen */
	#row(group, depth, isOpen) {
		const all = numbers(group.group);
		const leaf = isScroll(group);
		const name = all ? all.slice(-3).join('.') : (leaf ? titleOf : nameOf)(group.group);
		const title = all && leaf ? this.#contents?.titles.get(group.group) : '';
		const isHere = group.group === this.#address;
		const menu = (/** @type {Event} */ event) => {
			event.preventDefault();
			event.stopPropagation();
			this.#files().menu(/** @type {Element} */ (event.currentTarget), group.group);
		};
		return h(
			'div',
			{
				role: 'treeitem',
				tabindex: -1,
				class: all ? `arm${depth - 1}` : 'named',
				'--depth': depth,
				'data-key': group.group,
				'aria-level': depth,
				'aria-expanded': leaf ? null : String(isOpen),
				'aria-selected': String(isHere),
				title: title || (all ? null : group.group),
				click: () => (group.folder ? this.#toggle(group.group) : this.#open(group.group)),
				contextmenu: menu
			},
			group.folder && icon('right'),
			h('bdi', {class: 'name'}, name),
			title && h('bdi', {class: 'title'}, title),
			!title &&
				(all || !leaf) &&
				h('span', {class: 'count'}, leaf ? bytes(group.bytes) : count(group.scrolls)),
			h(
				'span',
				{class: 'actions', title: 'Actions (.)', 'aria-hidden': 'true', click: menu},
				icon('more')
			)
		);
	}

	/** @param {string} folder */
	async #toggle(folder) {
		const contents = this.#contents;
		if (!this.#unfolded.delete(folder)) this.#unfolded.add(folder);
		await contents?.level(folder).catch(() => this.#unfolded.delete(folder));
		if (contents && contents === this.#contents) this.show(contents, this.#address);
	}

	/**
	 * @param {string} prefix
	 * @param {number} hidden
	 * @param {number} start
	 * @param {number} depth
	 * @param {string} sign
	 */
	#more(prefix, hidden, start, depth, sign) {
		const click = () => {
			this.#starts.set(prefix, start);
			if (this.#contents) this.show(this.#contents, this.#address);
		};
		const props = {
			role: 'treeitem',
			tabindex: -1,
			class: 'more',
			'data-start': start,
			'--depth': depth,
			'data-key': `${prefix}${sign}`,
			'aria-level': depth,
			'aria-selected': 'false',
			click
		};
		return h('div', props, `${sign} ${count(hidden)} more`);
	}

	/** @param {KeyboardEvent} event */
	#key(event) {
		const row = /** @type {HTMLElement} */ (event.target);
		if (event.ctrlKey || event.metaKey || event.altKey || !row.dataset.key) return;
		const rows = /** @type {HTMLElement[]} */ ([...this.element.children]);
		const index = rows.indexOf(row);
		const depth = Number(row.ariaLevel);
		/** @type {HTMLElement | undefined} */
		let to;
		if (event.key === 'ArrowDown') to = rows[index + 1];
		else if (event.key === 'ArrowUp') to = rows[index - 1];
		else if (event.key === 'Home') to = rows[0];
		else if (event.key === 'End') to = rows.at(-1);
		else if (event.key === 'Enter' || event.key === ' ') row.click();
		else if (event.key === 'ArrowRight') {
			if (row.ariaExpanded === 'false') row.click();
			else if (row.ariaExpanded === 'true') to = rows[index + 1];
		} else if (event.key === 'ArrowLeft') {
			if (row.matches('.named[aria-expanded=true]')) row.click();
			else to = rows.slice(0, index).findLast(other => Number(other.ariaLevel) < depth);
		} else if (row.matches('.more')) return;
		else if (event.key === '.') this.#files().menu(row, row.dataset.key);
		else if (!this.#files().key(event.key, row.dataset.key)) return;
		event.preventDefault();
		if (!to) return;
		row.setAttribute('tabindex', '-1');
		to.setAttribute('tabindex', '0');
		to.focus();
	}
}
