// The 3D view: one of a coordinate's three cubes at full size, with the chosen cell's preview and
// neighbours. The route holds its state: `zoom` names the cube, and the address names the cells.

import {DIMENSIONS, numbers, show} from './address.js';
import {Refusal} from './client.js';
import {Contents} from './contents.js';
import {button, bytes, count, failed, h, note, plural, replace, tool, update} from './dom.js';
import {gestures} from './gestures.js';
import {rankOf, Region} from './region.js';
import {Scene} from './scene.js';
import {colored} from './start.js';

const PREVIEW_BYTES = 2000;
/** The magnifications at which a zoom leaves the cube, and enters the chosen cell. */
const [SCALE_MIN, SCALE_MAX] = [0.65, 2.6];
/** The rotation for a pixel of a drag, and for a key, in radians. */
const [DRAG_TURN, KEY_TURN] = [0.008, 0.15];
/** @type {Record<string, [number, number]>} */
const ARROWS = {ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1]};
const HINT =
	'Arrow keys choose a cell, Enter zooms in, and Escape zooms out. Shift and arrows rotate.';

/**
 * The cell nearest to a place, the first components counting most.
 * @type {(cells: Block[], wish: number[]) => Block | undefined}
 */
function nearest(cells, wish) {
	const gap = (/** @type {Block} */ {place}) =>
		rankOf(place.map((n, k) => Math.abs(n - (wish[k] ?? 1)) + 1));
	return cells.reduce((best, cell) => (best && gap(best) <= gap(cell) ? best : cell), cells[0]);
}

/**
 * The cells before and after a place along each dimension.
 * @param {Block[]} cells
 * @param {number[]} at
 */
const neighboursOf = (cells, at) =>
	at.flatMap((value, k) => {
		const line = cells.filter(({place}) => place.every((n, i) => i >= k || n === at[i]));
		return [-1, 1].map(direction => {
			const ahead = line.filter(({place}) => ((place[k] ?? 1) - value) * direction > 0);
			return nearest(ahead, at);
		});
	});

/** The beginning of a scroll, without loading the rest. @param {Response} response */
async function beginning(response) {
	const [reader, decoder] = [response.body?.getReader(), new TextDecoder()];
	let [text, room] = ['', PREVIEW_BYTES];
	while (reader && room >= 0) {
		const {value} = await reader.read();
		if (!value) return text;
		text += decoder.decode(value.subarray(0, room), {stream: true});
		room -= value.length;
	}
	reader?.cancel().catch(() => {});
	return `${text} …`;
}

export class SpaceView {
	#app;
	#scene = new Scene();
	#loading = new AbortController();
	/** @type {Route | null} */
	#route = null;
	/** @type {Contents | null} */
	#contents = null;
	/** The cube that was last shown at each depth. @type {{ prefix: string, region: Region }[]} */
	#regions = [];
	/** @type {Sight | null} */
	#sight = null;

