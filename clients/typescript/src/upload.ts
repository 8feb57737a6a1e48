// Sends bodies so that a slow upload does not count as silence. `fetch` reports no progress.

import { readRange } from './xxh3.js';

export type Body = string | Uint8Array | Blob;

/** Maximum size of a body that is sent at once, in bytes or characters. */
const SMALL_MAX = 64 << 10;
/** Bytes that a stream hands to `fetch` at a time, for each timeout that a piece may take. */
const PIECE_BYTES = 64 << 10;
/** The most that the buffers of a connection hold, in MiB. */
const BUFFERED_MIB_MAX = 4;
/** A router ends slower uploads, in bytes per second. */
const RATE_MIN = 1 << 10;

/** The options of `fetch` for a body. */
export interface BodyOptions {
  body?: BodyInit;
  headers?: Record<string, string>;
  duplex?: 'half';
}

interface Upload {
  options: BodyOptions;
  /** Whether the end of the body may have left. */
  isSent(): boolean;
}

/**
 * Prepares to send a body. Whenever the upload makes progress, `wait` is called with the
 * milliseconds for which the connection may be silent from then on.
 */
export function upload(
  body: Body | undefined,
  timeoutMs: number,
  wait: (ms: number) => void,
): Upload {
  const atOnce = (options: BodyOptions) => ({ options, isSent: () => true });
  if (body === undefined) return atOnce({});
  if ((body instanceof Blob ? body.size : body.length) <= SMALL_MAX) {
    return atOnce({ body: body as BodyInit });
  }
  const whole = encoded(body);
  const [size, type] = whole instanceof Blob ? [whole.size, whole.type] : [whole.length, ''];
  if (!canStream()) {
    wait(timeoutMs + (size / RATE_MIN) * 1_000);
    return atOnce({ body: whole instanceof Blob ? whole : new Blob([whole as BlobPart]) });
  }
  // The body may still be leaving the buffers, so each MiB that they hold adds the timeout again.
  const factor = 1 + Math.min(size / (1 << 20), BUFFERED_MIB_MAX);
  let sent = 0;
  const pull = async (stream: ReadableStreamDefaultController<Uint8Array>) => {
    wait(timeoutMs * factor);
    if (sent >= size) return stream.close();
    const start = sent;
    sent = Math.min(size, start + Math.floor(factor) * PIECE_BYTES);
    stream.enqueue(
      whole instanceof Blob ? await readRange(whole, start, sent) : whole.subarray(start, sent),
    );
  };
  const headers = { ...(type && { 'Content-Type': type }), 'Content-Length': String(size) };
  const options: BodyOptions = { body: new ReadableStream({ pull }), headers, duplex: 'half' };
  return { options, isSent: () => sent >= size };
}

/** Converts a string to UTF-8. */
export function encoded(body: Body): Uint8Array | Blob {
  return typeof body === 'string' ? new TextEncoder().encode(body) : body;
}

/** Encodes a large string, so that hashing, compressing and sending need not repeat this. */
export function prepared(body: Body | undefined): Body | undefined {
  return typeof body === 'string' && body.length > SMALL_MAX ? encoded(body) : body;
}

/** Browsers cannot send a stream over HTTP/1.1. */
function canStream(): boolean {
  const { process } = globalThis as { process?: { versions?: { node?: string } } };
  return Boolean(process?.versions?.node) && !('document' in globalThis);
}
