// Differences between two texts.
// The algorithm is the greedy one of E. Myers, "An O(ND) Difference Algorithm and Its Variations"
// (1986).

import {h} from './dom.js';

/** Differences after which the rest counts as replaced: the time grows with their square. */
const EDITS_MAX = 1500;
/** Equal lines that are shown around a difference. */
const CONTEXT = 2;

/** @param {string[]} a @param {string[]} b @returns {Hunk[]} */
export function changes(a, b) {
	let start = 0;
	while (start < a.length && start < b.length && a[start] === b[start]) start += 1;
	let [endA, endB] = [a.length, b.length];
	while (endA > start && endB > start && a[endA - 1] === b[endB - 1]) {
		endA -= 1;
		endB -= 1;
	}
	const [n, m] = [endA - start, endB - start];
	if (!n && !m) return [];
	const whole = [{a0: start, a1: endA, b0: start, b1: endB}];
	if (!n || !m) return whole;

	const max = Math.min(n + m, EDITS_MAX);
	const middle = max + 1;
	const furthest = new Int32Array(2 * max + 3);
	/** @type {Int32Array[]} */
	const trace = [];
	/** @type {(reached: Int32Array, offset: number, k: number, d: number) => boolean} */
	const isDown = (reached, offset, k, d) =>
		k === -d || (k !== d && (reached[offset + k - 1] ?? 0) < (reached[offset + k + 1] ?? 0));
	for (let d = 0; d <= max; d += 1) {
		trace.push(furthest.slice(middle - d - 1, middle + d + 2));
		for (let k = -d; k <= d; k += 2) {
			const down = isDown(furthest, middle, k, d);
			let x = down ? (furthest[middle + k + 1] ?? 0) : (furthest[middle + k - 1] ?? 0) + 1;
			while (x < n && x - k < m && a[start + x] === b[start + x - k]) x += 1;
			furthest[middle + k] = x;
			if (x >= n && x - k >= m) return trail(d, start, n, m);
		}
	}
	return whole;

	/** @type {(edits: number, from: number, x: number, y: number) => Hunk[]} */
	function trail(edits, from, lastX, lastY) {
		let [x, y] = [lastX, lastY];
		/** @type {Hunk[]} */
		const hunks = [];
		for (let d = edits; d > 0; d -= 1) {
			const reached = trace[d] ?? furthest;
			const k = x - y;
			const down = isDown(reached, d + 1, k, d);
			const before = down ? k + 1 : k - 1;
			x = reached[d + 1 + before] ?? 0;
			y = x - before;
			const [a0, b0] = [from + x, from + y];
			const [a1, b1] = down ? [a0, b0 + 1] : [a0 + 1, b0];
			const next = hunks[0];
			if (next && next.a0 === a1 && next.b0 === b1) Object.assign(next, {a0, b0});
			else hunks.unshift({a0, a1, b0, b1});
		}
		return hunks;
	}
}

/** Two versions in one text, with Git's marks around each difference. @param {string} theirs @param {string} mine */
export function marked(theirs, mine) {
	const [a, b] = [theirs.split(/\r?\n/), mine.split(/\r?\n/)];
	let done = 0;
	const parts = changes(a, b).flatMap(({a0, a1, b0, b1}) => {
		const equal = a.slice(done, a0);
		done = a1;
		return [equal, '<<<<<<< theirs', a.slice(a0, a1), '=======', b.slice(b0, b1), '>>>>>>> mine'];
	});
	return [...parts, a.slice(done)].flat().join('\n');
}

/**
 * A line with the words marked that another version lacks.
 * @param {string} line
 * @param {string | undefined} other
 * @param {'a' | 'b'} side
 */
function words(line, other, side) {
	if (other === undefined) return [line];
	const split = (/** @type {string} */ text) => text.match(/[\p{L}\p{N}_]+|\s+|./gsu) ?? [];
	const [a, b] = side === 'a' ? [split(line), split(other)] : [split(other), split(line)];
	const own = side === 'a' ? a : b;
	const parts = [];
	let done = 0;
	for (const hunk of changes(a, b)) {
		const [from, to] = side === 'a' ? [hunk.a0, hunk.a1] : [hunk.b0, hunk.b1];
		parts.push(own.slice(done, from).join(''));
		if (to > from) parts.push(h('mark', {}, own.slice(from, to).join('')));
		done = to;
	}
	return [...parts, own.slice(done).join('')];
}

/**
 * Two versions side by side, without long equal parts.
 * @param {string} a
 * @param {string} b
 * @param {[string, string]} names
 */
export function compared(a, b, names) {
	const [left, right] = [a.split('\n'), b.split('\n')];
	const body = h('tbody');
	/** @type {(from: number, to: number, shift: number) => void} */
	const equal = (from, to, shift) => {
		const [first, last] = [from === 0, to === left.length];
		const [head, tail] = [first ? from : from + CONTEXT, last ? to : to - CONTEXT];
		for (let i = from; i < to; i += 1) {
			if (i >= head && i < tail && tail - head > 1) {
				const hidden = `${tail - head} equal lines`;
				body.append(h('tr', {class: 'fold'}, h('td', {colspan: 2}, hidden)));
				i = tail - 1;
			} else {
				body.append(h('tr', {}, h('td', {}, left[i]), h('td', {}, right[i + shift])));
			}
		}
	};
	let [done, shift] = [0, 0];
	for (const {a0, a1, b0, b1} of changes(left, right)) {
		equal(done, a0, shift);
		for (let i = 0; i < Math.max(a1 - a0, b1 - b0); i += 1) {
			const one = a0 + i < a1 ? left[a0 + i] : undefined;
			const two = b0 + i < b1 ? right[b0 + i] : undefined;
			const cell = (
				/** @type {string | undefined} */ line,
				/** @type {(string | Node)[]} */ parts
			) => h('td', {class: line === undefined ? 'none' : 'changed'}, ...parts);
			const row = h(
				'tr',
				{},
				cell(one, one === undefined ? [] : words(one, two, 'a')),
				cell(two, two === undefined ? [] : words(two, one, 'b'))
			);
			body.append(row);
		}
		[done, shift] = [a1, b1 - a1];
	}
	equal(done, left.length, shift);
	const head = names.map(name => h('th', {scope: 'col'}, name));
	return h('table', {class: 'compared'}, h('thead', {}, h('tr', {}, ...head)), body);
}
