// The start page: all phexts, and what changed last.

import {perform} from './action.js';
import {encode, numbers} from './address.js';
import {Refusal} from './client.js';
import {button, bytes, count, failed, h, note, plural, replace, time, update} from './dom.js';
import {load} from './load.js';
import {format} from './route.js';

/** Why a scroll is gone, by the cause of its deletion. @type {Record<string, string>} */
const GONE = {move: 'moved away', expiry: 'expired'};
const PAGE = 300;
const CHANGES_MAX = 40;
const REFRESH_MS = 4000;
const BURST_MS = 50;

/** An address with its arms in their colours. @param {string} address */
export function colored(address) {
	if (!numbers(address)) return h('bdi', {}, address);
	const arms = address.split('/').map((arm, i) => h('span', {class: `arm${i}`}, arm));
	return h('code', {}, ...arms.flatMap((arm, i) => (i ? ['/', arm] : [arm])));
}

/**
 * The quotes keep a label from passing for the page's own words. Only admin keys have `operator`.
 * @param {string} label
 */
const named = label => (label === 'operator' ? 'the operator' : `“${label}”`);

export class StartView {
	#app;
	/** @type {Phext[]} */
	#phexts = [];
	#hasMore = false;
	/** @type {Order} */
	#order = 'name';
	#refresh = 0;
	#drawing = 0;
	/** Whether the phexts of the page's tenant are shown, and its changes followed. */
	isLoaded = false;
	/** Numbers the tenants that were shown, to ignore late responses. */
	#turn = 0;
	#mayWrite = false;
	/** The names of keys, by scope and id. @type {Map<string, string>} */
	#authors = new Map();
	/** The keys that the server lists, newest first. @type {string[]} */
	#keyIds = [];

	/** @param {App} app */
	constructor(app) {
		this.#app = app;
		this.summary = h('p', {class: 'summary'});
		this.list = h('div', {class: 'phexts'});
		this.changes = h('ol', {class: 'changes'});
		const create = button('New phext', () => app.goTo(), {class: 'primary'});
		const head = h('header', {}, h('h1', {}, 'Phexts'), this.summary, create);
		const undoKey = () => this.#undoKey('');
		this.undoKey = button('Undo a key’s changes…', undoKey, {hidden: true});
		const recent = h(
			'section',
			{'aria-labelledby': 'recent'},
			h('header', {}, h('h2', {id: 'recent'}, 'Recent changes'), this.undoKey),
			this.changes
		);
		this.element = h('main', {class: 'start'}, h('section', {}, head, this.list), recent);
	}

