// Cuts contents into parts at the same positions as the server. The positions depend only on the
// nearby bytes, so an insertion changes one or two parts.

import { RanchError } from './errors.js';
import { sha256 } from './sha256.js';

const PART_BYTES_MIN = 32 << 10;
export const PART_BYTES_MAX = 256 << 10;
const THRESHOLD = 1 << 17;
/** Bytes that are read at once. */
export const PIECE_BYTES = 2 << 20;

const GEAR = Uint32Array.from({ length: 256 }, (_, byte) => {
  let mixed = byte + 1;
  mixed = Math.imul(mixed ^ (mixed >>> 16), 0x85ebca6b);
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35);
  return mixed ^ (mixed >>> 16);
});

export interface Part {
  start: number;
  end: number;
  digest: string;
}

/** The digest that the server lists for a part. */
export async function digest(bytes: Uint8Array): Promise<string> {
  // Browsers have `crypto.subtle` only on pages from HTTPS and localhost.
  const hash = crypto.subtle
    ? await crypto.subtle.digest('SHA-256', bytes as BufferSource)
    : sha256(bytes);
  return hex(new Uint8Array(hash, 0, 16));
}

export function hex(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
}

export async function read(blob: Blob, start: number, end: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(await blob.slice(start, end).arrayBuffer());
  if (bytes.length !== Math.min(end, blob.size) - start) throw changed();
  return bytes;
}

export function changed(): RanchError {
  return new RanchError('the file has changed during its transfer; nothing was changed');
}

/** The size of the first part, or of all bytes if they have no cut. */
function firstLength(bytes: Uint8Array): number {
  const end = Math.min(bytes.length, PART_BYTES_MAX);
  for (let at = PART_BYTES_MIN, hash = 0; at < end; at += 1) {
    hash = ((hash << 1) + (GEAR[bytes[at] ?? 0] ?? 0)) | 0;
    if (hash >>> 0 < THRESHOLD) return at + 1;
  }
  return end;
}

/** Calls `describe` for each part in order, which returns its digest. */
export async function cut(blob: Blob, signal?: AbortSignal, describe = digest): Promise<Part[]> {
  const parts: Part[] = [];
  let rest: Uint8Array = new Uint8Array();
  for (let start = 0; start < blob.size; ) {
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
