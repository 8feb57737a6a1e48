// Cuts contents into parts at the same positions as the server. The positions depend only on the
// nearby bytes, so an insertion changes one or two parts. See proto/src/parts.rs.
//
// The explorer loads this file as it is, so it is JavaScript.

import { sha256 } from './sha256.js';
import { PIECE_BYTES, readRange } from './xxh3.js';

const PART_BYTES_MIN = 32 << 10;
export const PART_BYTES_MAX = 256 << 10;
const THRESHOLD = 1 << 17;

const GEAR = Uint32Array.from({ length: 256 }, (_, byte) => {
  let mixed = byte + 1;
  mixed = Math.imul(mixed ^ (mixed >>> 16), 0x85ebca6b);
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35);
  return mixed ^ (mixed >>> 16);
});

/** @typedef {{ start: number, end: number, digest: string }} Part */

/** The digest that the server lists for a part. @param {Uint8Array} bytes */
export async function digest(bytes) {
  // Browsers have `crypto.subtle` only on pages from HTTPS and localhost.
  const hash = crypto.subtle
    ? await crypto.subtle.digest('SHA-256', /** @type {BufferSource} */ (bytes))
    : sha256(bytes);
  return hex(new Uint8Array(hash, 0, 16));
}

/** @param {Uint8Array} bytes */
export function hex(bytes) {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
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

/**
 * Calls `describe` for each part in order, which returns its digest.
 * @param {Blob} blob
 * @param {{ signal?: AbortSignal, read?: typeof readRange, describe?: typeof digest }} [options]
 */
export async function cut(blob, { signal, read = readRange, describe = digest } = {}) {
  /** @type {Part[]} */
  const parts = [];
  /** @type {Uint8Array} */
  let rest = new Uint8Array();
  for (let start = 0; start < blob.size;) {
    signal?.throwIfAborted();
    if (rest.length < Math.min(PART_BYTES_MAX, blob.size - start)) {
      rest = await read(blob, start, start + PIECE_BYTES);
    }
    const length = firstLength(rest);
    parts.push({ start, end: start + length, digest: await describe(rest.subarray(0, length)) });
    [start, rest] = [start + length, rest.subarray(length)];
  }
  return parts;
}
