// Detects bytes that were damaged on the way, or that belong to another version.

import { read } from './blobs.js';
import { RanchError } from './errors.js';
import { digest, type Part } from './parts.js';
import { type Body, encoded } from './upload.js';
import { Hasher, hash, hashOf as hashInPieces } from './xxh3.js';

/** The hash of a request body or a response body. In a download, it covers the whole version. */
export const HASH = 'x-ranch-hash';
/** Hashing so many bytes takes about 10 ms, and a pause would need a copy of them. */
const UNPAUSED_BYTES_MAX = 16 << 20;

/** Hashes a large body in pieces, so that other work runs in between. */
export async function hashOf(body: Body = ''): Promise<string> {
  const bytes = encoded(body);
  if (!(bytes instanceof Blob) && bytes.length <= UNPAUSED_BYTES_MAX) return hash(bytes);
  return hashInPieces(bytes as BlobPart, read);
}

/** The error for a transfer whose bytes differ from their hash. */
export function damaged(path: string, effect: string): RanchError {
  const message = `the bytes of ${path} were damaged on the way; ${effect}`;
  return new RanchError(message, 0, { type: 'damaged' });
}

/** Verifies a version by its hash or, if the server lacks that, by the digests of its parts. */
export class Check {
  readonly #expected: string | undefined;
  readonly #hasher = new Hasher();
  /** The parts that are incomplete, the next one last. */
  readonly #parts: Part[];
  #part: Uint8Array | undefined;
  #filled = 0;
  #partsMatch = true;

  constructor(expected: string | undefined, parts: Part[]) {
    this.#expected = expected;
    this.#parts = [...parts].reverse();
  }

  /** Takes the next bytes. */
  async update(bytes: Uint8Array): Promise<void> {
    if (this.#expected) return void this.#hasher.update(bytes);
    let rest = bytes;
    for (let next = this.#parts.at(-1); next && rest.length; next = this.#parts.at(-1)) {
      this.#part ??= new Uint8Array(next.end - next.start);
      const piece = rest.subarray(0, this.#part.length - this.#filled);
      this.#part.set(piece, this.#filled);
      this.#filled += piece.length;
      rest = rest.subarray(piece.length);
      if (this.#filled < this.#part.length) return;
      this.#partsMatch &&= (await digest(this.#part)) === next.digest;
      [this.#part, this.#filled] = [undefined, 0];
      this.#parts.pop();
    }
  }

  /** Whether the bytes so far are the whole version. */
  get hasPassed(): boolean {
    if (this.#expected) return this.#hasher.digest() === this.#expected;
    return this.#partsMatch && !this.#parts.length;
  }
}
