// The state of the tenant on the screen, from which every panel derives what it shows.
//
// Only the change feed updates it. An action of the page makes it read the feed up to the action's
// revision, so the user's changes and those of others take the same way, and no action has to know
// which panels it affects. A panel stays outdated until it has loaded the present state.

import {Media} from './media.js';
import {Names} from './names.js';
import {Refusal} from './refusal.js';
import {Watch} from './watch.js';

/** Changes that are kept for the start page. */
const RECENT_MAX = 100;
export const PHEXTS_PAGE = 300;
/** Time for which changes are collected before a panel loads, in milliseconds. */
const BURST_MS = 50;
/** A panel's rest between two loads doubles while changes keep coming. Its limits, in ms. */
const [REST_MS_MIN, REST_MS_MAX] = [300, 4000];
/** Maximum time for which the result of an action waits for the panels, in milliseconds. */
const SETTLE_MS_MAX = 3000;

/** Keeps one panel up to date while it is on the screen. */
class Follower {
	#panel;
	#isOutdated = false;
	/** @type {Promise<void> | undefined} */
	#loading;
	#timer = 0;
	#restMs = 0;
	#restsUntil = 0;

	/** @param {Panel} panel */
	constructor(panel) {
		this.#panel = panel;
	}

	/** @param {Change} [change] without one, anything may have changed */
	tell(change) {
		if (!change || this.#panel.concerns(change)) this.#isOutdated = true;
		this.schedule();
	}

	get #isDue() {
		return this.#isOutdated && !this.#loading && this.#panel.element?.isConnected !== false;
	}

