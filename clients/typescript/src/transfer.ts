// Verified uploads and downloads that continue after interruptions, and skip what the other side has.

import { changed, read } from './blobs.js';
import { type Answer, documentOf, notRanch, RanchError, UnavailableError } from './errors.js';
import { Check, damaged } from './hashes.js';
import { Link } from './link.js';
import { fileProperties } from './metadata.js';
import { cut, digest, hex, type Part } from './parts.js';
import { encode } from './paths.js';
import type { Request, Transport } from './transport.js';
import type { Download, OnBytes } from './types.js';
import { Hasher } from './xxh3.js';

/** Contents of up to this many bytes are not worth a comparison of parts. */
export const SMALL_BYTES = 448 << 10;
/** Bytes of the first request of a download, which also finds the revision and the size. */
const FIRST_BYTES = 64 << 10;
/** Maximum bytes that one request copies from the stored version. */
const COPIED_BYTES_MAX = 64 << 20;
/** Bytes that a download reads from its base at once. */
const BASE_BYTES = 2 << 20;
/** Attempts of an upload that the server has dropped. */
const ATTEMPTS = 3;
const DROPPED = 'the server has dropped the upload; nothing was changed';

interface Range {
  start: number;
  end: number;
}

/** Bytes that the other version has at their offset plus `shift`, if that is given. */
interface Span extends Range {
  shift?: number;
}

interface TransferOptions {
  signal?: AbortSignal;
  onProgress?: OnBytes;
}

export class Transfer {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #phext: string | undefined;
  readonly #options: TransferOptions;
  readonly #link: Link;

  constructor(
    transport: Transport,
    path: string,
    phext: string | undefined,
    options: TransferOptions,
  ) {
    this.#transport = transport;
    this.#path = path;
    this.#phext = phext;
    this.#options = options;
    this.#link = new Link(transport, options.signal);
  }

