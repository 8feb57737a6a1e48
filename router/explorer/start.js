// The start page: all phexts, and what changed last.

import {perform} from './action.js';
import {encode, numbers} from './address.js';
import {Refusal} from './client.js';
import {button, bytes, count, failed, h, note, plural, replace, time, update} from './dom.js';
import {load} from './load.js';
import {menu} from './menu.js';
import {format} from './route.js';
import {PHEXTS_PAGE} from './state.js';
import {acceptDrops, choose} from './upload.js';

/** Why a scroll is gone, by the cause of its deletion. @type {Record<string, string>} */
const GONE = {move: 'moved away', expiry: 'expired'};
const CHANGES_MAX = 40;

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
	/** The pages of phexts that the user has asked for. */
	#pages = 1;
	/** Numbers the requests for phexts, to ignore late responses. */
	#loads = 0;
	/** Numbers the tenants that were shown, to ignore late responses. */
	#turn = 0;
	/** Null until it is known. @type {boolean | null} */
	#mayWrite = null;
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
		this.upload = button('Upload', () =>
			menu(this.upload, 'Upload', [
				['Upload files', () => choose(app, '', '', false)],
				['Upload a folder', () => choose(app, '', '', true)]
			])
		);
		const actions = h('div', {class: 'bar'}, this.upload, create);
		const head = h('header', {}, h('h1', {}, 'Phexts'), this.summary, actions);
		const undoKey = () => this.#undoKey('');
		this.undoKey = button('Undo a key’s changes…', undoKey, {hidden: true});
		const recent = h(
			'section',
			{'aria-labelledby': 'recent'},
			h('header', {}, h('h2', {id: 'recent'}, 'Recent changes'), this.undoKey),
			this.changes
		);
		this.element = h('main', {class: 'start'}, h('section', {}, head, this.list), recent);
		acceptDrops(app, this.element, () => (this.#mayWrite === false ? null : {p: '', folder: ''}));
		app.state.follow({element: this.list, concerns: () => true, refresh: () => this.#load()});
		app.state.followRecent(this.changes, () => this.#drawChanges());
	}

	/** Forgets the tenant. */
	clear() {
		this.#turn += 1;
		this.#loads += 1;
		[this.#phexts, this.#keyIds, this.#pages] = [[], [], 1];
		for (const element of [this.summary, this.list, this.changes]) replace(element);
	}

	async show() {
		const [{client}, turn] = [this.#app, this.#turn];
		if (client.role === 'admin' && !client.tenant) return;
		if (!this.list.firstChild) replace(this.list, note('Loading …'));
		try {
			await this.#load();
			this.#mayWrite = await this.#app.permissions.mayWrite('');
			this.upload.hidden = !this.#mayWrite;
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

	async #load() {
		const {client, state} = this.#app;
		this.#loads += 1;
		const turn = this.#loads;
		let {results, next} = await state.phexts();
		for (let page = 1; next && page < this.#pages; page += 1) {
			const more = await client.json('phexts', {
				params: {limit: PHEXTS_PAGE, after: results.at(-1)?.p}
			});
			[results, next] = [results.concat(more.results), more.next];
		}
		if (turn !== this.#loads) return;
		[this.#phexts, this.#hasMore] = [results, Boolean(next)];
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
		const more = () => {
			this.#pages += 1;
			perform('More phexts', () => this.#load());
		};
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
		const [{client, state}, turn] = [this.#app, this.#turn];
		return perform('Undo', async () => {
			const [{undoKey}] = await Promise.all([load('undo.js'), this.#loadAuthors()]);
			const ids = [...state.recent.flatMap(change => change.key_id ?? []), ...this.#keyIds];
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
		const {state, client} = this.#app;
		const {tenant} = client;
		const items = state.recent.slice(0, CHANGES_MAX).map(change => {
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
				!!this.#mayWrite && change.cause !== 'expiry' && button('Undo…', undo, props)
			);
		});
		const hasKeys = this.#keyIds.length > 0 || state.recent.some(change => change.key_id);
		this.undoKey.hidden = !this.#mayWrite || !hasKeys;
		const hint = state.problem || (!items.length && 'Changes appear here as they happen.');
		update(this.changes, hint && h('li', {class: 'none'}, hint), ...items);
	}
}
