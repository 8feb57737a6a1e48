// Draws the three nested cubes of a coordinate. Of each cube one floor (a library, a collection, a
// chapter) is lifted out of the stack and shows its cells; the others lie below it as sheets. Only
// what contains scrolls is drawn, side by side, with a wider joint where numbers are missing.

import {DIMENSIONS, numbers, show} from './address.js';
import {arm} from './contents.js';
import {bytes, h, plural, replace, svg} from './dom.js';

const [WIDTH, HEIGHT] = [300, 242];
/** Centre and half the width of the lifted floor. */
const [CX, CY, HALF] = [142, 86, 132];
/** Distance between the lifted floor and the stack. */
const LIFT = 20;
const STACK_HEIGHT = 54;
const FLOORS_MAX = 14;
const CELLS_MAX = 14;
/** Width of a gap in the numbers, in cells. */
const JOINT = 0.4;
/** Size of a cell, which leaves a seam to the next. */
const CELL = 0.9;
/** Wheel movement for one floor, in pixels. */
const WHEEL_STEP = 50;

/** Angle of the edges, in degrees. */
const SLOPE = 26.57;

/** @param {number} n */
export const label = n => (n > 99_999 ? `…${String(n).slice(-4)}` : String(n));

/** In tenths, because integers print faster. @param {[number, number][]} points */
export const line = points =>
	`M${points.map(([x, y]) => `${Math.round(x * 10)}e-1 ${Math.round(y * 10)}e-1`).join('L')}`;

/**
 * A class for how much there is, from 1 to 5.
 * @param {number} n
 * @param {number} max
 */
const shade = (n, max) => `b${1 + Math.round((4 * Math.log1p(n)) / Math.log1p(Math.max(max, 1)))}`;

/**
 * Values in order with their places; a part around `current` when there are too many.
 * @param {number[]} values
 * @param {number} current
 * @param {number} max
 */
export function axis(values, current, max) {
	const all = [...new Set(values)].sort((a, b) => a - b);
	const here = Math.max(
		0,
		all.findIndex(value => value >= current)
	);
	const from = Math.max(0, Math.min(here - (max >> 1), all.length - max));
	const part = all.slice(from, from + max);
	/** @type {Map<number, number>} */
	const places = new Map();
	const joints = [];
	let length = 0;
	for (const [i, value] of part.entries()) {
		if (i && value !== (part[i - 1] ?? 0) + 1) {
			joints.push(length + (JOINT + CELL - 1) / 2);
			length += JOINT;
		}
		places.set(value, length);
		length += 1;
	}
	return {places, joints, length, hidden: all.length - part.length, current};
}

/**
 * The floors as a stack of sheets, with an empty slot where the lifted one belongs.
 * @param {number} index
 * @param {Cell[]} cells
 * @param {number} floor
 * @param {Moves} moves
 */
function stack(index, cells, floor, moves) {
	/** @type {Map<number, { scrolls: number, weight: number }>} */
	const sums = new Map();
	for (const {group, place, weight} of cells) {
		const sum = sums.get(place[0] ?? 1) ?? {scrolls: 0, weight: 0};
		sums.set(place[0] ?? 1, {scrolls: sum.scrolls + group.scrolls, weight: sum.weight + weight});
	}
	const most = Math.max(1, ...[...sums.values()].map(({weight}) => weight));
	const {places, length} = axis([...sums.keys()], floor, FLOORS_MAX);
	const step = Math.min(11, STACK_HEIGHT / length);
	const thickness = Math.min(step - 1.2, 6);
	const bottom = CY + LIFT + (length - 1) * step + thickness;
	const along = `translate(${CX - HALF / 2 - 5} ${bottom + HALF / 4 + 13}) rotate(${SLOPE})`;
	const title = `${DIMENSIONS[index * 3]} ${label(floor)}`;
	const name = svg('text', {class: 'name', transform: along, 'text-anchor': 'middle'}, title);
	// From the lowest sheet up, so that each covers the back of the one below it.
	const sheets = [...places].reverse().flatMap(([value, place]) => {
		const y = CY + LIFT + place * step;
		const sum = sums.get(value) ?? {scrolls: 0, weight: 0};
		const isHere = value === floor;
		/** @type {[number, number][]} */
		const front = [
			[CX - HALF, y],
			[CX, y + HALF / 2],
			[CX + HALF, y]
		];
		const back = front.map(([a, b]) => /** @type {[number, number]} */ ([a, b + thickness]));
		const number = {x: CX + HALF + 5, y: y + thickness / 2 + 3};
		const sheet = svg(
			'g',
			{
				class: `sheet ${isHere ? 'here' : shade(sum.weight, most)}`,
				click: () => moves.move(index * 3, {value})
			},
			svg('title', {}, `${DIMENSIONS[index * 3]} ${value}: ${plural(sum.scrolls, 'scroll')}`),
			svg('path', {class: 'top', d: `${line([...front, [CX, y - HALF / 2]])}Z`}),
			svg('path', {class: 'side', d: `${line([...front, ...back.reverse()])}Z`}),
			(isHere || step >= 9) && svg('text', number, label(value))
		);
		const guide = `M${CX - HALF} ${CY}V${y}M${CX + HALF} ${CY}V${y}`;
		return isHere ? [sheet, svg('path', {class: 'guide', d: guide})] : [sheet];
	});
	return [name, ...sheets];
}

