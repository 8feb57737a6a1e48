// Draws one cube at full size, from any side: its floors as glass plates, and its cells as blocks
// on them. As in cubes.js, only occupied numbers take room. Labels never overlap.

import {DIMENSIONS} from './address.js';
import {axis, label, line} from './cubes.js';
import {bytes, plural, replace, svg} from './dom.js';
import {NEAR} from './region.js';

/** Numbers along an edge, and blocks, up to which a cube is shown whole. */
const [SIDE_MAX, BLOCKS_MAX] = [16, 400];
/** Blocks from which those on other floors become dots without labels. */
const CROWD = 80;
/** The width of a character and the height of a label, in pixels. They follow space.css. */
const [LETTER, LINE] = [7.9, 19];
/** The largest cell, and the width from which there is room for long labels, in pixels. */
const [UNIT_PX_MAX, WIDE] = [130, 600];
/** Where a block's label may be, in order of preference. @type {Spot[]} */
const SIDES = [
	[1, 0],
	[-1, 0],
	[0, -1],
	[0, 1]
];
const TITLE_LETTERS_MAX = 26;
/** Distance from which a tap still hits a small block, in pixels. */
const REACH = 22;
/** The initial and extreme angles of the camera, in radians. */
const [YAW, PITCH, PITCH_MIN, PITCH_MAX] = [-0.55, 0.44, 0.05, 1.5];
const FLIGHT = {duration: 480, easing: 'cubic-bezier(0.4, 0, 0.2, 1)'};

/**
 * The cells around the chosen one.
 * @param {Block[]} cells
 * @param {Block} chosen
 * @param {number[]} sides
 */
function cut(cells, chosen, sides) {
	let kept = cells;
	const axes = sides.map((side, k) => {
		const values = kept.map(({place}) => place[k] ?? 1);
		const found = axis(values, chosen.place[k] ?? 1, side);
		kept = kept.filter((_, i) => found.places.has(values[i] ?? 1));
		return found;
	});
	return {kept, axes};
}

/**
 * The numbers of an axis, with their distances from its middle.
 * @param {ReturnType<typeof axis>} along
 * @returns {Spot[]}
 */
const ticks = ({places, length}) => [...places].map(([n, at]) => [n, at + (1 - length) / 2]);

/**
 * Draws the three faces that the camera sees, of all blocks that share an element.
 * @param {Element} node @param {Solid[]} solids @param {Camera} camera
 */
function shape(node, solids, {project, sx, sy}) {
	const paths = ['', '', ''];
	for (const solid of solids) {
		const {x, y, z, size} = solid;
		/** @type {(i: number, j: number, up: number) => Spot} */
		const corner = (i, j, up) =>
			project(x + (i * sx * size) / 2, y + (j * sy * size) / 2, z, up * size);
		const edge = [corner(1, 1, 1), corner(1, 1, 0)];
		const faces = [
			[...edge, corner(-1, 1, 0), corner(-1, 1, 1)],
			[...edge, corner(1, -1, 0), corner(1, -1, 1)],
			[corner(1, 1, 1), corner(-1, 1, 1), corner(-1, -1, 1), corner(1, -1, 1)]
		];
		for (const [i, face] of faces.entries()) paths[i] += `${line(face)}Z`;
		solid.spot = corner(0, 0, 0.5);
	}
	for (const [i, d] of paths.entries()) node.children[i]?.setAttribute('d', d);
}

/** @param {string} kind @param {number} floor from -0.5 to 0.5 @param {string} [group] */
const block = (kind, floor, group) =>
	svg(
		'g',
		{class: `block ${kind}`, 'data-group': group, '--floor': floor},
		...['left', 'right', 'lid'].map(face => svg('path', {class: face}))
	);

export class Scene {
	element = svg('svg', {class: 'scene', 'aria-hidden': 'true'});
	#world = svg('g');
	/** @type {Solid[]} */
	#solids = [];
	/** @type {ReturnType<typeof axis>[]} */
	#axes = [];
	/** @type {Sight | null} */
	#sight = null;
	/** @type {Labels['nodes']} */
	#labels = new Map();
	#frame = 0;
	#yaw = YAW;
	#pitch = PITCH;
	/** The magnification around the chosen cell. */
	scale = 1;
	/** The group under the mouse. */
	hovered = '';

