// The notes that link to a scroll, as the router's Markdown parser finds them. Below them are the
// scrolls that only name its coordinate or its whole path.

import {coordinate, isCanvas, titleOf} from './address.js';
import {Refusal} from './client.js';
import {failed, h} from './dom.js';
import {quote} from './properties.js';

/** Maximum scrolls that are listed because they name an address. */
const MENTIONS_MAX = 100;
/** A path that a text can name without a link, and that fits a search. */
const BARE_PATH = /^(?=.*\/)\S{1,200}$/;

/** @param {App} app @param {string} p @param {string} address @returns {Promise<HTMLElement>} */
export async function backlinks(app, p, address) {
	/** @type {(from: string, before: string, after: string) => HTMLElement} */
	const row = (from, before, after) =>
		h(
			'li',
			{},
			h('a', {href: app.href(p, from), title: from, dir: 'auto'}, titleOf(from)),
			!isCanvas(from) && h('p', {dir: 'auto'}, readable(before, after))
		);
	const more = () => h('li', {}, 'There may be more.');
	const element = h('div');
	try {
		/** @type {{ results: Backlink[], complete: boolean }} */
		const {results, complete} = await app.client.json('backlinks', {params: {p, c: address}});
		const rows = results.map(it => row(it.coordinate, it.before, it.after));
		element.append(
			rows.length || !complete
				? h('ul', {class: 'backlinks'}, ...rows, !complete && more())
				: h('p', {class: 'hint'}, 'No note links here.')
		);
		const listed = new Set([address, ...results.map(it => it.coordinate)]);
		// A search without an index is slow, so the links do not wait for it.
		mentions(app.client, p, address).then(({results: found, next}) => {
			const others = found
				.filter(it => !listed.has(it.coordinate))
				.map(({coordinate: from, parts: [before = '', ...rest]}) =>
					row(from, before, rest.join(''))
				);
			if (!others.length) return;
			const list = h('ul', {class: 'mentions'}, ...others, !!next && more());
			element.append(h('p', {class: 'hint'}, 'Its address is mentioned in:'), list);
		});
	} catch (error) {
		if (!(error instanceof Refusal)) return element;
		const retry = async () => element.replaceWith(await backlinks(app, p, address));
		element.append(failed(error, retry));
	}
	return element;
}

/**
 * The scrolls that have an address as a word. They are an extra, so a failed search finds none.
 * @param {Client} client
 * @param {string} p
 * @param {string} address
 * @returns {Promise<{ results: Result[], next?: string }>}
 */
async function mentions(client, p, address) {
	const re = coordinate(address)
		? `\\b${quote(address).replaceAll('/', '[/;]')}\\b`
		: BARE_PATH.test(address) && `(?:^|\\s)${quote(address)}(?:[),;"]|\\.?\\s|\\.?$)`;
	if (!re) return {results: []};
	const params = {p, re, order: 'coordinate', limit: MENTIONS_MAX};
	return client.json('search', {params}).catch(() => ({results: []}));
}

/** The line with a link, without most of the markup. @param {string} before @param {string} after */
function readable(before, after) {
	const start = before.slice(before.lastIndexOf('\n') + 1).replace(/^.+ (?=.{24})/, '… ');
	// A mention may begin with the line break before it.
	const line = after.startsWith('\n') ? after.slice(1) : start + after;
	return line.replace(/!?\[\[(?:[^\]|]*\|)?|\]\]|\]\([^)]*\)?|[[*`>|]|\n.*/gs, '');
}
