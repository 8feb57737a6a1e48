// The notes that link to a scroll, as the router's Markdown parser finds them. Below them are the
// scrolls that only name its coordinate or its whole path.

import {coordinate, isCanvas, nameOf, titleOf} from './address.js';
import {h, replace, update} from './dom.js';
import {quote} from './properties.js';

/** Maximum scrolls that are listed because they name an address. */
const MENTIONS_MAX = 100;
/** A path that a text can name without a link, and that fits a search. */
const BARE_PATH = /^(?=.*\/)\S{1,200}$/;

/**
 * Fills an element, or brings it up to date.
 * @param {App} app
 * @param {NoteAddress} note
 * @param {HTMLElement} element
 * @param {AbortSignal} signal
 */
export async function showBacklinks(app, {p, address}, element, signal) {
	/** @type {(from: string, before: string, after: string) => HTMLElement} */
	const row = (from, before, after) =>
		h(
			'li',
			{},
			h('a', {href: app.href(p, from), title: from, dir: 'auto'}, titleOf(from)),
			!isCanvas(from) && h('p', {dir: 'auto'}, readable(before, after))
		);
	const more = () => h('li', {}, 'There may be more.');
	const mentioned = mentions(app.client, p, address, signal);
	/** @type {{ results: Backlink[], complete: boolean }} */
	const {results, complete} = await app.client.json('backlinks', {params: {p, c: address}, signal});
	signal.throwIfAborted();
	const rows = results.map(it => row(it.coordinate, it.before, it.after));
	const links =
		rows.length || !complete
			? h('ul', {class: 'backlinks'}, ...rows, !complete && more())
			: h('p', {class: 'hint'}, 'No note links here.');
	if (element.childElementCount !== 2) replace(element, h('div'), h('div'));
	const [first, second] = /** @type {[Element, Element]} */ ([...element.children]);
	update(first, links);
	const listed = new Set([address, ...results.map(it => it.coordinate)]);
	// A search without an index is slow, so the links do not wait for it.
	mentioned.then(({results: found, next}) => {
		if (signal.aborted) return;
		const others = found
			.filter(it => !listed.has(it.coordinate))
			.map(({coordinate: from, parts: [before = '', ...rest]}) => row(from, before, rest.join('')));
		const list = h('ul', {class: 'mentions'}, ...others, !!next && more());
		const title = h('p', {class: 'hint'}, 'Its address is mentioned in:');
		update(second, ...(others.length ? [title, list] : []));
	});
}

/**
 * The scrolls that have an address as a word. They are an extra, so a failed search finds none.
 * @param {Client} client
 * @param {string} p
 * @param {string} address
 * @param {AbortSignal} signal
 * @returns {Promise<{ results: Result[], next?: string }>}
 */
async function mentions(client, p, address, signal) {
	const re = coordinate(address)
		? `\\b${quote(address).replaceAll('/', '[/;]')}\\b`
		: BARE_PATH.test(address) && `(?:^|\\s)${quote(address)}(?:[),;"]|\\.?\\s|\\.?$)`;
	if (!re) return {results: []};
	const params = {p, re, order: 'coordinate', limit: MENTIONS_MAX};
	return client.json('search', {params, signal}).catch(() => ({results: []}));
}

/** What begins a quote, a callout, a heading, an item or a task. */
const BLOCK_MARKS = /^(?:\s*(?:>|\[![\w-]+\][+-]?|(?:#+|[-*+]|\d+[.)]|\[.\])\s))*\s*/;
/** The part of a link before its path. */
const OPENING = /!?\[\[$|!?\[(?:[^[\]]|\[[^[\]]*\])*\]\(<?$/;

/** Markdown as it reads. It may be cut in the middle of a link. @param {string} text */
const plain = text =>
	text
		.replace(/!?\[\[([^\]|]*)(?:\|([^\]]*))?(?:\]\]|$)/g, (_, target, label = '') =>
			// After the name of a picture, a number is its size.
			/^(\d+(x\d+)?)?$/.test(label) ? target.replace(/\\$/, '').replace(/(.)#/g, '$1 › ') : label
		)
		.replace(/!?\[([^[\]]*)\]\(<?([^)>]*)>?\)?/g, (_, label, path) => label || nameOf(path))
		.replace(/\[([^[\]]*)\]\([^)]*\)?/g, '$1')
		.replace(/\]\([^)]*\)?|\]\]|[*`|]|~~|==/g, '');

/** The line with a link, without its markup. @param {string} before @param {string} after */
export function readable(before, after) {
	// A mention may begin with the line break before it.
	const line = after.startsWith('\n') ? '' : before.slice(before.lastIndexOf('\n') + 1);
	const [opening = ''] = OPENING.exec(line) ?? [];
	const start = plain(line.slice(0, line.length - opening.length).replace(BLOCK_MARKS, ''));
	const [rest = ''] = after.replace(/^\n/, '').split('\n');
	return start.replace(/^.+ (?=.{22})/, '… ') + plain(opening + rest);
}
