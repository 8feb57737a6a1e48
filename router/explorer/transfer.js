// Stores one file. A large one goes in parts: its contents name the upload, so the same file continues
// after a reload, and the server copies the parts that it has in the present version. The server stores
// the parts only if together they have the hash of the file.

import {encode} from './address.js';
import {damaged, Refusal, token} from './client.js';
import {cut, digest} from './parts.js';
import {reword} from './refusal.js';
import {Hasher} from './xxh3.js';

/** Bytes up to which a file takes one request. */
const SMALL_BYTES = 448 << 10;
/** Bytes of a request: at first, at most, and at most for a copy. */
const [FIRST_BYTES, SENT_BYTES_MAX, COPIED_BYTES_MAX] = [256 << 10, 4 << 20, 64 << 20];
/** Requests grow while they take less than this. */
const QUICK_MS = 1500;
/** Failures without progress, a second apart, after which an upload gives up. */
const FAILURES_MAX = 30;
/** Attempts of an upload that the server has dropped. */
const ATTEMPTS = 3;

/** @typedef {{ start: number, end: number }} ByteRange */
/** @typedef {ByteRange & { shift?: number }} Span The present version has it at `start + shift`. */
/** @typedef {{ p: string, tenant: string, address: string }} Target */

/**
 * Verifies a download that has no hash, such as an appended text or an earlier version.
 * @param {Client} client
 * @param {string} address
 * @param {{ p: string, at: string | null }} params
 * @param {Blob} blob
 */
export async function verifyParts(client, address, params, blob) {
	const stored = await client
		.json(`parts/${encode(address)}`, {params: {...params, digest: 'sha256'}})
		.catch(error => {
			if (!(error instanceof Refusal) || error.isTemporary) throw error;
		});
	if (stored && stored.size !== blob.size) throw damaged();
	let start = 0;
	for (const part of stored?.parts ?? []) {
		const bytes = await blob.slice(start, start + part.size).arrayBuffer();
		if ((await digest(new Uint8Array(bytes))) !== part.digest) throw damaged();
		start += part.size;
	}
}

/**
 * @param {Client} client
 * @param {Target} target
 * @param {File} file
 * @param {{ overwrite?: boolean, progress?: (bytes: number) => void, job?: Job }} options
 */
export async function store(client, target, file, {overwrite, progress, job}) {
	const {p, tenant} = target;
	const path = encode(target.address);
	const params = {p, tenant, mtime_ms: file.lastModified};
	/** @type {Record<string, string>} */
	const headers = overwrite ? {} : {'If-None-Match': '*'};
	if (file.size <= SMALL_BYTES)
		return client.act('PUT', `files/${path}`, {params, headers, body: file});
	const stored = await client
		.json(`parts/${path}`, {params: {p, tenant, digest: 'sha256'}})
		.catch(() => null);
	if (stored && !overwrite) throw new Refusal(412, `${target.address} already exists.`);
	const hasher = new Hasher();
	const describe = (/** @type {Uint8Array} */ part) => {
		job?.signal.throwIfAborted();
		hasher.update(part);
		return digest(part);
	};
	const spans = matched(await cut(file, {describe}), stored?.parts ?? []);
	const hash = hasher.digest();
	if (file.type) headers['Content-Type'] = file.type;
	for (let [attempt, upload] = [1, hash]; ; attempt += 1) {
		const own = {p, tenant, upload};
		try {
			await send(client, `uploads/${path}`, {...own, size: file.size}, file, spans, {
				base: {from: target.address, from_revision: stored?.revision},
				progress,
				job
			});
			return await client.act('PUT', `files/${path}`, {params: {...params, upload, hash}, headers});
		} catch (error) {
			const refusal = error instanceof Refusal ? error : undefined;
			// An open upload takes space until it is evicted or expires.
			if (!refusal?.isTemporary)
				await client.request(`uploads/${path}`, {method: 'DELETE', params: own}).catch(() => {});
			// The upload was evicted, another page has ended it, or the bytes were damaged.
			if (attempt === ATTEMPTS || !(refusal?.status === 409 || refusal?.status === 422))
				throw error;
			if (refusal.status === 409) upload = token();
		}
	}
}

