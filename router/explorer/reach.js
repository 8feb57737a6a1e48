// The scope of a new key: its rows in the form, and the notes that each of them reaches. A scope
// that matches nothing is valid, because notes may come later, but it is often a typing error.

import {encode} from './address.js';
import {field} from './dialogs.js';
import {button, count, h, plural, replace} from './dom.js';
import {Refusal} from './refusal.js';

const TYPING_MS = 300;
/** Maximum time for counting the notes of a rule, in milliseconds. */
const COUNT_MS_MAX = 5000;
/** Limits of a count: the phexts that it looks at, and the notes that it finds. */
const [PHEXTS_MAX, NOTES_MAX] = [20, 100];
const SUGGESTIONS_MAX = 200;

/** @typedef {(path: string, params: RequestOptions['params']) => Promise<any>} Get */

/** @param {ScopeRule[] | null} [scope] */
export const describeScope = scope =>
	scope
		?.map(({p, in: pattern = '*', role}) => {
			const limit = role === 'ro' ? ' (read only)' : '';
			return `${p ?? 'all phexts'}: ${pattern === '*' ? 'everything' : pattern}${limit}`;
		})
		.join('; ') || 'whole tenant';

/**
 * What a rule reaches now, and whether that deserves a warning.
 * @param {Get} get
 * @param {ScopeRule} rule
 * @returns {Promise<[text: string, isDoubtful: boolean]>}
 */
async function reachOf(get, {p, in: pattern = '*'}) {
	/** @type {{ results: { p: string }[], next?: string }} */
	const phexts = p ? {results: [{p}]} : await get('phexts', {limit: PHEXTS_MAX});
	/** @type {string[]} */
	const found = [];
	for (const {p: name} of phexts.results) {
		const {results} = await get(`list/${encode(pattern)}`, {p: name, limit: NOTES_MAX + 1});
		for (const {coordinate} of results) found.push(p ? coordinate : `${name}: ${coordinate}`);
		if (found.length > NOTES_MAX) break;
	}
	const where = phexts.next ? ` in the first ${PHEXTS_MAX} phexts` : '';
	if (found.length) {
		const notes =
			found.length > NOTES_MAX
				? `more than ${count(NOTES_MAX)} notes`
				: plural(found.length, 'note');
		return [`Reaches ${notes}${where}, such as ${found[0]}.`, false];
	}
	const hasPhext = !p || (await get('list/*', {p, limit: 1})).results.length > 0;
	const what = hasPhext ? `Nothing${where} matches “${pattern}”` : `There is no phext “${p}”`;
	return [`${what}, so this reaches no note yet. Is the spelling right?`, true];
}

export class ScopeFields {
	#client;
	#tenant;
	/** Each row's element, with a function that returns its rule. @type {Map<Node, () => ScopeRule>} */
	#rows = new Map();
	#add = button('Limit to a phext or folder', () => this.#addRow());
	#whole;

	/**
	 * @param {Client} client
	 * @param {string} tenant '' for that of the key in use
	 */
	constructor(client, tenant) {
		this.#client = client;
		this.#tenant = tenant;
		const all = tenant ? `all notes of ${tenant}` : 'all that your key reaches';
		this.#whole = h('p', {class: 'hint'}, `Without a limit, the key reaches ${all}.`);
		this.elements = [this.#whole, this.#add];
	}

	/** The scope for the request; undefined for the whole tenant. */
	get value() {
		const rules = [...this.#rows.values()].map(rule => rule());
		// An empty row must not widen the key to the whole tenant unnoticed.
		if (rules.some(rule => !rule.p && !rule.in))
			throw new Refusal(400, 'Name a phext or a folder in each limit, or remove the limit.');
		return rules.length ? rules : undefined;
	}

	/** @returns {Get} */
	#getter() {
		const signal = AbortSignal.timeout(COUNT_MS_MAX);
		return (path, params) =>
			this.#client.json(path, {params: {...params, tenant: this.#tenant}, signal});
	}

	/**
	 * A line that says what a rule reaches, as soon as that is known. A failure does not prevent the
	 * key: an owner must be able to manage keys without any calls left.
	 * @param {ScopeRule} rule
	 */
	line(rule) {
		const line = h('small', {}, 'Looking for notes …');
		const unknown = (/** @type {unknown} */ error) => {
			const reason = error instanceof Refusal ? error.message : 'The server does not answer.';
			return /** @type {const} */ ([`It is not known what this reaches. ${reason}`, true]);
		};
		reachOf(this.#getter(), rule)
			.catch(unknown)
			.then(([text, isDoubtful]) => {
				line.classList.toggle('bad', isDoubtful);
				replace(line, text);
			});
		return line;
	}

	/**
	 * @param {HTMLElement} box a field
	 * @param {string} path
	 * @param {RequestOptions['params']} params
	 * @param {(result: any) => string | string[]} choice
	 */
	async #suggest(box, path, params, choice) {
		const page = await this.#getter()(path, {...params, limit: SUGGESTIONS_MAX}).catch(() => null);
		/** @type {string[]} */
		const choices = page?.results.flatMap(choice) ?? [];
		box.querySelector('datalist')?.replaceChildren(...choices.map(value => h('option', {value})));
	}

	#addRow() {
		const boxes = /** @type {const} */ ([
			field({name: 'p', label: 'Phext', suggestions: {}}),
			field({name: 'in', label: 'Folder or prefix', suggestions: {}}),
			field({name: 'access', label: 'Access', options: {'': 'As the key', ro: 'Read only'}})
		]);
		const rule = () => {
			const [p, pattern, role] = boxes.map(box => {
				const control = /** @type {HTMLInputElement} */ (box.querySelector('input, select'));
				return control.value.trim() || undefined;
			});
			return {p, in: pattern, role};
		};
		const reach = h('p', {'aria-live': 'polite'});
		let [timer, suggested] = [0, ''];
		const check = () => {
			const {p, in: pattern} = rule();
			replace(reach, Boolean(p || pattern) && this.line(rule()));
			if (!p || p === suggested) return;
			suggested = p;
			this.#suggest(boxes[1], 'list/*', {p, group: 3}, ({group, folder}) => (folder ? group : []));
		};
		const input = () => {
			replace(reach);
			clearTimeout(timer);
			timer = window.setTimeout(check, TYPING_MS);
		};
		const remove = () => {
			this.#rows.delete(row);
			row.remove();
			this.#whole.hidden = this.#rows.size > 0;
			this.#add.focus();
		};
		const removal = button('Remove', remove, {'aria-label': 'Remove this limit'});
		const row = h('div', {class: 'scope', input}, ...boxes, removal, reach);
		this.#rows.set(row, rule);
		this.#whole.hidden = true;
		this.#add.before(row);
		row.querySelector('input')?.focus();
		this.#suggest(boxes[0], 'phexts', {}, ({p}) => p);
	}
}
