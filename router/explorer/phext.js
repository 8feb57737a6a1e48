// The view of one phext: cubes, tree, position and text, all of the same scroll.

import {ancestors, coordinate, folderOf, numbers, ORIGIN, show} from './address.js';
import {Refusal} from './client.js';
import {Contents, isScroll} from './contents.js';
import {h, RETRY_MS, replace, tool} from './dom.js';
import {Files} from './files.js';
import {load} from './load.js';
import {menu} from './menu.js';
import {isNarrow, resizable} from './panes.js';
import {Position} from './position.js';
import {Reader} from './reader.js';
import {Tree} from './tree.js';
import {acceptDrops} from './upload.js';

/** Moves that may wait for the server. */
const MOVES_MAX = 8;

export class PhextView {
	#app;
	/** @type {Contents | null} */
	#contents = null;
	/** @type {import('./cubes.js').Cubes | undefined} */
	#cubes;
	#address = '';
	/** Numbers the routes, to ignore late responses. */
	#turn = 0;
	/** Numbers the jumps, which cancel pending moves. */
	#jumps = 0;
	/** Where the newest move leads. @type {string | null} */
	#target = null;
	#moving = Promise.resolve();
	#waiting = 0;
	#mayWrite = true;

	/** @param {App} app */
	constructor(app) {
		this.#app = app;
		const moves = {
			open: (/** @type {string} */ group) => this.open(group),
			move: (/** @type {number} */ dimension, /** @type {{ direction?: 1 | -1 }} */ where) =>
				this.#move(contents => contents.move(this.#address, dimension, where)),
			step: (/** @type {1 | -1} */ direction) =>
				this.#move(contents => contents.step(this.#address, direction)),
			menu: (/** @type {Element} */ anchor, /** @type {string} */ folder) =>
				this.files.menu(anchor, folder)
		};
		this.moves = moves;
		this.position = new Position(moves);
		const open = (/** @type {string} */ group) => {
			if ((numbers(group)?.length ?? 9) === 9) this.#list(false);
			this.open(group);
		};
		this.tree = new Tree(open, () => this.files);
		this.reader = new Reader(app, () => this.files);
		const upload = tool('upload', 'Upload', () =>
			menu(upload, 'Upload', this.files.beginnings(this.#folder).slice(1))
		);
		const more = tool('more', 'Actions for this phext', () => this.files.menu(more, ''));
		const create = tool('plus', 'New note', () => this.files.create(this.#folder), {
			class: 'named'
		});
		this.writing = [create, upload];
		const actions = h(
			'div',
			{class: 'bar'},
			...this.writing,
			tool('trash', 'Deleted notes', () => this.files.deleted('')),
			more
		);
		const side = h(
			'nav',
			{'aria-label': 'Contents', class: 'pane contents'},
			actions,
			this.tree.element
		);
		const space = tool('cube', 'Explore in 3D', () => this.#explore(), {class: 'named'});
		const map = h('div', {class: 'pane map'}, space);
		this.map = map;
		this.fold = resizable(side, 'Contents', 'panel');
		this.drawer = tool('panel', 'Contents', () => this.#list(!this.element.matches('.listed')), {
			class: 'drawer'
		});
		const folds = h(
			'span',
			{class: 'folds'},
			resizable(map, 'Cubes', 'cube'),
			this.fold,
			this.drawer
		);
		const bar = h('div', {class: 'head'}, folds, this.position.element, this.reader.tools);
		this.title = h('h1', {class: 'unseen'});
		const page = h('div', {class: 'page'}, bar, this.reader.element);
		this.element = h('main', {class: 'phext'}, this.title, map, side, page);
		acceptDrops(app, this.element, ({target}) => {
			const row = /** @type {Element} */ (target).closest('.named')?.getAttribute('data-key');
			const folder = row?.endsWith('/') ? row : row ? folderOf(row) : this.#folder;
			return this.#mayWrite ? {p: this.#contents?.p ?? '', folder} : null;
		});
		app.state.follow({
			element: this.element,
			concerns: ({p, coordinate: address}) => {
				if (p === this.#contents?.p) this.#contents.change(address);
				return p === this.#contents?.p;
			},
			refresh: () => this.#refresh()
		});
	}

	/** Forgets the phext. */
	clear() {
		this.#contents = null;
	}

	get files() {
		return new Files(this.#app, this.#contents?.p ?? '', this.#mayWrite);
	}

	get #folder() {
		return coordinate(this.#address) ? '' : folderOf(this.#address);
	}

	/**
	 * In a narrow window, cubes and tree take the place of the text on request.
	 * @param {boolean} isOpen
	 */
	#list(isOpen) {
		this.element.classList.toggle('listed', isOpen);
		this.drawer.ariaExpanded = String(isOpen);
		if (isOpen)
			this.tree.element.querySelector('[aria-selected=true]')?.scrollIntoView({block: 'nearest'});
	}

	/** @param {Route} route */
	async show(route) {
		const {p, address, params} = route;
		this.#turn += 1;
		const turn = this.#turn;
		if (address !== this.#target) this.#jumps += 1;
		if (this.#contents?.p !== p) {
			this.#contents = new Contents(this.#app.client, p, () => this.#draw());
			this.#address = '';
			// Their menus would act on the new phext.
			this.reader.clear();
			this.position.clear();
			this.#draw();
		}
		const contents = this.#contents;
		this.#app.permissions.mayWrite(p).then(mayWrite => {
			this.#mayWrite = mayWrite;
			for (const control of this.writing) control.hidden = !mayWrite;
		});
		const isWhole =
			address !== '' && !address.endsWith('/') && (numbers(address)?.length ?? 9) === 9;
		try {
			if (!isWhole) {
				// The first level may be on the screen before its first scroll is found.
				contents.level(address && !numbers(address) ? '' : address).then(
					() => this.#draw(),
					() => {}
				);
				const {hash} = location;
				const found = await contents.first(address);
				const top = address || coordinate(found ?? ORIGIN) ? [] : (await contents.level('')).groups;
				const home = top.find(({group}) => /^(home|readme|index)\.md$/i.test(group))?.group;
				// The address bar changes a moment before the page is told.
				if (turn !== this.#turn || hash !== location.hash) return;
				const empty = [...(numbers(address) ?? []), ...Array(9).fill(1)].slice(0, 9);
				return this.#app.go({p, address: home ?? found ?? show(empty), params}, 'replace');
			}
			if (address !== this.#target) this.#list(false);
			this.#address = address;
			this.position.show(address, p);
			replace(this.title, `${p}: ${address}`);
			const reading = this.reader.show(contents, address, params);
			await Promise.all(
				ancestors(address).map(async prefix => {
					await contents.level(prefix);
					if (turn === this.#turn) this.#draw();
				})
			);
			await reading;
			if (turn === this.#turn) await this.#loadTitles();
		} catch (error) {
			if (!(error instanceof Refusal)) throw error;
			if (turn !== this.#turn) return;
			const retry = () => turn === this.#turn && this.show(route);
			// Without a scroll, the reader would say "Loading …" for ever.
			if (!this.#address) return this.reader.fail(error, retry);
			this.#app.say(error.message);
			if (error.isTemporary) setTimeout(retry, RETRY_MS);
		}
	}

	#explore() {
		this.#app.go({p: this.#contents?.p, address: this.#address, params: {zoom: '1'}});
	}

	/** Cancels pending navigation, which would lead back here. */
	leave() {
		this.#turn += 1;
		this.#jumps += 1;
	}

	#draw() {
		const contents = this.#contents;
		if (!contents) return;
		const at = coordinate(this.#address);
		const groups = contents.peek('')?.groups;
		const hasCubes = groups ? groups.some(({group}) => numbers(group)) : at !== null;
		this.element.classList.toggle('flat', !hasCubes);
		if (hasCubes) {
			const [floor = 1] = numbers(groups?.[0]?.group ?? '') ?? [];
			const prefixes = at ? ancestors(this.#address) : [''];
			const levels = prefixes.map(prefix => contents.peek(prefix));
			if (this.#cubes) this.#cubes.show(levels, at ?? [floor, 0, 0], contents.p);
			else this.#loadCubes();
		}
		this.tree.show(contents, this.#address);
		this.reader.relink();
	}

	/** Only phexts with coordinates need them. The contents lead to the same scrolls. */
	async #loadCubes() {
		const module = await load('cubes.js').catch(() => null);
		if (this.#cubes) return;
		if (!module) return void setTimeout(() => this.#draw(), RETRY_MS);
		this.#cubes = new module.Cubes(this.moves);
		this.map.firstElementChild?.after(this.#cubes.element);
		this.#draw();
	}

	async #loadTitles() {
		const contents = this.#contents;
		const prefix = ancestors(this.#address).at(-1) ?? '';
		const groups = contents?.peek(prefix)?.groups.filter(isScroll) ?? [];
		const here = Math.max(
			0,
			groups.findIndex(({group}) => group === this.#address)
		);
		const around = groups.slice(Math.max(0, here - 25), here + 35);
		// First lines are an extra: without them the tree has numbers.
		if (coordinate(this.#address)) await contents?.loadTitles(around).catch(() => {});
	}

	/**
	 * Goes to a scroll, or to the one in a group that is nearest to the present one.
	 * @param {string} group
	 */
	open(group) {
		this.#jumps += 1;
		this.#go(async contents => {
			if (group && !group.endsWith('/') && (numbers(group)?.length ?? 9) === 9) return group;
			const at = coordinate(this.#address);
			return contents.find(group, at && numbers(group) ? at : 'first');
		});
	}

	/**
	 * Makes one move after the other, so that none is lost while a key repeats.
	 * @param {(contents: Contents) => Promise<string | null>} find
	 */
	#move(find) {
		if (!this.#address || this.#waiting >= MOVES_MAX) return;
		this.#waiting += 1;
		const jumps = this.#jumps;
		const move = () => (jumps === this.#jumps ? this.#go(find) : undefined);
		this.#moving = this.#moving.then(move).finally(() => {
			this.#waiting -= 1;
		});
	}

	/** @param {(contents: Contents) => Promise<string | null>} find */
	async #go(find) {
		const contents = this.#contents;
		if (!contents) return;
		const jumps = this.#jumps;
		try {
			const address = await find(contents);
			// Meanwhile the reader may have gone elsewhere.
			if (jumps !== this.#jumps) return;
			this.#target = address;
			if (address) this.#app.go({p: contents.p, address}, 'step');
			else this.#app.say('There is nothing further that way.');
		} catch (error) {
			if (!(error instanceof Refusal)) throw error;
			this.#app.say(error.message);
		}
	}

	async #refresh() {
		const contents = this.#contents;
		const wasEmpty = contents?.peek('')?.groups.length === 0;
		await contents?.refresh();
		if (!contents || contents !== this.#contents) return;
		if (wasEmpty) this.#leaveEmptyOrigin(contents);
		await this.#loadTitles();
	}

	/** An empty phext opens at its origin, and then at its first scroll. @param {Contents} contents */
	#leaveEmptyOrigin(contents) {
		const [first] = contents.peek('')?.groups ?? [];
		const isWaiting =
			this.#address === ORIGIN && this.element.isConnected && !this.reader.isEditing;
		if (isWaiting && first && first.group !== '1.1.1') this.#app.go({p: contents.p}, 'replace');
	}

	/**
	 * @param {string} key
	 * @returns {boolean} whether the key means something here
	 */
	key(key) {
		const {moves, position} = this;
		if (/^[1-9]$/.test(key)) position.choose(Number(key) - 1);
		else if (key === 'h') moves.move(position.dimension, {direction: -1});
		else if (key === 'l') moves.move(position.dimension, {direction: 1});
		else if (key === 'j') moves.step(1);
		else if (key === 'k') moves.step(-1);
		else if (key === 'v') this.#explore();
		else if (key === 'e') this.reader.edit();
		else if (key === 's') this.reader.toggleSource();
		else if (key === '.') this.reader.menu();
		else if (key === 'b') (isNarrow() ? this.drawer : this.fold).click();
		else if (key === '0') this.open(ORIGIN);
		else return this.files.key(key, this.#address);
		return true;
	}
}