  /**
   * Sends the contents, and calls `commit` with the name and the hash of the upload. The server
   * stores the parts only if together they have this hash.
   */
  async upload(
    blob: Blob,
    commit: (upload: string, hash: string) => Promise<number>,
  ): Promise<number> {
    let [firstHash, hasRival] = ['', false];
    for (let attempt = 1; ; attempt += 1) {
      const [stored, hasher] = [await this.#storedParts(undefined), new Hasher()];
      const describe = async (part: Uint8Array) => {
        hasher.update(part);
        return stored.parts.length ? digest(part) : '';
      };
      const parts = await cut(blob, { signal: this.#options.signal, read, describe });
      const hash = hasher.digest();
      firstHash ||= hash;
      if (hash !== firstHash) throw changed();
      // The contents name the upload, so another process can continue it.
      const upload = hasRival ? hex(crypto.getRandomValues(new Uint8Array(16))) : hash;
      try {
        await this.#send(blob, upload, matched(parts, stored.parts), stored.revision);
        return await commit(upload, hash);
      } catch (error) {
        // An open upload takes space until it is evicted or expires.
        if (isRefusal(error) || (error as Error | null)?.name === 'NotReadableError') {
          await this.#transport.attempt(this.#request('DELETE', 'uploads', { upload }), undefined);
        }
        if (!isRefusal(error) || attempt === ATTEMPTS) throw error;
        // The upload was evicted, or another process has ended one with the same name.
        if (error.status === 409) hasRival = true;
        // The bytes were damaged on the way, or an earlier call has sent others.
        else if (error.kind !== 'upload-hash') throw error;
      }
    }
  }

  async #send(blob: Blob, upload: string, planned: Span[], revision: number): Promise<void> {
    // After a failure, only the server knows what has arrived. A request without bytes asks.
    const question: Span = { start: 0, end: 0 };
    let [spans, most] = [planned, 0];
    for (let span: Span | undefined = question; span;) {
      const { start, end, shift }: Span = span;
      const copy = shift !== undefined && {
        from: this.#path,
        from_revision: revision,
        from_offset: start + shift,
        length: end - start,
      };
      const params = { upload, size: blob.size, offset: start, ...copy };
      const body = copy ? undefined : await read(blob, start, end);
      const request = { ...this.#request('PUT', 'uploads', params), body };
      const answer = await this.#link.attempt(request, body?.length ?? 0).catch((error) => {
        if (!copy || !isRefusal(error)) throw error;
        // The history has dropped the stored version meanwhile.
        spans = spans.map((part) => ({ ...part, shift: undefined }));
        return null;
      });
      span = question;
      if (!answer) continue;
      const received: Range[] = documentOf(answer, 'received').received;
      const has = (part: Range) =>
        received.some((it) => it.start <= part.start && part.end <= it.end);
      if (end > start && !has({ start, end })) throw notRanch(answer);
      const arrived = received.reduce((sum, range) => sum + range.end - range.start, 0);
      if (arrived < most) throw new RanchError(DROPPED, 409);
      if (arrived > most) this.#link.progressed();
      most = arrived;
      this.#options.onProgress?.(arrived, blob.size);
      const missing = spans.filter((part) => !has(part));
      span = joined(
        missing,
        missing[0]?.shift === undefined ? this.#link.size : COPIED_BYTES_MAX,
      )[0];
    }
  }

  async download(at: string | undefined, base: Blob | undefined): Promise<Download | null> {
    const request = { ...this.#request('GET', 'files', { at }), binary: true };
    const find = (it: Request) => this.#transport.unless('no-scroll', it, this.#options.signal);
    const first = await find(withRange(request, 0, FIRST_BYTES)).catch((error) => {
      // An empty file has no range.
      if (error instanceof RanchError && error.status === 416) return find(request);
      throw error;
    });
    if (!first) return null;
    const described = { path: this.#path, size: pieceOf(first).size, ...fileProperties(first) };
    const pieces = this.#pieces(described, pieceOf(first), base);
    let done = 0;
    const pull = async (stream: ReadableStreamDefaultController<Uint8Array>) => {
      const { value } = await pieces.next();
      if (!value) return stream.close();
      stream.enqueue(value);
      done += value.length;
      this.#options.onProgress?.(done, described.size);
    };
    return { ...described, body: new ReadableStream({ pull }, { highWaterMark: 0 }) };
  }

  /**
   * Each request names the revision, so it also works after a move or a write. The last bytes come
   * only if all are intact.
   */
  async *#pieces(
    { revision, size, hash }: { revision: number; size: number; hash?: string },
    first: Piece,
    base: Blob | undefined,
  ): AsyncGenerator<Uint8Array, undefined> {
    let spans: Span[] = [{ start: 0, end: size }];
    const usesBase = base?.size && size > SMALL_BYTES;
    // Appended texts and earlier versions may lack a hash.
    const { parts } = usesBase || !hash ? await this.#storedParts(revision) : { parts: [] };
    if (usesBase && parts.length) {
      const present = await cut(base, { signal: this.#options.signal, read });
      spans = joined(matched(parts, present), size);
    }
    const check = new Check(hash, parts);
    const request = { ...this.#request('GET', 'files', { at: revision }), binary: true };
    let last = first;
    const has = (offset: number) => last.start <= offset && offset < last.start + last.bytes.length;
    for (let { start, end, shift } of spans) {
      while (start < end) {
        let bytes: Uint8Array;
        if (base && shift !== undefined) {
          bytes = await read(base, start + shift, Math.min(end, start + BASE_BYTES) + shift);
        } else if (has(start)) {
          bytes = last.bytes.subarray(start - last.start, end - last.start);
        } else {
          const length = Math.min(end - start, this.#link.size);
          const answer = await this.#link.attempt(
            withRange(request, start, start + length),
            length,
          );
          if (answer) last = pieceOf(answer);
          if (answer && !has(start)) throw notRanch(answer);
          continue;
        }
        this.#link.progressed();
        start += bytes.length;
        await check.update(bytes);
        if (start === size && !check.hasPassed) {
          throw damaged(this.#path, 'discard them, and download it again');
        }
        yield bytes;
      }
    }
  }

  /** The revision and the parts of a version, or no parts if the server refuses. */
  async #storedParts(at: number | undefined): Promise<{ revision: number; parts: Part[] }> {
    const request = this.#request('GET', 'parts', { at, digest: 'sha256' });
    const answer = await this.#transport.success(request, this.#options.signal).catch((error) => {
      if (!isRefusal(error)) throw error;
    });
    if (!answer) return { revision: 0, parts: [] };
    const list = documentOf(answer, 'parts');
    let end = 0;
    const parts = list.parts.map(({ size, digest }: { size: number; digest: string }) => {
      end += size;
      return { start: end - size, end, digest };
    });
    return { revision: list.revision, parts };
  }

  #request(method: string, route: string, more: Request['params']): Request {
    return { method, path: `${route}/${encode(this.#path)}`, params: { p: this.#phext, ...more } };
  }
}

/** Whether the server has answered, and a repetition would get the same answer. */
function isRefusal(error: unknown): error is RanchError {
  return error instanceof RanchError && !(error instanceof UnavailableError);
}

/** Finds the parts that another version has, too. */
function matched(wanted: Part[], known: Part[]): Span[] {
  const starts = new Map(known.map((part) => [part.digest, part.start]));
  const digests = new Map(known.map((part) => [part.start, part.digest]));
  let shift: number | undefined;
  return wanted.map(({ start, end, digest }) => {
    // Of equal parts, the one that continues the last match saves a request.
    shift ??= 0;
    if (digests.get(start + shift) !== digest) {
      const found = starts.get(digest);
      shift = found === undefined ? undefined : found - start;
    }
    return { start, end, shift };
  });
}

/** Joins consecutive spans of one kind, up to a size. */
function joined(spans: Span[], bytesMax: number): Span[] {
  const all: Span[] = [];
  for (const span of spans) {
    const last = all.at(-1);
    const follows = last?.end === span.start && last.shift === span.shift;
    if (follows && span.end - last.start <= bytesMax) last.end = span.end;
    else all.push({ ...span });
  }
  return all;
}

function withRange(request: Request, start: number, end: number): Request {
  return { ...request, headers: { Range: `bytes=${start}-${end - 1}` } };
}

/** The bytes of an answer with their offset, and the size of the version. */
interface Piece {
  start: number;
  bytes: Uint8Array;
  size: number;
}

function pieceOf(answer: Answer): Piece {
  const { bytes = new Uint8Array(), status, headers } = answer;
  // A proxy may ignore the range.
  if (status !== 206) return { start: 0, bytes, size: bytes.length };
  const found = /^bytes (\d+)-\d+\/(\d+)$/.exec(headers.get('content-range') ?? '');
  if (!found) throw notRanch(answer);
  return { start: Number(found[1]), bytes, size: Number(found[2]) };
}
