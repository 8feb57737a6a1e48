// Reads and writes one scroll. Each function takes its whole address, tenant included, so that what
// the page shows in the meantime cannot redirect it.

import {coordinate, encode} from './address.js';
import {Refusal, sizeOf} from './client.js';

/** Bytes up to which a text is loaded and can be edited, and those that are shown of a longer one. */
export const [WHOLE_BYTES_MAX, CUT_BYTES] = [8 << 20, 1 << 20];
/** The status with which `read` refuses a file. */
const IS_FILE = 409;

/** @type {(a: NoteAddress, b: NoteAddress) => boolean} */
export const isSameNote = (a, b) => a.tenant === b.tenant && a.p === b.p && a.address === b.address;

/**
 * Reads the beginning of an answer and leaves the rest.
 * @param {Response} response
 * @returns {Promise<Scroll>}
 */
async function beginning(response) {
	const parts = [];
	let size = 0;
	const reader = response.body?.getReader();
	const length = sizeOf(response);
	const limit = length > WHOLE_BYTES_MAX ? CUT_BYTES : WHOLE_BYTES_MAX;
	let isCut = false;
	while (reader && !isCut) {
		const {done, value} = await reader.read().catch(error => {
			throw error instanceof TypeError ? new Refusal(0, 'The response was interrupted.') : error;
		});
		if (done) break;
		parts.push(value.subarray(0, limit - size));
		size += value.length;
		isCut = size > limit;
	}
	if (isCut) reader?.cancel().catch(() => {});
	// A byte order mark is a part of the text, and a character at the cut may be incomplete.
	const decoder = new TextDecoder('utf-8', {ignoreBOM: true});
	const text = parts.map(part => decoder.decode(part, {stream: true})).join('');
	const {headers} = response;
	const revision = headers.get('x-ranch-revision') ?? headers.get('etag') ?? '';
	return {
		text: text + (isCut ? '' : decoder.decode()),
		isCut,
		size: length || size,
		revision: Number(revision.replace(/\D/g, '')),
		modified: headers.get('last-modified'),
		ttl: headers.get('x-ranch-ttl')
	};
}

/**
 * A scroll that does not exist has the revision 0.
 * @param {Client} client
 * @param {NoteAddress} note
 * @param {{ at?: string, signal?: AbortSignal }} [options]
 * @returns {Promise<Scroll>}
 */
export async function readScroll(client, {tenant, p, address}, {at, signal} = {}) {
	const [path, options] = [encode(address), {params: {tenant, p, at}, signal}];
	try {
		return await client.request(`read/${path}`, options).then(beginning, async error => {
			if (error.status !== IS_FILE) throw error;
			const head = await client.request(`files/${path}`, {...options, method: 'HEAD'});
			const scroll = await beginning(head);
			// An empty file is a note that has no text yet.
			return {...scroll, type: (scroll.size && head.headers.get('content-type')) || ''};
		});
	} catch (error) {
		if (!(error instanceof Refusal) || error.status !== 404) throw error;
		return {text: '', isCut: false, size: 0, revision: 0, modified: null, ttl: null};
	}
}

/** The precondition that a scroll still has a revision. @param {number} revision 0 for none */
export const unchangedSince = revision =>
	Object.fromEntries([revision ? ['If-Match', `"${revision}"`] : ['If-None-Match', '*']]);

/** Turns the refusal of a precondition into 0. @param {unknown} error */
function outdated(error) {
	if (error instanceof Refusal && error.status === 412) return {revision: 0};
	throw error;
}

/**
 * Replaces the version that the user has seen. It never deletes the scroll.
 * @param {Client} client
 * @param {NoteAddress} note
 * @param {{ revision: number, ttl: string | null }} seen
 * @param {string} body
 * @returns {Promise<number>} the new revision, or 0 if the scroll has changed
 */
export async function writeScroll(client, {tenant, p, address}, {revision, ttl}, body) {
	if (!body && coordinate(address))
		throw new Refusal(400, 'A scroll at a coordinate cannot be empty. Type a text, or delete it.');
	// Writing an empty text deletes a scroll, so an empty note is a file, as in a sync.
	const type = body ? '' : /\.md$/i.test(address) ? 'text/markdown' : 'text/plain';
	const params = {tenant, p, keep_ttl: ttl && true, media_type: type};
	const path = `${body ? 'write' : 'files'}/${encode(address)}`;
	const options = {params, headers: unchangedSince(revision), body};
	return (await client.act('PUT', path, options).catch(outdated)).revision;
}

/**
 * Merges an edit of an earlier revision with what others have written since.
 * @param {Client} client
 * @param {NoteAddress} note
 * @param {number} base
 * @param {string} body
 * @returns {Promise<number>} the new revision, or 0 if the changes conflict
 */
export async function mergeScroll(client, {tenant, p, address}, base, body) {
	if (!body) return 0;
	const options = {params: {tenant, p, merge_base: base, keep_ttl: true}, body};
	return (await client.act('PUT', `write/${encode(address)}`, options).catch(outdated)).revision;
}
