// The console for administrators: its tabs, and the status of the cluster that they share.

import {Traffic} from './charts.js';
import {Refusal} from './client.js';
import {h, note, update} from './dom.js';
import {SLOW} from './notices.js';
import {overview} from './overview.js';
import {format} from './route.js';
import {shardMap} from './shards.js';
import {TenantPage} from './tenant.js';
import {TenantList} from './tenants.js';

const POLL_MS = 2000;
/** Wait for the status after which the last one no longer counts, in milliseconds. */
const STALE_MS = 5000;
const TABS = {'': 'Overview', shards: 'Shards', tenants: 'Tenants'};

export class ClusterView {
	#app;
	#isPolling = false;
	#traffic = new Traffic();
	/** @type {Record<string, string>} */
	#params = {};
	/** The last response of `admin/overview`. @type {Overview} */
	status = /** @type {any} */ (null);
	#error = '';

	/** @param {App} app */
	constructor(app) {
		this.#app = app;
		this.say = app.say;
		this.client = app.client;
		this.tenants = new TenantList(this);
		this.tenant = new TenantPage(this);
		this.element = h('main', {class: 'cluster'});
	}

	/** Whether `status` may be outdated. Nothing is shown as healthy then. */
	get isStale() {
		return this.#error !== '';
	}

	/** Whether a tenant's page is on the screen. @param {string} id */
	shows(id) {
		return this.element.isConnected && this.#params.id === id;
	}

	/** @param {Record<string, string>} params */
	href(params) {
		return format({params: {view: 'cluster', ...params}});
	}

	/** @param {Record<string, string>} params @param {'push' | 'replace'} [how] */
	go(params, how) {
		this.#app.go({params: {view: 'cluster', tenant: '', ...params}}, how);
	}

	/** @param {Route} route */
	async show({params}) {
		if (params.tab !== this.#params.tab || params.id !== this.#params.id)
			this.element.scrollTop = 0;
		this.#params = params;
		this.draw();
		this.#poll();
		this.shown = this.refresh();
		await this.shown;
	}

	/** Loads what the tab shows, for example after an action. */
	async refresh() {
		const {tab, id} = this.#params;
		const tenants =
			tab === 'tenants' && (id ? this.tenant.load(id) : this.tenants.load(this.#params));
		await Promise.all([this.#loadStatus(), tenants]);
	}

	/** Goes on in other views, so that the charts cover the time since the page was opened. */
	async #poll() {
		if (this.#isPolling) return;
		this.#isPolling = true;
		while (this.#isPolling) {
			await new Promise(resolve => setTimeout(resolve, POLL_MS));
			const {tab, id} = this.#params;
			const isWatched = this.element.isConnected && !document.hidden && tab === 'tenants';
			// These wait for a majority, and must not hold up the status.
			if (isWatched && id) this.tenant.poll(id);
			else if (isWatched) this.tenants.poll();
			await this.#loadStatus();
		}
	}

	async #loadStatus() {
		const before = this.status;
		const timer = setTimeout(() => {
			if (this.status === before) this.#error ||= SLOW;
			this.draw();
		}, STALE_MS);
		try {
			this.status = await this.client.json('admin/overview');
			this.#traffic.add(this.status);
			this.#error = '';
		} catch (error) {
			if (!(error instanceof Refusal)) throw error;
			this.#error = error.message;
			this.#isPolling &&= error.status !== 403;
		} finally {
			clearTimeout(timer);
		}
		this.draw();
	}

	draw() {
		if (!this.element.isConnected) return;
		const {status} = this;
		const {tab = '', id} = this.#params;
		const links = Object.entries(TABS).map(([name, label]) =>
			h('a', {href: this.href({tab: name}), 'aria-current': name === tab && 'page'}, label)
		);
		const state = this.#error ? 'unknown' : status?.status;
		const head = h(
			'header',
			{},
			h('h1', {}, status?.cluster.name ?? 'Cluster'),
			h('span', {class: `tag ${state}`, hidden: !state}, state),
			h('nav', {'aria-label': 'Console'}, ...links)
		);
		const stale = this.#error && `${this.#error}${status ? ' This is the last known state.' : ''}`;
		const content = () => {
			if (!status) return [note(this.#error ? '' : 'Loading …')];
			if (tab === 'tenants') return id ? this.tenant.draw(id) : this.tenants.draw();
			return tab === 'shards' ? shardMap(this, this.#params.shard) : overview(this, this.#traffic);
		};
		const alert = h('p', {role: 'alert', class: 'bad'}, stale);
		update(
			this.element,
			head,
			alert,
			h('div', {class: 'cards', 'data-page': `${tab} ${id}`}, ...content())
		);
	}

	/** @param {string} find a part of a tenant's id */
	filter(find) {
		const isList = this.#params.tab === 'tenants' && !this.#params.id;
		this.go(
			{...(isList && this.#params), tab: 'tenants', find, offset: ''},
			isList ? 'replace' : 'push'
		);
		return this.shown;
	}

	focus() {
		/** @type {HTMLElement | null} */ (this.element.querySelector('.list tbody a'))?.focus();
	}
}