	/** @param {App} app */
	constructor(app) {
		this.#app = app;
		const scene = this.#scene;
		this.trail = h('nav', {class: 'trail', 'aria-label': 'Zoom level'});
		this.problem = h('div', {class: 'obstacle'});
		this.census = h('p', {class: 'census'});
		this.heading = h('div', {role: 'status'});
		this.choices = h('div', {class: 'choices'});
		this.preview = h('div', {
			class: 'excerpt',
			tabindex: 0,
			role: 'region',
			'aria-label': 'Preview'
		});
		const about = {role: 'application', 'aria-label': `3D view. ${HINT}`};
		this.stage = h('div', {class: 'stage', tabindex: 0, ...about}, scene.element);
		this.place = h('input', {
			'aria-label': 'Go to a coordinate',
			placeholder: 'Go to 1.5.2/3.7.3/9.1.1',
			spellcheck: 'false',
			input: event => event.target.setCustomValidity('')
		});
		const form = h('form', {submit: event => this.#jump(event)}, this.place, h('button', {}, 'Go'));
		const controls = h(
			'div',
			{class: 'controls'},
			button('+', () => this.#zoom(1), {'aria-label': 'Zoom in', title: 'Zoom in (+)'}),
			button('−', () => this.#zoom(-1), {'aria-label': 'Zoom out', title: 'Zoom out (-)'}),
			tool('cube', 'Reset the view (0)', () => scene.reset())
		);
		const close = tool('left', 'Back to the text', () => this.#close(), {class: 'named'});
		this.floor = h('div', {class: 'roll bar'});
		this.element = h(
			'main',
			{class: 'space', tabindex: -1, keydown: event => this.#key(event)},
			h('h1', {class: 'unseen'}, '3D view'),
			h('header', {}, close, this.trail),
			h('div', {class: 'window'}, this.stage, this.census, controls, this.problem),
			this.floor,
			h('section', {class: 'details'}, this.heading, this.preview, this.choices, form)
		);
		gestures(this.stage, {
			tap: (event, target) => this.#tap(event, target),
			drag: (dx, dy) => scene.turn(-dx * DRAG_TURN, dy * DRAG_TURN),
			zoom: (factor, target) => this.#magnify(factor, target)
		});
		this.stage.onpointerover = this.stage.onpointerleave = ({target, pointerType, buttons}) => {
			const group = pointerType === 'mouse' && !buttons ? this.#hit(target)?.group : '';
			if (scene.hovered !== (group ?? '')) scene.redraw();
			scene.hovered = group ?? '';
		};
		app.state.follow({
			element: this.element,
			concerns: change => this.#outdate(change),
			refresh: () => this.#route && this.show(this.#route)
		});
	}

	get #depth() {
		return Math.max(0, ['1', '2', '3'].indexOf(this.#route?.params.zoom ?? ''));
	}

	/** @param {Route} route */
	async show(route) {
		const {client} = this.#app;
		this.leave();
		const {signal} = this.#loading;
		const {p, address} = route;
		this.#route = route;
		if (this.#contents?.p !== p) {
			this.#contents = new Contents(client, p, () => this.#sight && this.#draw(this.#sight));
			this.#regions = [];
			this.#clear();
		}
		if (document.activeElement === document.body) this.stage.focus();
		const [at, depth] = [numbers(address) ?? [], this.#depth];
		if (at.length < depth * 3) return this.#go(show(at), at.length / 3, 'replace');
		const [outer, wish] = [at.slice(0, depth * 3), at.slice(depth * 3, depth * 3 + 3)];
		const prefix = show(outer);
		const known = this.#regions[depth];
		const region = known?.prefix === prefix ? known.region : new Region(client, p, outer);
		this.#regions[depth] = {prefix, region};
		this.#drawTrail(at);
		try {
			// The choice follows a key immediately, even if more cells have to be loaded.
			const wanted = wish.length && show([...outer, ...wish]);
			if (this.#sight?.cells.some(({group}) => group === wanted))
				this.#look(this.#sight, outer, wish);
			else this.stage.ariaBusy = 'true';
			const found = await region.around(wish, signal);
			if (signal.aborted) return;
			this.stage.ariaBusy = null;
			const chosen = this.#look(found, outer, wish);
			const reason = found.hasPaths
				? 'Paths and named coordinates have no place in 3D. You find them in the contents.'
				: `There are no scrolls in ${prefix || p}.`;
			replace(this.problem, !found.cells.length && note(reason));
			if (!chosen) return;
			if (!wish.length) this.#drawTrail([...outer, ...chosen.place]);
			const {cells, floor} = this.#scene;
			const near = [chosen, ...(this.#sight?.neighbours ?? []), ...floor, ...cells];
			const scrolls = [...new Set(near)].filter(cell => cell !== undefined);
			// First lines are an extra: without them the blocks have numbers.
			if (depth === 2) this.#contents?.loadTitles(scrolls).catch(() => {});
			await this.#loadPreview(chosen, signal);
		} catch (error) {
			if (signal.aborted) return;
			if (!(error instanceof Refusal)) throw error;
			this.#clear();
			const retry = () => signal.aborted || this.show(route);
			replace(this.problem, failed(error, retry));
		}
	}

	/** Forgets the phext. */
	clear() {
		this.#contents = null;
	}

	/** Cancels pending requests. */
	leave() {
		this.#loading.abort();
		this.#loading = new AbortController();
	}

	#clear() {
		this.#sight = this.stage.ariaBusy = null;
		this.#scene.show(null);
		for (const part of [this.census, this.floor, this.heading, this.preview, this.choices])
			replace(part);
	}

	/** @param {Surroundings} found @param {number[]} outer @param {number[]} wish */
	#look(found, outer, wish) {
		const place = wish.length ? wish : found.cells[0]?.place;
		if (!place) return void this.#clear();
		const group = show([...outer, ...place]);
		const vacant = {group, place, rank: rankOf(place), scrolls: 0, bytes: 0};
		const chosen = found.cells.find(cell => cell.group === group) ?? vacant;
		const [neighbours, titles] = [neighboursOf(found.cells, place), this.#contents?.titles];
		this.#draw({
			...found,
			chosen,
			neighbours,
			depth: outer.length / 3,
			titles: titles ?? new Map()
		});
		return chosen;
	}

	/** @param {number[]} at */
	#drawTrail(at) {
		const steps = [0, 1, 2].map(depth => {
			const arm = at.slice(depth * 3, depth * 3 + 3).join('.') || '…';
			const step = button('', () => this.#go(show(at), depth), {
				class: `arm${depth}`,
				title: show(at),
				'data-key': depth,
				'aria-current': depth === this.#depth && 'true',
				disabled: at.length < depth * 3
			});
			const [first, ...rest] = DIMENSIONS.slice(depth * 3, depth * 3 + 3);
			step.append(h('b', {}, arm), h('small', {}, first, h('span', {}, ` · ${rest.join(' · ')}`)));
			return step;
		});
		update(this.trail, ...steps);
	}

	/** @param {Sight} sight */
	#draw(sight) {
		const {cells, chosen, neighbours, depth, titles, isPartial, hasPaths} = sight;
		const hasMoved = chosen.group !== this.#sight?.chosen.group;
		if (hasMoved) replace(this.preview);
		this.#sight = sight;
		this.#scene.show(sight);
		const total = cells.reduce((sum, cell) => sum + cell.scrolls, 0);
		const shown = this.#scene.cells.filter(cell => cell.scrolls).length;
		const within = chosen.group.split('/').slice(0, -1).join('/') || this.#route?.p;
		const part = `The nearest ${shown}${isPartial ? '' : ` of ${count(cells.length)}`} blocks`;
		replace(
			this.census,
			isPartial || shown < cells.length ? part : plural(total, 'scroll'),
			' in ',
			h('b', {}, within),
			hasPaths && ', without paths and named coordinates',
			h(
				'small',
				{},
				`Drag to rotate. Select a block to ${depth === 2 ? 'read it' : 'look inside'}.`
			)
		);
		// Not every block has room for a label, so the chosen floor's are also listed.
		const chips = this.#scene.floor.map(cell =>
			button(cell.place.join('.'), () => this.#open(cell), {
				'data-key': cell.group,
				'aria-current': cell === chosen && 'true',
				tabindex: cell === chosen ? 0 : -1
			})
		);
		update(this.floor, h('span', {}, `${DIMENSIONS[depth * 3]} ${chosen.place[0]}`), ...chips);
		if (hasMoved) this.floor.querySelector('[aria-current]')?.scrollIntoView({block: 'nearest'});
		const amount = depth === 2 ? [] : [plural(chosen.scrolls, 'scroll')];
		const facts = chosen.scrolls ? [...amount, bytes(chosen.bytes)].join(', ') : 'Nothing is here.';
		const enter = button(depth === 2 ? 'Open' : 'Look inside', () => this.#enter(), {
			class: 'primary',
			'data-key': 'enter'
		});
		const title = h('h2', {}, colored(chosen.group));
		update(this.heading, h('div', {}, title, h('small', {}, facts)), enter);
		const buttons = neighbours.map((cell, i) => {
			const name = `${i % 2 ? 'Next' : 'Previous'} ${DIMENSIONS[depth * 3 + (i >> 1)]}`;
			const props = {'data-key': name, title: cell?.group, disabled: !cell};
			const choice = button('', () => this.#choose(cell), props);
			const about =
				depth === 2 ? titles.get(cell?.group ?? '') : cell && plural(cell.scrolls, 'scroll');
			const arm = h('b', {}, cell?.place.join('.') ?? '–');
			choice.append(h('small', {}, name), h('span', {}, arm, ' ', h('bdi', {}, about)));
			return choice;
		});
		update(this.choices, h('h3', {}, 'Neighbours'), ...buttons);
		this.choices.className = `choices arm${depth}`;
		if (document.activeElement?.matches('body, :disabled')) this.stage.focus();
	}

	/**
	 * Shows a scroll's text, or that of a cell's first scroll.
	 * @param {Block} cell
	 * @param {AbortSignal} signal
	 */
	async #loadPreview(cell, signal) {
		const contents = this.#contents;
		if (!cell.scrolls || !contents) return replace(this.preview);
		try {
			const first = this.#depth === 2 ? cell.group : await contents.first(cell.group);
			if (!first) return;
			const options = {params: {p: contents.p}, signal};
			const text = await beginning(await this.#app.client.request(`read/${first}`, options));
			const source = first !== cell.group && h('small', {}, 'Begins with ', colored(first));
			if (!signal.aborted) update(this.preview, source, h('pre', {dir: 'auto'}, text));
		} catch (error) {
			if (signal.aborted) return;
			const refusal =
				error instanceof Refusal ? error : new Refusal(0, 'The text was interrupted.');
			const retry = () => signal.aborted || this.#loadPreview(cell, signal);
			replace(this.preview, failed(refusal, retry));
		}
	}

	/** @param {string} address @param {number} depth @param {'push' | 'replace'} [how] */
	#go(address, depth, how = 'push') {
		this.#app.go({p: this.#route?.p, address, params: {zoom: String(depth + 1)}}, how);
	}

	/** A cell's address. It keeps the way further in, if the route has one. @param {Block} [cell] */
	#through(cell = this.#sight?.chosen) {
		const address = this.#route?.address ?? '';
		return !cell || (numbers(address) && `${address}/`.startsWith(`${cell.group}/`))
			? address
			: cell.group;
	}

	/** @param {Block} [cell] */
	#choose(cell) {
		if (cell && this.#sight) this.#go(this.#through(cell), this.#sight.depth, 'replace');
	}

	/** @param {1 | -1} direction @returns {boolean} whether there is a cube that way */
	#zoom(direction) {
		const depth = this.#depth + direction;
		const address = this.#through();
		if (depth < 0 || depth > 2 || (numbers(address)?.length ?? 0) < depth * 3) return false;
		this.#go(address, depth);
		return true;
	}