/**
 * The lifted floor with its cells: columns run down to the right, rows down to the left.
 * @param {number} index
 * @param {Cell[]} cells of that floor
 * @param {number[]} here the present place in the cube
 * @param {number} most the greatest weight in the cube
 * @param {Moves} moves
 */
function lifted(index, cells, [, row = 1, column = 1], most, moves) {
	const rows = axis(
		cells.map(({place}) => place[1] ?? 1),
		row,
		CELLS_MAX
	);
	const columns = axis(
		cells.map(({place}) => place[2] ?? 1),
		column,
		CELLS_MAX
	);
	const unit = Math.min(40, (HALF * 0.77) / Math.max(rows.length, columns.length, 1));
	/** @type {(x: number, y: number, z?: number) => [number, number]} */
	const project = (x, y, z = 0) => {
		const [a, b] = [x - columns.length / 2, y - rows.length / 2];
		return [CX + (a - b) * unit, CY + ((a + b) * unit) / 2 - z];
	};
	const [top, side] = [CY - HALF / 2, HALF / 2];
	/** @type {[number, number][]} */
	const edge = [
		[CX - HALF, CY],
		[CX, top],
		[CX + HALF, CY],
		[CX, CY + side]
	];
	const joints = [
		...columns.joints.map(x => line([project(x, -0.2), project(x, rows.length)])),
		...rows.joints.map(y => line([project(-0.2, y), project(columns.length, y)]))
	];
	const blocks = cells
		.flatMap(({group, place, weight}) => {
			const [y, x] = [rows.places.get(place[1] ?? 1), columns.places.get(place[2] ?? 1)];
			return x === undefined || y === undefined ? [] : [{group, place, weight, x, y}];
		})
		.sort((a, b) => a.x + a.y - b.x - b.y)
		.map(({group, place, weight, x, y}) => {
			const isHere = place[1] === row && place[2] === column;
			const z = isHere ? Math.min(9, unit * 0.45) : Math.min(3, unit * 0.2);
			const [x1, y1] = [x + CELL, y + CELL];
			const front = [project(x, y1, z), project(x1, y1, z), project(x1, y, z)];
			const size = index === 2 ? bytes(group.bytes) : plural(group.scrolls, 'scroll');
			return svg(
				'g',
				{
					class: `cell ${shade(weight, most)}${isHere ? ' here' : ''}`,
					click: () => moves.open(group.group),
					'data-group': group.group
				},
				svg('title', {}, `${group.group}: ${size}`),
				svg('path', {
					class: 'side',
					d: `${line([...front, project(x1, y), project(x1, y1), project(x, y1)])}Z`
				}),
				svg('path', {class: 'top', d: `${line([...front, project(x, y, z)])}Z`})
			);
		});
	// Labels that would touch are left out, counted from the present one.
	const every = Math.ceil(10 / (unit / 2));
	const labels = [columns, rows].flatMap(({places, current}) => {
		const isColumn = places === columns.places;
		const chosen = Math.max(0, [...places.keys()].indexOf(current));
		return [...places].flatMap(([value, place], i) => {
			if ((i - chosen) % every) return [];
			const [x, y] = isColumn ? project(place + CELL / 2, -0.15) : project(-0.15, place + CELL / 2);
			// The present cell is raised and would cover its labels.
			const away = value === current ? 8 : 4;
			const props = {
				x: x + (isColumn ? away : -away),
				y: y - 1,
				class: value === current ? 'axis here' : 'axis',
				'text-anchor': isColumn ? 'start' : 'end'
			};
			return [svg('text', props, label(value))];
		});
	});
	const names = [1, 2].map(i => {
		const turn = i === 1 ? -SLOPE : SLOPE;
		const x = CX + (i === 1 ? -0.66 : 0.66) * HALF;
		const at = `translate(${x} ${top + 0.33 * HALF - 10}) rotate(${turn})`;
		return svg('text', {transform: at, 'text-anchor': 'middle'}, DIMENSIONS[index * 3 + i]);
	});
	const hidden = rows.hidden + columns.hidden;
	return svg(
		'g',
		{class: 'floor'},
		svg('path', {class: 'plate', d: `${line(edge)}Z`}),
		svg('path', {class: 'joint', d: joints.join('')}),
		...blocks,
		...labels,
		...names,
		hidden > 0 && svg('text', {x: WIDTH, y: 10, 'text-anchor': 'end'}, `${hidden} lines beyond`)
	);
}

