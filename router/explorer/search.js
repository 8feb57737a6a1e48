// What the search field finds while the user types: notes by their names, then by their texts.

import {coordinate, folderOf, show, titleOf} from './address.js';
import {Refusal} from './client.js';
import {button, failed, h, icon, plural, replace, update} from './dom.js';
import {asNote, byAddress, faultOf} from './names.js';
import {tagPattern} from './properties.js';
import {colored} from './start.js';

const PAGE = 30;
const NAMES_MAX = 6;
/** Pause in typing after which the server is asked for aliases, in milliseconds. */
const ALIASES_MS = 200;
/** Phexts whose names are loaded for a search in all of them. The server finds the others. */
const PHEXTS_MAX = 12;

/** @param {{used: boolean, pending: number, rejected?: number, error?: string}} meaning */
function describeMeaning({used, pending, rejected, error}) {
	if (error && !used) return `, by words only: ${error}`;
	if (rejected && !pending) return `; the model has rejected parts of ${plural(rejected, 'note')}`;
	return pending ? `; ${plural(pending, 'note')} can be found only by words so far` : '';
}

export class SearchView {
	#app;
	#loading = new AbortController();
	#found = 0;
	/** Repeats the search on the screen, unless the user has asked for further pages. */
	#repeat = /** @type {(() => unknown) | null} */ (null);
	#repeating = new AbortController();
	/** The phext that is searched; '' for all. */
	#p = '';