	/** Forgets the previous tenant. */
	clear() {
		this.#turn += 1;
		this.isLoaded = false;
		[this.#phexts, this.#keyIds] = [[], []];
		for (const element of [this.summary, this.list, this.changes]) replace(element);
	}

	/** Loads the phexts, and begins to follow the changes of a tenant that was not shown before. */
	async load() {
		const turn = this.#turn;
		if (!this.isLoaded && !this.list.querySelector('.note button')) {
			replace(this.list, note('Loading …'));
		}
		await this.#load();
		if (this.isLoaded || turn !== this.#turn) return;
		this.isLoaded = true;
		this.#app.watch.start(
			this.#phexts.reduce((max, {revision}) => Math.max(max, revision ?? 0), 0)
		);
	}

	get names() {
		return this.#phexts.map(({p}) => p);
	}

	async show() {
		const [{client}, turn] = [this.#app, this.#turn];
		try {
			await this.load();
			this.#mayWrite = await this.#app.permissions.mayWrite('');
			await this.#loadAuthors();
		} catch (error) {
			if (!(error instanceof Refusal)) throw error;
			if (turn !== this.#turn || (client.role === 'admin' && !client.tenant)) return;
			replace(
				this.list,
				failed(error, () => this.show())
			);
		}
		this.#drawChanges();
	}

	/** @param {string} [after] */
	async #load(after) {
		const limit = after ? PAGE : Math.max(PAGE, this.#phexts.length);
		const turn = this.#turn;
		const answer = await this.#app.client.json('phexts', {params: {limit, after}});
		if (turn !== this.#turn) return;
		this.#phexts = after ? this.#phexts.concat(answer.results) : answer.results;
		this.#hasMore = Boolean(answer.next);
		this.#draw();
	}

	#draw() {
		const phexts = this.#phexts;
		const scrolls = phexts.reduce((sum, phext) => sum + phext.scrolls, 0);
		const size = phexts.reduce((sum, phext) => sum + phext.bytes, 0);
		const {tenant} = this.#app.client;
		replace(
			this.summary,
			tenant && `Tenant ${tenant}: `,
			`${plural(scrolls, 'scroll')}, ${bytes(size)}${this.#hasMore ? ', and more' : ''}`
		);
		if (!phexts.length) {
			const hint =
				'A phext is a collection of notes. Choose a name, then write a note or upload a folder.';
			return replace(this.list, note(h('p', {}, 'There are no phexts yet.'), h('p', {}, hint)));
		}
		/** @type {Record<string, (a: Phext, b: Phext) => number>} */
		const orders = {
			name: (a, b) => a.p.localeCompare(b.p),
			scrolls: (a, b) => b.scrolls - a.scrolls,
			bytes: (a, b) => b.bytes - a.bytes,
			modified: (a, b) => (a.modified < b.modified ? 1 : -1)
		};
		const sorted = [...phexts].sort(orders[this.#order]);
		const largest = phexts.reduce((max, phext) => Math.max(max, phext.bytes), 1);
		const rows = sorted.map(phext => {
			const href = format({p: phext.p, params: {tenant}});
			const meter = h('span', {class: 'meter', 'aria-hidden': 'true'});
			meter.style.setProperty('--part', String(Math.sqrt(phext.bytes / largest)));
			return h(
				'tr',
				{},
				h('th', {scope: 'row'}, h('a', {href, title: phext.p}, phext.p)),
				h('td', {class: 'number'}, count(phext.scrolls)),
				h('td', {class: 'number'}, meter, bytes(phext.bytes)),
				h('td', {}, time(phext.modified))
			);
		});
		/** @type {[Order, string][]} */
		const columns = [
			['name', 'Name'],
			['scrolls', 'Scrolls'],
			['bytes', 'Size'],
			['modified', 'Changed']
		];
		const head = columns.map(([order, name]) => {
			const isOrder = this.#order === order;
			const click = () => {
				this.#order = order;
				this.#draw();
				/** @type {HTMLElement | null} */ (this.list.querySelector('[aria-sort] button'))?.focus();
			};
			const sort = isOrder ? (order === 'name' ? 'ascending' : 'descending') : null;
			return h(
				'th',
				{scope: 'col', 'aria-sort': sort, class: order === 'name' ? null : 'number'},
				button(name, click)
			);
		});
		const table = h('table', {}, h('thead', {}, h('tr', {}, ...head)), h('tbody', {}, ...rows));
		const more = () => perform('More phexts', () => this.#load(this.#phexts.at(-1)?.p));
		update(this.list, table, this.#hasMore && button('More phexts', more));
	}

	async #loadAuthors() {
		const {client} = this.#app;
		const {scope} = client;
		const [authors, own] = await Promise.all(
			['authors', 'identity'].map(path => client.json(path).catch(() => null))
		);
		if (scope !== client.scope) return;
		/** @type {{ key_id: string, key_label: string | null }[]} */
		const keys = authors?.results ?? [];
		this.#keyIds = keys.map(key => key.key_id).reverse();
		for (const {key_id: id, key_label: label} of keys) {
			this.#authors.set(`${scope} ${id}`, label ? named(label) : id === own?.key_id ? 'you' : id);
		}
	}

	/** Who has made a change. @param {Change} change */
	#author(change) {
		const {client} = this.#app;
		const {key_id: id, p, revision} = change;
		if (!id) return '';
		const key = `${client.scope} ${id}`;
		if (!this.#authors.has(key)) {
			this.#authors.set(key, id);
			// The key is new, or a scope hides it. The history has its label, too.
			const params = {p, after: revision + 1, limit: 1};
			// The list of keys may name it in the meantime.
			const forget = () => this.#authors.get(key) === id && this.#authors.delete(key);
			client.json(`history/${encode(change.coordinate)}`, {params}).then(({results: [version]}) => {
				if (version?.key_id !== id) return forget();
				if (version.key_label) this.#authors.set(key, named(version.key_label));
				return this.#drawChanges();
			}, forget);
		}
		return this.#authors.get(key) ?? id;
	}

	/** @param {string} by the key to begin with, if any */
	#undoKey(by) {
		const [{client, watch}, turn] = [this.#app, this.#turn];
		return perform('Undo', async () => {
			const [{undoKey}] = await Promise.all([load('undo.js'), this.#loadAuthors()]);
			const ids = [...watch.recent.flatMap(change => change.key_id ?? []), ...this.#keyIds];
			const options = ids.map(id => {
				const name = this.#authors.get(`${client.scope} ${id}`) ?? id;
				return [id, name === id ? id : `${name} (${id})`];
			});
			if (turn === this.#turn) undoKey(this.#app, Object.fromEntries(options), by);
		});
	}

	/** @param {Change} change */
	#undo(change) {
		const [turn, {key_id: by}] = [this.#turn, change];
		const all =
			by && button(`Undo all changes by ${this.#author(change)}…`, () => this.#undoKey(by));
		return perform('Undo', async () => {
			const {undoChange} = await load('undo.js');
			if (turn === this.#turn) undoChange(this.#app, change, all || null);
		});
	}

	#drawChanges() {
		const {watch, client} = this.#app;
		const {tenant} = client;
		const items = watch.recent.slice(0, CHANGES_MAX).map(change => {
			const {p, coordinate: address, op} = change;
			const what = op === 'delete' ? (GONE[change.cause ?? ''] ?? 'deleted') : bytes(change.bytes);
			const link = h(
				'a',
				{href: format({p, address, params: {tenant}})},
				h('b', {}, p),
				' ',
				colored(address)
			);
			const author = this.#author(change);
			const undo = () => this.#undo(change);
			const props = {'aria-label': `Undo this change to ${address}`, 'data-key': change.revision};
			return h(
				'li',
				{'data-revision': change.revision},
				link,
				h('span', {}, what),
				time(change.modified),
				h('span', {class: 'author', title: change.key_id}, author && 'by ', h('bdi', {}, author)),
				this.#mayWrite && change.cause !== 'expiry' && button('Undo…', undo, props)
			);
		});
		const hasKeys = this.#keyIds.length > 0 || watch.recent.some(change => change.key_id);
		this.undoKey.hidden = !this.#mayWrite || !hasKeys;
		const hint = watch.problem || (!items.length && 'Changes appear here as they happen.');
		update(this.changes, hint && h('li', {class: 'none'}, hint), ...items);
	}

	changed() {
		// Changes come in bursts.
		this.#drawing ||= window.setTimeout(() => {
			this.#drawing = 0;
			this.#drawChanges();
		}, BURST_MS);
		this.#refresh ||= window.setTimeout(() => {
			this.#refresh = 0;
			if (this.element.isConnected) this.#load().catch(() => {});
		}, REFRESH_MS);
	}
}
