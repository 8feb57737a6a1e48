// The notes that link to a scroll. A search finds links with its name, and the page keeps those
// that lead to this scroll and not to another of the same name.

import {coordinate, folderOf, isCanvas, titleOf} from './address.js';
import {Refusal} from './client.js';
import {failed, h} from './dom.js';
import {splitTarget} from './names.js';
import {quote} from './properties.js';

/** Notes whose links are examined. */
const RESULTS_MAX = 500;
/** A node without an index searches for two seconds at a time, so a page may have no results. */
const PAGES_MAX = 100;
/** Bytes of the expression for a name or a folder. A whole expression may have 1,024. */
const PART_BYTES_MAX = 400;
/** Characters at each end of a longer name that are searched for. */
const END_LENGTH = 8;
/** Characters at which a search cuts off a match. */
const MATCH_LENGTH_MAX = 200;

/** A regular expression for a text as it is, or as in a URL. @param {string} text */
function spellings(text) {
	const words = text.split(' ').map(word => {
		const encoded = encodeURIComponent(word);
		return encoded === word ? quote(word) : `(?:${quote(word)}|${quote(encoded)})`;
	});
	return words.join('(?: |%20)');
}

/**
 * The expression for a text, or only for its ends if it would be too long.
 * @param {string} text @param {(text: string) => string} express
 */
function shortened(text, express) {
	const [whole, letters] = [express(text), [...text]];
	if (new TextEncoder().encode(whole).length <= PART_BYTES_MAX) return whole;
	const ends = [letters.slice(0, END_LENGTH), letters.slice(-END_LENGTH)];
	return ends.map(end => express(end.join(''))).join('[^\\]|#\\n]*');
}

/**
 * A regular expression for the beginning of links to an address, up to the end of their path.
 * @param {string} address
 */
export function linkPattern(address) {
	if (coordinate(address)) return `\\b${quote(address).replaceAll('/', '[/;]')}\\b`;
	const opening = '(?:\\[\\[|\\]\\(<?|\\]: <?)(?:[^\\]\\[)\\n]*/)?';
	const folder = shortened(folderOf(address), quote);
	const name = shortened(titleOf(address), spellings);
	const inCanvas = '"file": ?"(?:[^"\\n]*/)?';
	const start = `(?:${[opening, inCanvas, folder].filter(Boolean).join('|')})`;
	return `${start}${name}(?:\\.md)?(?:[\\]|#\\\\)>,;"]|\\.?\\s|\\.?$)`;
}

/** @param {App} app @param {string} p @param {string} address @returns {Promise<HTMLElement>} */
export async function backlinks(app, p, address) {
	const names = app.names(p);
	const leadsHere = (/** @type {string} */ match, /** @type {string} */ from) => {
		// Such a match is rarely another note's link, and its path is incomplete.
		if ([...match].length >= MATCH_LENGTH_MAX) return true;
		const [, file] = /^"file": ?"(.*)"$/.exec(match) ?? [];
		if (file) return isCanvas(from) && names.fromRoot(file, from) === address;
		const [, opening, target = ''] =
			/^(\[\[|\]\(<?|\]: <?)?(.*?)([\]|#\\)>,;"]|\.?\s|\.)?$/s.exec(match) ?? [];
		if (!opening) return Boolean(coordinate(address)) || target === address;
		// A wiki link may go on after a space: [[Hay store]] is no link to Hay.
		if (opening === '[[' && !/[\]|#\\]$/.test(match)) return false;
		return names.resolve(splitTarget(target, opening === '[[').path, from).address === address;
	};
	const list = h('ul', {class: 'backlinks'});
	try {
		if (!coordinate(address)) await names.load();
		const params = {p, re: linkPattern(address), order: 'coordinate', limit: 100, after: ''};
		let count = 0;
		for (
			let page = 0;
			page < PAGES_MAX && count < RESULTS_MAX && params.after !== null;
			page += 1
		) {
			/** @type {{ results: Result[], next: string }} */
			const {results, next} = await app.client.json('search', {params});
			params.after = next;
			count += results.length;
			for (const {coordinate: from, parts} of results) {
				const matches = parts.filter((_, i) => i % 2);
				if (from === address || !matches.some(m => leadsHere(m, from))) continue;
				const link = h('a', {href: app.href(p, from), title: from, dir: 'auto'}, titleOf(from));
				list.append(h('li', {}, link, !isCanvas(from) && h('p', {dir: 'auto'}, readable(parts))));
			}
		}
		if (params.after) list.append(h('li', {}, 'There may be more.'));
	} catch (error) {
		if (!(error instanceof Refusal)) return list;
		const element = failed(error, async () =>
			element.replaceWith(await backlinks(app, p, address))
		);
		return element;
	}
	return list.firstChild ? list : h('p', {class: 'hint'}, 'No note links here.');
}

/** The line with the first link, without most of the markup. @param {string[]} parts */
function readable([before = '', ...rest]) {
	const line = `${before
		.split('\n')
		.at(-1)
		?.replace(/^.+ (?=.{24})/, '… ')}${rest.join('')}`;
	return line.replace(/!?\[\[(?:[^\]|]*\|)?|\]\]|\]\([^)]*\)|[[*`>|]|\n.*/gs, '');
}