	constructor() {
		new ResizeObserver(() => this.#draw()).observe(this.element);
	}

	/** The cells on the screen. */
	get cells() {
		return this.#solids.map(({cell}) => cell);
	}

	/** Those on the chosen floor. */
	get floor() {
		return this.cells.filter(({place}) => place[0] === this.#sight?.chosen.place[0]);
	}

	get #here() {
		return this.#solids.find(({cell}) => cell === this.#sight?.chosen);
	}

	/** @param {Sight | null} sight */
	show(sight) {
		const [before, old] = [this.#sight, this.#world];
		const from = this.#solids.find(({cell}) => sight?.chosen.group.startsWith(`${cell.group}/`));
		this.#sight = sight;
		this.#solids = [];
		if (!sight) return replace(this.element);
		const {cells, chosen, depth, isPartial} = sight;
		const all = chosen.scrolls ? cells : [...cells, chosen];
		let {kept, axes} = cut(all, chosen, isPartial ? NEAR : Array(3).fill(SIDE_MAX));
		if (kept.length > BLOCKS_MAX) ({kept, axes} = cut(all, chosen, NEAR));
		this.#axes = axes;
		const weigh = (/** @type {Block} */ cell) =>
			Math.log1p(depth === 2 ? cell.bytes : cell.scrolls);
		const most = Math.max(1, ...kept.map(weigh));
		// Blocks on other floors are smaller, so that they do not hide the chosen floor.
		const small = kept.length > CROWD ? 0.25 : 0.72;
		// A small cube is drawn large, and its blocks would leave no room for labels.
		const full = Math.min(0.8, 0.36 + Math.max(...axes.map(({length}) => length)) * 0.03);
		/** Dots share an element for each floor, which keeps a rotation smooth. @type {Map<number, SVGGElement>} */
		const dots = new Map();
		this.#solids = kept.map(cell => {
			const [z = 0, y = 0, x = 0] = axes.map(
				({places, length}, k) => (places.get(cell.place[k] ?? 1) ?? 0) + (1 - length) / 2
			);
			const isOff = cell.place[0] !== chosen.place[0];
			const floor = z / (axes[0]?.length ?? 1);
			if (isOff && kept.length > CROWD && !dots.has(z)) dots.set(z, block('far', floor));
			const kind = cell !== chosen ? '' : cell.scrolls ? 'here' : 'here vacant';
			const node = dots.get(z) ?? block(kind, floor, cell.group);
			const size = full * (0.7 + 0.3 * (weigh(cell) / most) ** 2) * (isOff ? small : 1);
			return {cell, x, y, z, size, node, spot: [0, 0]};
		});
		const flight = before ? Math.sign(depth - before.depth) : 0;
		if (flight || !before) {
			this.scale = 1;
			this.#labels = new Map();
			this.#world = svg('g', {class: `world arm${depth}`});
			replace(this.element, this.#world);
		}
		this.#draw();
		const through = (flight > 0 ? from : this.#here)?.spot;
		if (flight && through && !matchMedia('(prefers-reduced-motion: reduce)').matches)
			this.#fly(old, through, flight > 0);
	}

	/**
	 * Lets the inner cube grow out of its cell in the outer one, or shrink into it.
	 * @param {SVGGElement} old @param {Spot} cell @param {boolean} isInward
	 */
	#fly(old, [x, y], isInward) {
		const whole = {transform: 'translate(0, 0) scale(1)', opacity: 1};
		const outer = {transform: `translate(${-9 * x}px, ${-9 * y}px) scale(9)`, opacity: 0};
		const inner = {transform: `translate(${x}px, ${y}px) scale(0.05)`, opacity: 0};
		old.classList.add('leaving');
		for (const node of old.querySelectorAll('[data-group]')) node.removeAttribute('data-group');
		this.element.prepend(old);
		old.animate([whole, isInward ? outer : inner], FLIGHT).onfinish = () => old.remove();
		this.#world.animate([isInward ? inner : outer, whole], FLIGHT);
	}

	/** @param {number} yaw @param {number} pitch both in radians */
	turn(yaw, pitch) {
		this.#yaw += yaw;
		this.#pitch = Math.max(PITCH_MIN, Math.min(PITCH_MAX, this.#pitch + pitch));
		this.redraw();
	}

	reset() {
		[this.#yaw, this.#pitch, this.scale] = [YAW, PITCH, 1];
		this.redraw();
	}

	redraw() {
		this.#frame ||= requestAnimationFrame(() => this.#draw());
	}

	/** The nearest cell in a direction on the screen. @param {number[]} direction */
	towards([dx = 0, dy = 0]) {
		const [x0, y0] = this.#here?.spot ?? [0, 0];
		const ahead = this.#solids.flatMap(({cell, spot: [x, y]}) => {
			const [along, across] = [(x - x0) * dx + (y - y0) * dy, (x - x0) * dy - (y - y0) * dx];
			return along > 1 ? [{cell, cost: along + 2 * Math.abs(across)}] : [];
		});
		return ahead.sort((a, b) => a.cost - b.cost)[0]?.cell;
	}