	#enter() {
		if (this.#sight?.depth === 2) this.#close(this.#sight.chosen.group);
		else this.#zoom(1);
	}

	#close(address = this.#route?.address) {
		this.#app.go({p: this.#route?.p, address});
	}

	/** @param {EventTarget | null} target */
	#hit(target) {
		const group =
			target instanceof Element && target.closest('[data-group]')?.getAttribute('data-group');
		return this.#scene.cells.find(cell => cell.group === group);
	}

	/** @param {PointerEvent} event @param {Element} target */
	#tap(event, target) {
		const floor = Number(target.closest('[data-floor]')?.getAttribute('data-floor'));
		if (!floor || !this.#sight) return this.#open(this.#hit(target) ?? this.#scene.near(event));
		this.#choose(nearest(this.#sight.cells, this.#sight.chosen.place.with(0, floor)));
	}

	/** Zooms into a cell, or previews a scroll. @param {Block} [cell] */
	#open(cell) {
		const depth = this.#sight?.depth ?? 2;
		if (cell && depth < 2) this.#go(this.#through(cell), depth + 1);
		else this.#choose(cell);
	}

	/** @param {number} factor @param {Element | null} target */
	#magnify(factor, target) {
		const scene = this.#scene;
		if (factor > 1 && scene.scale <= 1) this.#choose(this.#hit(target));
		const scale = scene.scale * factor;
		scene.scale = Math.max(SCALE_MIN, Math.min(SCALE_MAX, scale));
		scene.redraw();
		return scale !== scene.scale && this.#zoom(factor > 1 ? 1 : -1);
	}

	/** @param {SubmitEvent} event */
	#jump(event) {
		event.preventDefault();
		const at = numbers(this.place.value);
		this.place.setCustomValidity(at ? '' : 'A coordinate has three, six or nine numbers from 1.');
		if (!this.place.reportValidity() || !at) return;
		this.place.value = '';
		this.stage.focus();
		this.#go(show(at), at.length / 3 - 1);
	}

	/** @param {KeyboardEvent} event */
	#key(event) {
		const {key, target, shiftKey} = event;
		if (event.ctrlKey || event.metaKey || event.altKey) return;
		if (target === this.place) return void (key === 'Escape' && this.stage.focus());
		const {cells = [], chosen, neighbours = []} = this.#sight ?? {};
		const rank = chosen?.rank ?? 0n;
		const arrow = target === this.preview ? undefined : ARROWS[key];
		if (arrow && shiftKey) this.#scene.turn(-arrow[0] * KEY_TURN, arrow[1] * KEY_TURN);
		else if (arrow) this.#choose(this.#scene.towards(arrow));
		else if (key === 'j') this.#choose(cells.find(cell => cell.rank > rank));
		else if (key === 'k') this.#choose(cells.findLast(cell => cell.rank < rank));
		else if (key === 'PageUp' || key === 'PageDown')
			this.#choose(neighbours[Number(key === 'PageDown')]);
		else if (key === 'Enter' && !(target instanceof HTMLButtonElement)) this.#enter();
		else if (key === '+' || key === '=') this.#zoom(1);
		else if (key === '-') this.#zoom(-1);
		else if (key === 'Escape') this.#zoom(-1) || this.#close();
		else if (key === '0') this.#scene.reset();
		else if (key === 'g') this.place.focus();
		else if (key === 'v') this.#close();
		else return;
		event.preventDefault();
	}

	/** @param {Change} change */
	#outdate({p, coordinate}) {
		if (p !== this.#contents?.p || !numbers(coordinate)) return false;
		this.#contents.titles.delete(coordinate);
		this.#regions = [];
		return true;
	}
}