/**
 * @param {(ByteRange & { digest: string })[]} parts
 * @param {{ size: number, digest: string }[]} stored
 * @returns {Span[]}
 */
function matched(parts, stored) {
	const [starts, digests] = [new Map(), new Map()];
	let offset = 0;
	for (const {size, digest} of stored) {
		starts.set(digest, offset);
		digests.set(offset, digest);
		offset += size;
	}
	let shift = 0;
	return parts.map(({start, end, digest}) => {
		if (!starts.has(digest)) return {start, end};
		// Of equal parts, the one that continues the last match saves a request.
		if (digests.get(start + shift) !== digest) shift = starts.get(digest) - start;
		return {start, end, shift};
	});
}

/** The first missing parts of one kind. @param {Span[]} missing @param {number} sentBytesMax */
function nextSpan([first, ...rest], sentBytesMax) {
	if (!first) return undefined;
	const span = {...first};
	const bytesMax = span.shift === undefined ? sentBytesMax : COPIED_BYTES_MAX;
	for (const {start, end, shift} of rest) {
		if (start !== span.end || shift !== span.shift || end - span.start > bytesMax) break;
		span.end = end;
	}
	return span;
}

/**
 * @param {Client} client
 * @param {string} path
 * @param {Record<string, string | number>} own the parameters of all requests
 * @param {Blob} file
 * @param {Span[]} planned
 * @param {{ base: object, progress?: (bytes: number) => void, job?: Job }} options
 */
async function send(client, path, own, file, planned, {base, progress, job}) {
	// After a failure, only the server knows what has arrived. A request without bytes asks.
	const question = {start: 0, end: 0};
	let [spans, size, limit, most, failures] = [planned, FIRST_BYTES, SENT_BYTES_MAX, 0, 0];
	/** @type {Span | undefined} */
	let span = question;
	while (span) {
		/** @type {Span} */
		const {start, end, shift} = span;
		const copy = shift !== undefined && {...base, from_offset: start + shift, length: end - start};
		const body = new Blob(copy ? [] : [await file.slice(start, end).arrayBuffer()]);
		const [params, began] = [{...own, offset: start, ...copy}, Date.now()];
		try {
			/** @type {{ received: ByteRange[] }} */
			const {received} = await client.json(path, {method: 'PUT', params, body});
			const arrived = received.reduce((sum, range) => sum + range.end - range.start, 0);
			if (arrived < most) throw new Refusal(409, 'The server has dropped the upload.');
			if (arrived > most) [most, failures] = [arrived, 0];
			progress?.(arrived);
			if (Date.now() - began < QUICK_MS) size = Math.min(limit, size + body.size);
			const has = (/** @type {Span} */ part) =>
				received.some(range => range.start <= part.start && part.end <= range.end);
			span = nextSpan(
				spans.filter(part => !has(part)),
				size
			);
		} catch (error) {
			if (!(error instanceof Refusal) || error.status === 409) throw error;
			failures += 1;
			span = question;
			if (body.size) size /= 2;
			// A proxy may accept only small bodies, and the history may have dropped the base.
			if (error.status === 413 && body.size > FIRST_BYTES) size = limit = body.size / 2;
			else if (copy && !error.isTemporary) spans = spans.map(({start, end}) => ({start, end}));
			else if (!error.isTemporary || failures === FAILURES_MAX || error.retryAfter > 5) throw error;
			else {
				job?.waits(error.message);
				await new Promise(resolve => setTimeout(resolve, 1000 * (error.retryAfter || 1)));
			}
		}
	}
}

/**
 * Why a write in a batch has failed, in words for a person. Its result has no code.
 * @param {{ status: number, error?: string }} result
 */
export function rewordResult({status, error = ''}) {
	const codes = {
		coordinate: /^malformed coordinate/,
		'quota-exceeded': /storage quota/,
		'undo-full': /keep for an undo/,
		'scroll-too-large': /bytes a scroll may have/,
		'out-of-scope': /scope of this key/,
		'read-only-key': /may only read/
	};
	const code = Object.entries(codes).find(([, pattern]) => pattern.test(error))?.[0];
	return code ? reword(code, error) : error || `The server answered ${status}.`;
}
