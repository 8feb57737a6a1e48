// Cuts a file into parts at the same positions as the server, see proto/src/parts.rs.

const [PART_BYTES_MIN, PART_BYTES_MAX] = [32 << 10, 256 << 10];
const THRESHOLD = 1 << 17;
/** Bytes that are read at once. */
const PIECE_BYTES = 2 << 20;

const GEAR = Uint32Array.from({length: 256}, (_, byte) => {
	let mixed = byte + 1;
	mixed = Math.imul(mixed ^ (mixed >>> 16), 0x85ebca6b);
	mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35);
	return mixed ^ (mixed >>> 16);
});

/** The digest that the server lists for a part. @param {Uint8Array<ArrayBuffer>} bytes */
export async function digest(bytes) {
	// Browsers have `crypto.subtle` only on pages from HTTPS and localhost.
	const hash = crypto.subtle
		? await crypto.subtle.digest('SHA-256', bytes)
		: (await import('./sha256.js')).sha256(bytes);
	return Array.from(new Uint8Array(hash, 0, 16), n => n.toString(16).padStart(2, '0')).join('');
}

/** The size of the first part, or of all bytes if they have no cut. @param {Uint8Array} bytes */
function firstLength(bytes) {
	const end = Math.min(bytes.length, PART_BYTES_MAX);
	for (let at = PART_BYTES_MIN, hash = 0; at < end; at += 1) {
		hash = ((hash << 1) + (GEAR[bytes[at] ?? 0] ?? 0)) | 0;
		if (hash >>> 0 < THRESHOLD) return at + 1;
	}
	return end;
}

/** @param {Blob} file @param {(part: Uint8Array) => unknown} [visit] gets the parts in order */
export async function cut(file, visit) {
	const parts = [];
	let rest = new Uint8Array();
	for (let start = 0; start < file.size; ) {
		if (rest.length < Math.min(PART_BYTES_MAX, file.size - start))
			rest = new Uint8Array(await file.slice(start, start + PIECE_BYTES).arrayBuffer());
		const length = firstLength(rest);
		visit?.(rest.subarray(0, length));
		parts.push({start, end: start + length, digest: await digest(rest.subarray(0, length))});
		[start, rest] = [start + length, rest.subarray(length)];
	}
	return parts;
}