/**
 * @param {number} index which cube, 0 to 2
 * @param {Level} level
 * @param {number[]} at the coordinate shown
 * @param {Moves} moves
 */
function draw(index, level, at, moves) {
	const here = at.slice(index * 3, index * 3 + 3);
	const floor = here[0] ?? 1;
	const cells = level.groups.flatMap(group => {
		const place = arm(group);
		return place ? [{group, place, weight: index === 2 ? group.bytes : group.scrolls}] : [];
	});
	const most = cells.reduce((max, cell) => Math.max(max, cell.weight), 1);
	const shown = cells.filter(({place}) => place[0] === floor);
	return svg(
		'svg',
		{viewBox: `0 0 ${WIDTH} ${HEIGHT}`, 'aria-hidden': 'true'},
		...stack(index, cells, floor, moves),
		lifted(index, shown, here, most, moves)
	);
}

export class Cubes {
	#moves;
	#turned = 0;
	#floors = ['', '', ''];

	/** @param {Moves} moves */
	constructor(moves) {
		this.#moves = moves;
		this.element = h('div', {class: 'cubes'});
		this.figures = [0, 1, 2].map(i => {
			const figure = h('figure', {class: `cube arm${i}`});
			figure.addEventListener('wheel', event => this.#wheel(event, i), {passive: false});
			this.#swipe(figure, i);
			return figure;
		});
		this.element.append(...this.figures);
	}

	/** @param {WheelEvent} event @param {number} index */
	#wheel(event, index) {
		if (event.ctrlKey) return;
		event.preventDefault();
		const size = event.deltaMode === WheelEvent.DOM_DELTA_LINE ? 20 : 1;
		this.#turned += (event.deltaY || event.deltaX) * size;
		if (Math.abs(this.#turned) < WHEEL_STEP) return;
		const direction = this.#turned > 0 ? 1 : -1;
		this.#turned = 0;
		this.#moves.move(index * 3, {direction});
	}

	/** @param {HTMLElement} figure @param {number} index */
	#swipe(figure, index) {
		let start = 0;
		figure.addEventListener('pointerdown', event => {
			start = event.clientX;
		});
		figure.addEventListener('pointerup', event => {
			const distance = event.clientX - start;
			if (event.pointerType !== 'touch' || Math.abs(distance) < 40) return;
			this.#moves.move(index * 3, {direction: distance < 0 ? 1 : -1});
		});
	}

	/**
	 * @param {(Level | undefined)[]} levels of the arms to show, as far as loaded
	 * @param {number[]} at 0 where nothing is chosen
	 * @param {string} p
	 */
	show(levels, at, p) {
		for (const [i, figure] of this.figures.entries()) {
			const level = levels[i];
			const prefix = show(at.slice(0, i * 3));
			const total = level?.groups.filter(({group}) => numbers(group)) ?? [];
			const scrolls = total.reduce((sum, group) => sum + group.scrolls, 0);
			figure.hidden = i >= levels.length;
			const floor = `${prefix} ${at[i * 3]}`;
			figure.classList.toggle('lifting', floor !== this.#floors[i]);
			this.#floors[i] = floor;
			const caption = h(
				'figcaption',
				{},
				h('span', {class: 'within'}, 'in ', h('b', {}, prefix || p)),
				level && h('span', {}, plural(scrolls, 'scroll'), level.more && ' +')
			);
			replace(
				figure,
				caption,
				level ? draw(i, level, at, this.#moves) : h('div', {class: 'blank'})
			);
		}
	}
}
