// Where the reader is, as text: nine numbers that can be turned one by one, or the words of a path.

import {ancestors, coordinate, DIMENSIONS, titleOf} from './address.js';
import {button, h, replace, tool} from './dom.js';

export class Position {
	#moves;
	/** The dimension that h and l move along, 0 to 8. */
	dimension = 8;

	/** @param {Moves} moves */
	constructor(moves) {
		this.#moves = moves;
		this.element = h('div', {class: 'position'});
	}

	/** @param {number} dimension */
	choose(dimension) {
		this.dimension = Math.max(0, Math.min(8, dimension));
		const had = this.element.contains(document.activeElement);
		for (const [i, wheel] of [...this.element.querySelectorAll('[role=spinbutton]')].entries()) {
			wheel.setAttribute('tabindex', i === this.dimension ? '0' : '-1');
			wheel.classList.toggle('here', i === this.dimension);
			if (had && i === this.dimension) /** @type {HTMLElement} */ (wheel).focus();
		}
		document.documentElement.dataset.arm = String(Math.floor(this.dimension / 3));
	}

	/** @param {KeyboardEvent} event */
	#key(event) {
		const turns = /** @type {Record<string, 1 | -1>} */ ({ArrowUp: 1, ArrowDown: -1});
		const direction = turns[event.key];
		if (direction) this.#moves.move(this.dimension, {direction});
		else if (event.key === 'ArrowRight') this.choose(this.dimension + 1);
		else if (event.key === 'ArrowLeft') this.choose(this.dimension - 1);
		else return;
		event.preventDefault();
	}

	clear() {
		replace(this.element);
	}

	/** @param {string} address @param {string} p */
	show(address, p) {
		const at = coordinate(address);
		const had = this.element.contains(document.activeElement);
		const steps = h(
			'span',
			{class: 'steps'},
			tool('left', 'Previous scroll (k)', () => this.#moves.step(-1)),
			tool('right', 'Next scroll (j)', () => this.#moves.step(1))
		);
		this.element.classList.toggle('wheels', Boolean(at));
		if (at) {
			const arms = [0, 3, 6].map(start =>
				h(
					'span',
					{class: `arm arm${start / 3}`},
					...at.slice(start, start + 3).map((n, i) => this.#wheel(n, start + i))
				)
			);
			replace(this.element, h('div', {role: 'group', 'aria-label': 'Coordinate'}, ...arms), steps);
			this.choose(this.dimension);
			if (had) /** @type {HTMLElement | null} */ (this.element.querySelector('.here'))?.focus();
			return;
		}
		const folders = ancestors(address).map((folder, i, all) => {
			const name = folder ? folder.slice((all[i - 1] ?? '').length, -1) : p;
			const word = button(name, () => this.#moves.menu(word, folder), {
				class: 'word',
				title: `Actions for ${folder || p}`
			});
			return word;
		});
		const path = h('div', {class: 'path'}, ...folders, h('bdi', {}, titleOf(address)));
		replace(this.element, path, steps);
	}

	/** @param {number} value @param {number} dimension */
	#wheel(value, dimension) {
		const name = DIMENSIONS[dimension] ?? '';
		return h(
			'span',
			{
				role: 'spinbutton',
				'aria-label': name,
				'aria-valuenow': value,
				'aria-valuemin': 1,
				title: `${name}: key ${dimension + 1}, then h and l`,
				class: String(value).length > 4 ? 'long' : null,
				click: () => this.choose(dimension),
				keydown: event => this.#key(event)
			},
			h('b', {}, value),
			h('small', {}, name)
		);
	}
}
