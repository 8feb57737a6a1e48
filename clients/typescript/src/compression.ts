// Compresses requests while the router offers that (RFC 7694). `fetch` decodes responses.

import type { Body } from './upload.js';

/** Smaller bodies gain little, and only a fast link makes an upload's requests larger. */
const [SMALL_BYTES, LARGE_BYTES] = [4 << 10, 4 << 20];
/** Base64 shrinks to three quarters, which is not worth the time. */
const RATIO_MAX = 0.7;

interface Packed {
  body: Blob;
  headers: Record<string, string>;
}

/** The body as gzip, unless its size or a sample shows that this does not pay. */
export async function compressed(body: Body = ''): Promise<Packed | undefined> {
  const size = body instanceof Blob ? body.size : body.length;
  if (size <= SMALL_BYTES || size >= LARGE_BYTES || !globalThis.CompressionStream) return undefined;
  const blob = body instanceof Blob ? body : new Blob([body as BlobPart]);
  const start = (blob.size - SMALL_BYTES) >> 1;
  const sample = await gzip(blob.slice(start, start + SMALL_BYTES));
  if (sample.byteLength > RATIO_MAX * SMALL_BYTES) return undefined;
  const headers = { 'Content-Encoding': 'gzip', 'X-Ranch-Size': String(blob.size) };
  return { body: new Blob([await gzip(blob)], { type: blob.type }), headers };
}

function gzip(blob: Blob): Promise<ArrayBuffer> {
  return new Response(blob.stream().pipeThrough(new CompressionStream('gzip'))).arrayBuffer();
}