	schedule() {
		if (!this.#isDue) return;
		const wait = Math.max(BURST_MS, this.#restsUntil - performance.now());
		this.#timer ||= window.setTimeout(() => this.#load(), wait);
	}

	/** Loads without a rest. Ends when the panel shows all changes so far, or has failed to. */
	async hurry() {
		await this.#loading;
		this.#load();
		await this.#loading;
	}

	#load() {
		clearTimeout(this.#timer);
		this.#timer = 0;
		if (!this.#isDue) return;
		this.#isOutdated = false;
		const began = performance.now();
		const isBusy = began < this.#restsUntil + REST_MS_MAX / 4;
		this.#restMs = isBusy ? Math.min(2 * this.#restMs, REST_MS_MAX) : 0;
		this.#restMs ||= REST_MS_MIN;
		const retry = (/** @type {unknown} */ error) => {
			if (!(error instanceof Refusal)) return reportError(error);
			this.#isOutdated ||= error.isTemporary;
			this.#restMs = Math.max(this.#restMs, 1000 * error.retryAfter);
		};
		const refresh = async () => this.#panel.refresh();
		this.#loading = refresh()
			.catch(retry)
			.then(() => {
				// A large phext must not keep the server busy for more than half of the time.
				const now = performance.now();
				this.#restsUntil = this.#panel.isLocal ? 0 : now + Math.max(this.#restMs, now - began);
				this.#loading = undefined;
				this.schedule();
			});
	}
}

export class State {
	#client;
	#watch;
	#listener;
	/** @type {Set<Follower>} */
	#followers = new Set();
	/** The paths of phexts, by name. @type {Map<string, Names>} */
	#names = new Map();
	/** @type {Promise<PhextPage> | undefined} */
	#phexts;
	/** Replaced when the tenant is closed, so that a late response can tell. @type {object | undefined} */
	#opened;
	/** Panels load after this revision, so earlier changes only fill `recent`. Null if unknown. */
	#base = /** @type {number | null} */ (null);
	/** The revision of the page's last action, until the panels show it. */
	#acted = 0;
	/** Newest first, each scroll once. @type {Change[]} */
	recent = [];
	/** Why the server refuses the feed, which keeps trying; '' if it does not. */
	problem = '';

	/**
	 * @param {Client} client
	 * @param {{ connected(status: Watch['status']): void, lost(endedProblem: string): void }} listener
	 *   `lost` must drop all that the page has derived, because changes may be missing
	 */
	constructor(client, listener) {
		this.#client = client;
		this.#listener = listener;
		this.media = new Media(client);
		this.#watch = new Watch(client, {
			changed: change => this.#apply(change),
			connected: (status, problem) => this.#connected(status, problem),
			skipped: revision => {
				this.recent = [];
				this.#restart(revision);
			}
		});
		client.changed = (tenant, revision) => {
			if (tenant === client.tenant) this.#acted = Math.max(this.#acted, revision);
		};
	}

	/** Begins to follow the page's tenant, unless it does already. */
	open() {
		if (this.#opened) {
			this.#watch.wake();
			for (const follower of this.#followers) follower.schedule();
			return;
		}
		const [client, opened] = [this.#client, {}];
		this.#opened = opened;
		const begin = (/** @type {number | null} */ revision) => {
			if (opened !== this.#opened) return;
			// An administrator has no tenant of their own.
			if (client.role === 'admin' && !client.tenant) return this.close();
			this.#base = revision;
			this.#watch.start(revision ?? 0);
		};
		const newest = (/** @type {PhextPage} */ {results}) =>
			results.reduce((max, {revision}) => Math.max(max, revision ?? 0), 0);
		client.holdReads(
			this.phexts()
				.then(newest, () => null)
				.then(begin)
		);
	}

	/** Forgets the tenant, or what an earlier key could see of it. */
	close() {
		this.#opened = undefined;
		this.#client.holdReads(Promise.resolve());
		this.#watch.stop();
		[this.recent, this.problem, this.#base, this.#acted] = [[], '', null, 0];
		this.#forget();
		this.#listener.connected('off');
	}

	#forget() {
		this.#names.clear();
		this.#phexts = undefined;
		this.media.clear();
		for (const follower of this.#followers) follower.tell();
	}

	/** @param {number} base @param {string} [endedProblem] */
	#restart(base, endedProblem = '') {
		this.#base = base;
		this.#forget();
		this.#listener.lost(endedProblem);
	}

	/** @param {Watch['status']} status @param {string} problem */
	#connected(status, problem) {
		const before = this.problem;
		// While the server does not answer, the last refusal still holds.
		if (status !== 'waiting') this.problem = problem;
		this.#listener.connected(status);
		if (this.problem !== before || (status === 'live' && this.#base === null))
			this.#restart(this.#base ?? 0, before);
	}

	/** @param {Change} change */
	#apply(change) {
		const {p, coordinate, op, revision} = change;
		const others = this.recent.filter(other => other.p !== p || other.coordinate !== coordinate);
		this.recent = [change, ...others].slice(0, RECENT_MAX);
		if (revision <= (this.#base ?? 0)) return this.#listed?.tell();
		this.#phexts = undefined;
		this.#names.get(p)?.change(coordinate, op !== 'delete');
		this.media.changed(p, coordinate);
		for (const follower of this.#followers) follower.tell(change);
	}

	/** The panel that shows `recent`. @type {Follower | undefined} */
	#listed;

	/**
	 * Keeps a panel up to date.
	 * @param {Panel} panel
	 * @returns {() => void} ends that
	 */
	follow(panel) {
		const follower = new Follower(panel);
		this.#followers.add(follower);
		return () => this.#followers.delete(follower);
	}

	/** Keeps the panel of `recent` up to date. @param {HTMLElement} element @param {() => void} refresh */
	followRecent(element, refresh) {
		this.#listed = new Follower({element, concerns: () => true, refresh, isLocal: true});
		this.#followers.add(this.#listed);
	}

	/** Whether the panels may lack a change that the page has made. */
	get isBehind() {
		return this.#acted > 0 && Boolean(this.#opened);
	}

	/** Ends when the panels show the page's own changes, or when that takes too long. */
	async settle() {
		const acted = this.#acted;
		const shown = this.#watch
			.catchUp(acted)
			.then(() => Promise.all([...this.#followers].map(follower => follower.hurry())));
		await Promise.race([shown, new Promise(resolve => setTimeout(resolve, SETTLE_MS_MAX))]);
		if (acted === this.#acted) this.#acted = 0;
	}

	/** @param {string} p */
	names(p) {
		const names = this.#names.get(p) ?? new Names(this.#client, p);
		this.#names.set(p, names);
		return names;
	}

	/** The first page of the tenant's phexts. */
	phexts() {
		if (this.#phexts) return this.#phexts;
		/** @type {Promise<PhextPage>} */
		const page = this.#client.json('phexts', {params: {limit: PHEXTS_PAGE}});
		const drop = () => {
			if (this.#phexts === page) this.#phexts = undefined;
		};
		// Without the feed, nothing would end the list's life.
		page.then(() => this.#watch.status === 'live' || drop(), drop);
		this.#phexts = page;
		return page;
	}
}