	/**
	 * The cell that is drawn near a point of the window.
	 * @param {{ clientX: number, clientY: number }} point
	 */
	near({clientX, clientY}) {
		const box = this.element.getBoundingClientRect();
		const [x0, y0] = [clientX - box.x - box.width / 2, clientY - box.y - box.height / 2];
		const gap = (/** @type {Solid} */ {spot: [x, y]}) => Math.hypot(x - x0, y - y0);
		return this.#solids.filter(one => gap(one) < REACH).sort((a, b) => gap(a) - gap(b))[0]?.cell;
	}

	#draw() {
		cancelAnimationFrame(this.#frame);
		this.#frame = 0;
		const {clientWidth: width, clientHeight: height} = this.element;
		const [sight, here] = [this.#sight, this.#here];
		if (!sight || !here || !width) return;
		this.element.setAttribute('viewBox', `${-width / 2} ${-height / 2} ${width} ${height}`);
		const camera = this.#camera(here, width, height);
		for (const [node, solids] of Map.groupBy(this.#solids, one => one.node))
			shape(node, solids, camera);
		const labels = new Labels(width, height, this.#labels);
		this.#labels = labels.nodes;
		const {project, outline, unit, sx, sy, w, d, bottom} = camera;
		const [floors = [], rows = [], columns = []] = this.#axes.map(ticks);
		const [floorName, rowName = '', columnName = ''] = DIMENSIONS.slice(sight.depth * 3);
		for (const [value, z] of floors.toSorted(
			([, a], [, b]) => Math.abs(a - here.z) - Math.abs(b - here.z)
		)) {
			const text = z === here.z && width > WIDE ? `${floorName} ${label(value)}` : label(value);
			const corner = outline(z).reduce((a, b) => (b[0] < a[0] ? b : a));
			const props = {class: z === here.z ? 'tick here' : 'tick', 'data-floor': value};
			labels.add(corner, [-1, 0], 4, props, text);
		}
		this.#name(labels, sight, unit);
		/** @type {(x: number, y: number, text: string) => unknown} */
		const tick = (x, y, text) =>
			labels.add(project(x, y, bottom), [0, 0], 0, {class: 'tick'}, text);
		for (const [value, y] of rows) tick(sx * (w + 20 / unit), y, label(value));
		for (const [value, x] of columns) tick(x, sy * (d + 20 / unit), label(value));
		tick(sx * (w + 85 / unit), 0, rowName);
		tick(0, sy * (d + 85 / unit), columnName);
		// Inserting an element again would cost more than all the drawing.
		const world = this.#world;
		/** @type {Element[]} */
		const nodes = [...this.#layers(here, camera), ...labels.nodes.values()];
		for (const old of [...world.children]) if (!nodes.includes(old)) old.remove();
		for (const [i, node] of nodes.entries())
			if (world.children[i] !== node) world.insertBefore(node, world.children[i] ?? null);
	}

	/**
	 * Fits the cube into the window.
	 * @param {Solid} here
	 * @param {number} width
	 * @param {number} height
	 * @returns {Camera}
	 */
	#camera(here, width, height) {
		const [floors = 1, rows = 1, columns = 1] = this.#axes.map(({length}) => length);
		const [sin, cos] = [Math.sin(this.#yaw), Math.cos(this.#yaw)];
		const [tilt, rise] = [Math.sin(this.#pitch), Math.cos(this.#pitch)];
		const [w, d] = [columns / 2 + 0.15, rows / 2 + 0.15];
		// The size does not depend on the yaw, so that the cube does not pulse while it turns.
		const across = 2 * Math.hypot(w, d);
		const [roomX, roomY] = [width - Math.min(220, width * 0.14), height * 0.92 - 60];
		const spare = (across * roomY) / roomX - across * Math.sin(PITCH);
		const storey = Math.min(across * 0.45, Math.max(1.1, spare / floors));
		const tall = across * tilt + ((floors - 1) * storey + 0.5) * rise;
		const unit = Math.max(1, Math.min(UNIT_PX_MAX, roomX / across, roomY / tall)) * this.scale;
		// Magnifying draws the chosen cell towards the centre.
		const pull = Math.max(0, 1 - this.scale ** -2);
		/** @type {Camera['project']} */
		const project = (x, y, z, up = 0) => {
			const [a, b, c] = [x - here.x * pull, y - here.y * pull, (z - here.z * pull) * storey - up];
			return [(a * cos - b * sin) * unit, ((a * sin + b * cos) * tilt + c * rise) * unit];
		};
		/** @type {Camera['outline']} */
		const outline = z => [-w, w, w, -w, -w].map((x, i) => project(x, i & 2 ? d : -d, z));
		const [sx, sy] = [Math.sign(sin) || 1, Math.sign(cos) || 1];
		return {project, outline, unit, sx, sy, w, d, bottom: (floors - 1) / 2};
	}

	/**
	 * From the lowest floor up and from the back, so that each block covers those behind it.
	 * @param {Solid} here
	 * @param {Camera} camera
	 */
	#layers(here, {project, outline, w, d, bottom, sx, sy}) {
		const [floors = [], rows = [], columns = []] = this.#axes.map(ticks);
		const path = (/** @type {string} */ name, /** @type {Spot[][]} */ ...lines) =>
			svg('path', {class: name, d: lines.map(line).join('')});
		const row = (/** @type {number} */ y) => [project(-w, y, here.z), project(w, y, here.z)];
		const column = (/** @type {number} */ x) => [project(x, -d, here.z), project(x, d, here.z)];
		/** @type {(x: number, y: number) => Spot[]} */
		const post = (x, y) => [project(x, y, -bottom), project(x, y, bottom)];
		const marks = [
			path('grid', ...rows.map(([, y]) => row(y)), ...columns.map(([, x]) => column(x))),
			path('beam', row(here.y), column(here.x), post(here.x, here.y))
		];
		const order = this.#solids.toSorted((a, b) => (a.y - b.y) * sy || (a.x - b.x) * sx);
		const layers = floors
			.toReversed()
			.flatMap(([, z]) => [
				path(z === here.z ? 'glass here' : 'glass', outline(z)),
				...(z === here.z ? marks : []),
				...new Set(order.filter(solid => solid.z === z).map(({node}) => node))
			]);
		return [path('posts', post(-w, -d), post(w, -d), post(w, d), post(-w, d)), ...layers];
	}

	/**
	 * Labels as many blocks as there is room for.
	 * @param {Labels} labels
	 * @param {Sight} sight
	 * @param {number} unit
	 */
	#name(labels, {depth, chosen, neighbours, titles}, unit) {
		const isOff = (/** @type {Solid} */ {cell}) => cell.place[0] !== chosen.place[0];
		const rank = (/** @type {Solid} */ {cell, size}) =>
			2 * Number(cell === chosen) + Number(neighbours.includes(cell)) + size;
		const named = this.#solids
			.filter(({node}) => !node.matches('.far'))
			.sort((a, b) => rank(b) - rank(a));
		const isCrowded = this.#solids.length > CROWD;
		const isRoomy = labels.width > WIDE && !isCrowded;
		/** @type {(solid: Solid, kind: string) => void} */
		const name = ({cell, spot, size}, kind) => {
			const props = {class: `name ${kind}`, 'data-group': cell.group};
			const text = cell.place.map(label).join('.');
			const letters = [...(titles.get(cell.group) ?? '').replace(/^#+ /, '')];
			if (letters.length > TITLE_LETTERS_MAX) letters.splice(TITLE_LETTERS_MAX - 1, Infinity, '…');
			const amount = depth === 2 ? bytes(cell.bytes) : plural(cell.scrolls, 'scroll');
			const title = letters.join('') || (kind === 'tip' ? amount : '');
			const radius = size * unit * 0.7;
			/** @type {(side: Spot, more?: string) => boolean} */
			const put = (side, more) => labels.add(spot, side, radius, props, text, more);
			const fits = (/** @type {number} */ radii) => radius * radii > text.length * LETTER;
			const isPut =
				kind !== 'tip' &&
				((title && (kind || isRoomy) && SIDES.some(side => put(side, title))) ||
					(fits(isCrowded ? 3 : 1.7) && put([0, 0])) ||
					SIDES.some(side => put(side)));
			if (!isPut && kind) labels.add(spot, [0, -1], radius, props, text, title, true);
		};
		const hovered = this.#solids.find(({cell}) => cell.group === this.hovered);
		// The chosen floor's labels may cover the blocks of other floors.
		for (const solids of [named.filter(one => !isOff(one)), named.filter(isOff)]) {
			for (const {cell, spot, size} of solids) labels.reserve(spot, size * unit * 0.35, cell.group);
			for (const solid of solids) name(solid, solid.cell === chosen ? 'here' : '');
		}
		if (hovered) name(hovered, 'tip');
	}
}

/** Labels in order of importance. One that would cover an earlier one or a block is left out. */
class Labels {
	/** By their content. @type {Map<string, SVGGElement>} */
	nodes = new Map();
	/** @type {{ x: number, y: number, dx: number, dy: number, owner?: string }[]} */
	#taken = [];

	/** @param {number} width @param {number} height @param {Labels['nodes']} earlier for reuse */
	constructor(width, height, earlier) {
		this.earlier = earlier;
		this.width = width;
		this.height = height;
	}

	/** @param {Spot} spot @param {number} radius @param {string} owner whose label may cover it */
	reserve([x, y], radius, owner) {
		this.#taken.push({x, y, dx: radius, dy: radius, owner});
	}

	/**
	 * @param {Spot} spot @param {Spot} side a direction from the spot @param {number} distance
	 * @param {Props} props @param {string} text
	 */
	add([x0, y0], [i, j], distance, props, text, title = '', isForced = false) {
		const [dx, dy] = [(`${text} ${title}`.trim().length * LETTER) / 2 + 4, LINE / 2];
		const [wish, y] = [x0 + i * (distance + dx), y0 + j * (distance + dy)];
		const x = isForced ? Math.max(dx - this.width / 2, Math.min(this.width / 2 - dx, wish)) : wish;
		const isBlocked =
			Math.abs(x) + dx > this.width / 2 ||
			Math.abs(y) + dy > this.height / 2 ||
			this.#taken.some(
				other =>
					(!other.owner || other.owner !== props['data-group']) &&
					Math.abs(other.x - x) < other.dx + dx &&
					Math.abs(other.y - y) < other.dy + dy
			);
		if (isBlocked && !isForced) return false;
		this.#taken.push({x, y, dx, dy});
		const [toX, toY] = [x0 - x, y0 - y].map(Math.round);
		const lead = title && `M${toX} ${toY}l${Math.round(i * distance)} ${Math.round(j * distance)}`;
		let key = JSON.stringify([props, text, title, lead]);
		// Two axes can have the same number.
		while (this.nodes.has(key)) key += '+';
		const node =
			this.earlier.get(key) ??
			svg(
				'g',
				props,
				lead && svg('path', {d: lead}),
				svg('rect', {x: -dx, y: -dy, width: 2 * dx, height: LINE, rx: 5}),
				svg('text', {}, text, title && svg('tspan', {}, ` ${title}`))
			);
		node.setAttribute('transform', `translate(${Math.round(x)} ${Math.round(y)})`);
		this.nodes.set(key, node);
		return true;
	}
}
