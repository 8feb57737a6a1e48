// Loads the cells of one cube for the 3D view. A cube can have millions of cells, so only the pages
// around one place are loaded. The server lists cells in order, and only forwards.

import {COMPONENT_MAX, numbers, show} from './address.js';

/** Groups in a request. */
const PAGE = 1000;
const PAGES_KEPT = 100;
/** Requests that search for the cell before a gap. */
const PROBES_MAX = 10;
/** Floors, rows and columns that are shown of a crowded cube. */
export const NEAR = [5, 7, 7];

const BASE = BigInt(COMPONENT_MAX);
const END = BASE ** 3n;

/** The position of a place in the order of all places. @param {number[]} place */
export const rankOf = place => place.reduce((rank, n) => rank * BASE + BigInt(n - 1), 0n);
/** @param {bigint} rank */
const placeOf = rank => [rank / BASE / BASE, rank / BASE, rank].map(n => Number(n % BASE) + 1);

/** @type {(from: number, to: number) => number[]} */
const range = (from, to) =>
	Array.from({length: to - from + 1}, (_, i) => from + i).filter(n => n >= 1 && n <= COMPONENT_MAX);

/** @typedef {{ from: bigint, to: bigint, cells: Block[], hasPaths: boolean }} Page */

export class Region {
	#client;
	#p;
	#prefix;
	/** Each has all cells from one rank to another. @type {Page[]} */
	#pages = [];

	/** @param {Client} client @param {string} p @param {number[]} prefix 0, 3 or 6 numbers */
	constructor(client, p, prefix) {
		this.#client = client;
		this.#p = p;
		this.#prefix = prefix;
	}

	/** A page that covers a rank. @param {bigint} from @param {AbortSignal} signal */
	async #page(from, signal) {
		const known = this.#pages.find(page => page.from <= from && from <= page.to);
		if (known) return known;
		const prefix = this.#prefix;
		const group = prefix.length + 3;
		const last = [...prefix, ...placeOf(from - 1n), ...Array(9 - group).fill(COMPONENT_MAX)];
		const params = {p: this.#p, group, limit: PAGE, after: from ? show(last) : ''};
		/** @type {{ results: Group[], next: string | null }} */
		const {results, next} = await this.#client.json(`list/${show(prefix)}`, {params, signal});
		const cells = results.flatMap(one => {
			const place = numbers(one.group)?.slice(-3);
			return place ? [{...one, place, rank: rankOf(place)}] : [];
		});
		// Paths and named coordinates follow the last cell.
		const hasPaths = cells.length < results.length;
		const page = {from, to: next && !hasPaths ? (cells.at(-1)?.rank ?? END) : END, cells, hasPaths};
		this.#pages = [page, ...this.#pages].slice(0, PAGES_KEPT);
		return page;
	}

	/**
	 * All cells in order, or those around a place if the cube has more than a page.
	 * @param {number[]} wish empty for the first cell
	 * @param {AbortSignal} signal
	 * @returns {Promise<Surroundings>}
	 */
	async around(wish, signal) {
		const first = await this.#page(0n, signal);
		if (first.to === END) return {...first, isPartial: false};
		const [floor = 1, row = 1, column = 1] = wish.length ? wish : (first.cells[0]?.place ?? []);
		const [floors = 1, rows = 1, columns = 1] = NEAR;
		/** @type {Set<Page>} */
		const pages = new Set();
		// At the edge of a cube, the part that is shown extends further to the other side.
		const ends = range(column - columns + 1, column + columns - 1);
		for (const a of range(floor - (floors >> 1), Math.max(floors, floor + (floors >> 1)))) {
			for (const b of range(row - rows + 1, Math.max(rows, row + (rows >> 1)))) {
				for (const c of ends) pages.add(await this.#page(rankOf([a, b, c]), signal));
			}
		}
		// Without an earlier cell, there would be no way back across a gap in the numbers.
		let high = rankOf([floor, row, column]);
		const isEarlier = (/** @type {Page} */ {cells}) => (cells[0]?.rank ?? END) < high;
		if (![...pages].some(isEarlier)) {
			let before = first;
			for (let i = 0; i < PROBES_MAX && before.to + 1n < high; i += 1) {
				const probe = await this.#page((before.to + 1n + high) / 2n, signal);
				if (isEarlier(probe)) before = probe;
				else high = probe.from;
			}
			pages.add(before);
		}
		const all = new Map([...pages].flatMap(page => page.cells).map(cell => [cell.group, cell]));
		const cells = [...all.values()].sort((a, b) => (a.rank < b.rank ? -1 : 1));
		return {cells, isPartial: true, hasPaths: false};
	}
}
