// Results of a search, updated while the user types.

import { Refusal } from './client.js';
import { failed, h, plural, replace } from './dom.js';
import { format } from './route.js';
import { colored } from './start.js';

/** @typedef {import('./main.js').App} App */
/** @typedef {import('./route.js').Route} Route */
/** @typedef {{ p: string, coordinate: string, parts: string[] }} Result */

const PAGE = 30;

export class SearchView {
  #app;
  #loading = new AbortController();
  #found = 0;

  /** @param {App} app */
  constructor(app) {
    this.#app = app;
    this.options = h('div', { class: 'bar options' });
    this.results = h('ol', {
      class: 'results',
      keydown: (/** @type {KeyboardEvent} */ e) => this.#key(e),
    });
    this.more = h('div', { class: 'bar' });
    this.element = h(
      'main',
      { class: 'search' },
      h('h1', {}, 'Search'),
      this.options,
      this.results,
      this.more,
    );
  }

  /** @param {Route} route */
  async show({ params }) {
    const { q = '', p = '', order = '' } = params;
    const set = (/** @type {Record<string, string>} */ changed) =>
      this.#app.go({ params: { ...params, ...changed } }, 'replace');
    const toggle = (/** @type {string} */ name, /** @type {string} */ label) =>
      h(
        'label',
        {},
        h('input', {
          type: 'checkbox',
          name,
          checked: params[name] === 'true',
          change: (/** @type {Event} */ event) =>
            set({ [name]: /** @type {HTMLInputElement} */ (event.target).checked ? 'true' : '' }),
        }),
        ` ${label}`,
      );
    const select = h('select', {
      name: 'order',
      'aria-label': 'Order',
      change: (/** @type {any} */ event) => set({ order: event.target.value }),
    });
    for (const [value, name] of [
      ['', 'Best first'],
      ['newest', 'Newest first'],
      ['coordinate', 'By coordinate'],
    ]) {
      select.append(h('option', { value, selected: value === order }, name));
    }
    const everywhere = h(
      'button',
      { type: 'button', click: () => set({ p: '' }) },
      'Search all phexts',
    );
    const facts = h('span', { class: 'facts', role: 'status' });
    const focused = /** @type {HTMLInputElement | null} */ (document.activeElement)?.name;
    replace(
      this.options,
      facts,
      p && h('span', {}, 'in ', h('b', {}, p)),
      p && everywhere,
      toggle('re', 'Regular expression'),
      toggle('case', 'Match case'),
      select,
    );
    const again = focused && this.options.querySelector(`[name=${focused}]`);
    if (again instanceof HTMLElement) again.focus();
    this.#loading.abort();
    const loading = new AbortController();
    this.#loading = loading;
    this.#found = 0;
    if (!q.trim()) {
      replace(this.more);
      const hints = ['words', '"a phrase"', '-without', 'begin*'].map((hint) =>
        h('code', {}, hint),
      );
      return replace(
        this.results,
        h('li', { class: 'note' }, 'Search for ', ...hints.flatMap((x) => [x, ' '])),
      );
    }
    const query = params.re === 'true' ? { re: q } : { q };
    await this.#load(
      { ...query, case: params.case, p, order, limit: PAGE },
      facts,
      loading.signal,
      '',
    );
  }

  /**
   * @param {Record<string, any>} query
   * @param {HTMLElement} facts
   * @param {AbortSignal} signal
   * @param {string} after
   * @returns {Promise<void>}
   */
  async #load(query, facts, signal, after) {
    replace(facts, 'Searching …');
    try {
      const answer = await this.#app.client.json('search', { params: { ...query, after }, signal });
      const rows = answer.results.map((/** @type {Result} */ result) => this.#row(result));
      if (after) this.results.append(...rows);
      else replace(this.results, ...rows);
      this.#found += rows.length;
      const { next, complete } = answer;
      replace(
        facts,
        next ? `First ${plural(this.#found, 'result')}` : plural(this.#found, 'result'),
      );
      const load = () => this.#load(query, facts, signal, next);
      // A search that ran out of time goes on by itself until it has something to show.
      if (next && complete === false && !this.#found) return load();
      const name = complete === false ? 'Continue the search' : 'More results';
      replace(this.more, next && h('button', { type: 'button', click: load }, name));
      if (!this.#found) {
        const hint = 'Nothing found. Fewer words, or the beginning of a word with *, find more.';
        replace(this.results, h('li', { class: 'note' }, hint));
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
  #row({ p, coordinate: address, parts }) {
    const { tenant } = this.#app.client;
    const find = [...new Set(parts.filter((_, i) => i % 2))].slice(0, 8).join('\n');
    const text = parts.map((part, i) => (i % 2 ? h('mark', {}, part) : part));
    const href = format({ p, address, params: { tenant, find } });
    const place = h('span', { class: 'place' }, h('b', {}, p), ' ', colored(address));
    return h('li', {}, h('a', { href }, place, h('span', { class: 'snippet' }, ...text)));
  }

  focus() {
    this.results.querySelector('a')?.focus();
  }

  /** @param {KeyboardEvent} event */
  #key(event) {
    const direction = { ArrowDown: 1, j: 1, ArrowUp: -1, k: -1 }[event.key];
    if (!direction || event.ctrlKey || event.metaKey || event.altKey) return;
    const links = [...this.results.querySelectorAll('a')];
    const index =
      links.indexOf(/** @type {HTMLAnchorElement} */ (document.activeElement)) + direction;
    event.preventDefault();
    event.stopPropagation();
    if (index < 0) this.#app.focusSearch();
    else links[index]?.focus();
  }
}
