// Phext files: reads their scrolls as `ranch import` does, and saves a phext as one.
// `proto/src/phext.rs` describes the format.

import {show} from './address.js';
import {h, plural} from './dom.js';
import {decode} from './encodings.js';
import {Refusal} from './refusal.js';

/** In the order of the components that they increment, from library to scroll. */
const DELIMITERS = [0x01, 0x1f, 0x1e, 0x1d, 0x1c, 0x1a, 0x19, 0x18, 0x17];
/** A chain has several phexts: the first byte is between them, and the second after the last. */
const [BREAK, CLOSE] = ['\x02', '\x03'];

/** A file that is no phext text. The message continues a sentence about the file. */
export class Malformed extends Error {}

/** The scrolls of a phext text that are not empty. @param {string} text */
function scrollsOf(text) {
	/** @type {PhextScroll[]} */
	const scrolls = [];
	const at = Array(9).fill(1);
	for (let [start, end] = [0, 0]; end <= text.length; end += 1) {
		const code = text.charCodeAt(end);
		const dimension = code < 0x20 ? DELIMITERS.indexOf(code) : -1;
		if (dimension < 0 && end < text.length) continue;
		if (end > start) scrolls.push({c: show(at), text: text.slice(start, end)});
		if (dimension >= 0) at.fill(1, dimension + 1)[dimension] += 1;
		start = end + 1;
	}
	return scrolls;
}

/**
 * The phexts in a file that have scrolls. Those of a chain are named `name`, `name-2` and so on.
 * @param {string} name
 * @param {Uint8Array} content
 */
export function phextsOf(name, content) {
	const text = decode(content);
	if (text === null) throw new Malformed('is not in UTF-8');
	const texts = text.split(BREAK).flatMap(part => part.split(CLOSE));
	if (texts.length > 1) {
		if (!text.trimEnd().endsWith(CLOSE))
			throw new Malformed('is a chain of phexts without its end, so it may be truncated');
		texts.pop();
	}
	const phexts = texts
		.map((part, i) => ({name: i ? `${name}-${i + 1}` : name, scrolls: scrollsOf(part)}))
		.filter(({scrolls}) => scrolls.length);
	if (!phexts.length) throw new Malformed('has no text');
	return phexts;
}

/** @param {App} app @param {string} p @param {Job} job */
export async function download({client, say}, p, job) {
	const response = await client.within(job).request('get', {params: {p}});
	job.progress('Downloading …');
	const content = await response.blob().catch(() => {
		throw new Refusal(0, 'The download was interrupted, so nothing was saved.');
	});
	const omitted = Number(response.headers.get('x-ranch-omitted'));
	const others = omitted
		? ` A phext file cannot hold the ${plural(omitted, 'note')} with a path; use ranch export for that.`
		: '';
	if (!content.size) return say(`${p} has no scrolls at coordinates.${others}`);
	// The type is never the server's, as in media.js.
	const href = URL.createObjectURL(new Blob([content], {type: 'application/octet-stream'}));
	h('a', {href, download: `${p}.phext`}).click();
	setTimeout(() => URL.revokeObjectURL(href), 60_000);
	say(`Downloaded ${p}.phext.${others}`);
}
