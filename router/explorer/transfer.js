// Stores one file. A large one goes in parts: its contents name the upload, so the same file continues
// after a reload, and the server copies the parts that it has in the present version.

import {encode} from './address.js';
import {Refusal} from './client.js';
import {cut, digest} from './parts.js';

/** Bytes up to which a file takes one request. */
const SMALL_BYTES = 448 << 10;
/** Bytes of a request: at first, at most, and at most for a copy. */
const [FIRST_BYTES, SENT_BYTES_MAX, COPIED_BYTES_MAX] = [256 << 10, 4 << 20, 64 << 20];
/** Requests grow while they take less than this. */
const QUICK_MS = 1500;
/** Failures without progress, a second apart, after which an upload gives up. */
const FAILURES_MAX = 30;

/** @typedef {{ start: number, end: number }} ByteRange */
/** @typedef {ByteRange & { shift?: number }} Span The present version has it at `start + shift`. */
/** @typedef {{ p: string, tenant: string, address: string }} Target */

/** The largest file that may be uploaded in parts; 0 for an older server. @param {Client} client */
export async function fileBytesMax(client) {
	const identity = await client.json('identity').catch(error => {
		if (!(error instanceof Refusal) || error.isTemporary) throw error;
	});
	return Number(identity?.file_max_bytes ?? 0);
}

/**
 * @param {Client} client
 * @param {Target} target
 * @param {File} file
 * @param {{ hasParts: boolean, overwrite?: boolean, progress?: (bytes: number) => void }} options
 */
export async function store(client, target, file, {hasParts, overwrite, progress}) {
	const {p, tenant} = target;
	const path = encode(target.address);
	const params = {p, tenant, mtime_ms: hasParts ? file.lastModified : undefined};
	/** @type {Record<string, string>} */
	const headers = overwrite ? {} : {'If-None-Match': '*'};
	if (!hasParts || file.size <= SMALL_BYTES)
		return client.act('PUT', `files/${path}`, {params, headers, body: file});
	const stored = await client
		.json(`parts/${path}`, {params: {p, tenant, digest: 'sha256'}})
		.catch(() => null);
	if (stored && !overwrite) throw new Refusal(412, `${target.address} already exists.`);
	const parts = await cut(file);
	const upload = await digest(new TextEncoder().encode(parts.map(part => part.digest).join('')));
	const own = {p, tenant, upload};
	try {
		const spans = matched(parts, stored?.parts ?? []);
		await send(client, `uploads/${path}`, {...own, size: file.size}, file, spans, {
			base: {from: target.address, from_revision: stored?.revision},
			progress
		});
		if (file.type) headers['Content-Type'] = file.type;
		return await client.act('PUT', `files/${path}`, {params: {...params, upload}, headers});
	} catch (error) {
		// An open upload counts against the quota until it expires.
		if (!(error instanceof Refusal && error.isTemporary))
			await client.request(`uploads/${path}`, {method: 'DELETE', params: own}).catch(() => {});
		throw error;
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
 * @param {{ base: object, progress?: (bytes: number) => void }} options
 */
async function send(client, path, own, file, planned, {base, progress}) {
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
			if (!(error instanceof Refusal)) throw error;
			failures += 1;
			span = question;
			if (body.size) size /= 2;
			// A proxy may accept only small bodies, and the history may have dropped the base.
			if (error.status === 413 && body.size > FIRST_BYTES) size = limit = body.size / 2;
			else if (copy && !error.isTemporary) spans = spans.map(({start, end}) => ({start, end}));
			else if (!error.isTemporary || failures === FAILURES_MAX || error.retryAfter > 5) throw error;
			else await new Promise(resolve => setTimeout(resolve, 1000 * (error.retryAfter || 1)));
		}
	}
}