	/** @param {App} app */
	constructor(app) {
		this.#app = app;
		this.options = h('div', {class: 'bar options'});
		// Appears with the first answer that has used vectors.
		this.similar = h('label', {class: 'similar', hidden: true});
		this.named = h('ol', {class: 'names', 'aria-label': 'Notes by name'});
		this.results = h('ol', {class: 'results'});
		this.more = h('div', {class: 'bar'});
		this.element = h(
			'main',
			{class: 'search', keydown: e => this.#key(e)},
			h('h1', {class: 'unseen'}, 'Search'),
			this.named,
			this.options,
			this.results,
			this.more
		);
		app.state.follow({
			element: this.element,
			concerns: ({p}) => !this.#p || p === this.#p,
			refresh: () => this.#repeat?.()
		});
	}

	/** @param {Route} route */
	async show({params}) {
		const {q = '', p = '', order = '', least = ''} = params;
		const set = (/** @type {Record<string, string>} */ changed) =>
			this.#app.go({params: {...params, ...changed}}, 'replace');
		const toggle = (/** @type {string} */ name, /** @type {string} */ label) => {
			const box = h('input', {type: 'checkbox', name, checked: params[name] === 'true'});
			box.onchange = () => set({[name]: box.checked ? 'true' : ''});
			return h('label', {}, box, ` ${label}`);
		};
		const orders = {'': 'Best first', newest: 'Newest first', coordinate: 'By address'};
		const select = h(
			'select',
			{name: 'order', 'aria-label': 'Order'},
			...Object.entries(orders).map(([value, name]) =>
				h('option', {value, selected: value === order}, name)
			)
		);
		select.onchange = () => set({order: select.value});
		const range = {min: 0, max: 1, step: 0.01};
		const minimum = h('input', {type: 'number', name: 'least', value: least, ...range});
		minimum.onchange = () => set({least: minimum.value});
		replace(this.similar, 'Similarity at least ', minimum);
		const everywhere = button('Search all phexts', () => set({p: ''}));
		const facts = h('span', {class: 'facts', role: 'status'});
		const focused = /** @type {HTMLInputElement | null} */ (document.activeElement)?.name;
		replace(
			this.options,
			facts,
			p && h('span', {}, 'in ', h('b', {}, p)),
			p && everywhere,
			this.similar,
			toggle('re', 'Regular expression'),
			toggle('case', 'Match case'),
			select
		);
		const again = focused && this.options.querySelector(`[name=${focused}]`);
		if (again instanceof HTMLElement) again.focus();
		this.#loading.abort();
		const loading = new AbortController();
		this.#loading = loading;
		[this.#p, this.#repeat] = [p, null];
		const [, tag] = /^\s*tag:#?(\S+)\s*$/.exec(q) ?? [];
		const name = params.re || tag ? '' : q.trim();
		this.naming = this.#showNames(name, p, loading.signal);
		if (!q.trim()) {
			replace(this.more);
			const hints = ['a name', 'words', '"a phrase"', '-without', 'tag:name'].map(hint =>
				h('code', {}, hint)
			);
			return replace(
				this.results,
				h('li', {class: 'note'}, 'Search for ', ...hints.flatMap(x => [x, ' ']))
			);
		}
		// The last word is complete once a space follows it.
		const words = {q, match: params.case ? 'all' : 'auto', prefix: /[\p{L}\p{N}]$/u.test(q)};
		const query = params.re === 'true' ? {re: q} : tag ? {re: tagPattern(tag)} : words;
		// A search by similarity takes plain text, and so would look for the excluded words.
		const isRanked = query === words && !params.case && !order && !/(^|\s)-[^\s-]/.test(q);
		const similar = isRanked && least ? {match: 'any', min_similarity: least} : {};
		if (!isRanked || least) this.similar.hidden = !isRanked;
		const whole = {...query, ...similar, case: params.case, p, order, limit: PAGE};
		replace(facts, 'Searching …');
		const first = this.#load(whole, facts, loading.signal, '');
		this.#repeat = async () => {
			await first;
			if (loading !== this.#loading || !this.#repeat) return;
			const {signal} = this.#repeating;
			const both = AbortSignal.any([signal, loading.signal]);
			await Promise.all([this.#showNames(name, p, both), this.#load(whole, facts, both, '')]);
		};
		await first;
	}

	/** Ends when the names are on the screen. */
	naming = Promise.resolve();

	/** @param {string} q @param {string} p @param {AbortSignal} signal */
	async #showNames(q, p, signal) {
		const app = this.#app;
		const firstNames = (/** @type {PhextPage} */ {results}) =>
			results.slice(0, PHEXTS_MAX).map(phext => phext.p);
		const phexts = !q ? [] : p ? [p] : await app.state.phexts().then(firstNames, () => []);
		const all = phexts.map(app.names);
		await Promise.allSettled(all.map(names => names.load()));
		if (signal.aborted) return;
		const at = coordinate(q);
		const found = at
			? phexts.map(p => ({p, address: show(at), rank: 0}))
			: all.flatMap(names => names.find(q));
		const best = found.sort((a, b) => a.rank - b.rank || byAddress(a, b)).slice(0, NAMES_MAX);
		const rows = best.map(({p, address}) => {
			const place = h('bdi', {class: 'place'}, `${p} / ${at ? '' : folderOf(address)}`);
			return h(
				'a',
				{href: app.href(p, address)},
				icon('file'),
				h('bdi', {}, titleOf(address)),
				place
			);
		});
		const address = asNote(q);
		if (
			p &&
			q &&
			!at &&
			!faultOf(q) &&
			!/["*?]/.test(q) &&
			!best.some(one => titleOf(one.address) === titleOf(address))
		) {
			rows.push(
				h('a', {href: app.href(p, address), class: 'create'}, icon('plus'), `New note “${q}”`)
			);
		}
		update(this.named, ...rows.map(row => h('li', {}, row)));
		if (p && !at && !best.length && q.length > 1) await this.#showAliases(q, p, signal);
	}

	/** @param {string} q @param {string} p @param {AbortSignal} signal */
	async #showAliases(q, p, signal) {
		await new Promise(resolve => setTimeout(resolve, ALIASES_MS));
		if (signal.aborted) return;
		const names = this.#app.names(p);
		const found = await names.findAliases([q]).catch(() => []);
		const rows = found.slice(0, NAMES_MAX).map(({address, alias}) => {
			const place = h('bdi', {class: 'place'}, `alias of ${address}`);
			const href = this.#app.href(p, address);
			return h('li', {}, h('a', {href}, icon('file'), h('bdi', {}, alias), place));
		});
		if (!signal.aborted) this.named.prepend(...rows);
	}

	/** Opens the note whose name matches best. Returns whether there is one. */
	async openBest() {
		await this.naming;
		const best = /** @type {HTMLElement | null} */ (this.named.querySelector('a:not(.create)'));
		best?.click();
		return Boolean(best);
	}

	/**
	 * @param {Record<string, any>} query
	 * @param {HTMLElement} facts
	 * @param {AbortSignal} signal
	 * @param {string} after
	 * @returns {Promise<void>}
	 */
	async #load(query, facts, signal, after) {
		if (after) replace(facts, 'Searching …');
		try {
			const answer = await this.#app.client.json('search', {params: {...query, after}, signal});
			const rows = answer.results.map((/** @type {Result} */ result) => this.#row(result));
			if (after) this.results.append(...rows);
			else update(this.results, ...rows);
			this.#found = (after ? this.#found : 0) + rows.length;
			const {next, complete, meaning} = answer;
			if (meaning?.used) this.similar.hidden = false;
			replace(
				facts,
				next ? `First ${plural(this.#found, 'result')}` : plural(this.#found, 'result'),
				meaning && describeMeaning(meaning)
			);
			const load = () => this.#load(query, facts, signal, next);
			// A search that ran out of time goes on by itself until it has something to show.
			if (next && complete === false && !this.#found) return load();
			const name = complete === false ? 'Continue the search' : 'More results';
			const turnPage = () => {
				this.#repeating.abort();
				[this.#repeat, this.#repeating] = [null, new AbortController()];
				this.#load(query, facts, this.#loading.signal, next);
			};
			replace(this.more, next && button(name, turnPage));
			if (!this.#found) {
				const hint = query.min_similarity
					? 'No text is that similar. Try other words, or a lower similarity.'
					: 'No text matches. Try other words, or a search without quotes and exclusions.';
				replace(this.results, h('li', {class: 'note'}, hint));
			}
		} catch (error) {
			if (signal.aborted) return;
			if (!(error instanceof Refusal)) throw error;
			replace(facts);
			replace(this.more);
			const retry = () => this.#load(query, facts, signal, after);
			replace(this.results, h('li', {}, failed(error, retry)));
		}
	}

	/** @param {Result} result */
	#row({p, coordinate: address, parts, match, passage, similarity}) {
		const find = [...new Set(parts.filter((_, i) => i % 2))].slice(0, 8).join('\n');
		const text = parts.map((part, i) => (i % 2 ? h('mark', {}, part) : part));
		const href = this.#app.href(p, address, {find, heading: find ? '' : (passage?.heading ?? '')});
		const place = h(
			'span',
			{class: 'place'},
			h('b', {}, p),
			' ',
			colored(address),
			passage?.heading && h('bdi', {}, ` › ${passage.heading}`),
			match === 'any' && h('span', {class: 'tag'}, 'similar'),
			match === 'meaning' && h('span', {class: 'tag'}, 'by meaning'),
			similarity !== undefined && h('span', {class: 'tag'}, `similarity ${similarity.toFixed(2)}`)
		);
		return h('li', {}, h('a', {href}, place, h('span', {class: 'snippet', dir: 'auto'}, ...text)));
	}

	/** @param {boolean} [withNames] */
	focus(withNames) {
		(
			(withNames && this.named.querySelector('a')) ||
			this.results.querySelector('a') ||
			this.named.querySelector('a')
		)?.focus();
	}

	/** @param {KeyboardEvent} event */
	#key(event) {
		const direction = {ArrowDown: 1, j: 1, ArrowUp: -1, k: -1}[event.key];
		if (
			!direction ||
			!(event.target instanceof HTMLAnchorElement) ||
			event.ctrlKey ||
			event.metaKey ||
			event.altKey
		)
			return;
		const links = [...this.element.querySelectorAll('a')];
		const index =
			links.indexOf(/** @type {HTMLAnchorElement} */ (document.activeElement)) + direction;
		event.preventDefault();
		event.stopPropagation();
		if (index < 0) this.#app.focusSearch();
		else links[index]?.focus();
	}
}
