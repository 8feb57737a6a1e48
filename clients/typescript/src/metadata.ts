// What answers say about a scroll besides its contents.

import { type Answer, notRanch } from './errors.js';
import { HASH } from './hashes.js';
import type { Attributes, Scroll, StoredFile } from './types.js';

export const MEDIA_TYPE = 'x-ranch-media-type';

export function mediaType(given: string | null | undefined): { mediaType?: string } {
  return given ? { mediaType: given } : {};
}

/** What the headers of a read say about the scroll. */
export function properties(answer: Answer): Omit<Scroll, 'path' | 'text'> {
  const modified = answer.headers.get('last-modified');
  const ttlS = Number(answer.headers.get('x-ranch-ttl'));
  return {
    revision: revision(answer),
    ...(ttlS && { ttlS }),
    ...(modified && { modified: new Date(modified) }),
  };
}

/** The revision in an answer about a scroll. Without one, the answer is not Ranch's. */
export function revision(answer: Answer): number {
  const header = answer.headers.get('x-ranch-revision') ?? answer.headers.get('etag') ?? '';
  // Proxies that compress an answer add to its entity tag.
  const found = /^(?:W\/)?"?(\d+)(?:-(?:gzip|br|zstd))?"?$/.exec(header);
  if (!found) throw notRanch(answer);
  return Number(found[1]);
}

/** What the headers of a download say about the scroll. */
export function fileProperties(answer: Answer): Omit<StoredFile, 'path' | 'data'> {
  const { headers } = answer;
  const mtimeMs = headers.get('x-ranch-mtime-ms');
  return {
    ...properties(answer),
    ...mediaType(headers.get(MEDIA_TYPE)),
    ...attributes({
      mtime_ms: mtimeMs === null ? undefined : Number(mtimeMs),
      executable: headers.get('x-ranch-executable') === 'true',
      hash: headers.get(HASH) ?? undefined,
    }),
  };
}

/** The attributes and the hash in a JSON object, as far as it has them. */
export function attributes(json: {
  mtime_ms?: number;
  executable?: boolean;
  hash?: string;
}): Attributes & { hash?: string } {
  return {
    ...(json.mtime_ms !== undefined && { mtime: new Date(json.mtime_ms) }),
    ...(json.executable && { executable: true }),
    ...(json.hash && { hash: json.hash }),
  };
}
