// The entries of a list: with their texts, with all contents, or counted by folder.

import type { Ranch } from './client.js';
import { GoneError, RanchError } from './errors.js';
import type { Pages } from './pages.js';
import type { ListResult } from './schema.js';
import type { At, Child, Entry, ExportedFile, Options, Result } from './types.js';

/** Scrolls and bytes in one batch of reads. The texts may grow to the server's limit of 16 MiB. */
const [READS_MAX, READ_BYTES_MAX] = [1_000, 8 << 20];

export type Listed = Required<ListResult>;
type PastOptions = Options & { at?: At };

/** Assigns the optional members, because spreading them takes longer than parsing the list. */
export function toEntry(item: Listed): Entry {
  const { coordinate: path, size, revision } = item;
  const entry: Entry = { path, size, revision, modified: new Date(item.modified) };
  if (item.hash) entry.hash = item.hash;
  if (item.ttl_s) entry.ttlS = item.ttl_s;
  if (item.media_type) entry.mediaType = item.media_type;
  if (item.mtime_ms !== undefined) entry.mtime = new Date(item.mtime_ms);
  if (item.executable) entry.executable = true;
  return entry;
}

/** Adds the texts to a list, a few MiB at a time. */
export async function* withTexts(
  ranch: Ranch,
  pages: Pages<Listed>,
  { phext, signal }: Options,
): AsyncGenerator<Entry> {
  for await (const page of pages) {
    const options = { phext, signal, at: pages.at };
    for (const group of groups(page.map(toEntry), (it) => (it.mediaType ? 0 : it.size))) {
      const texts = group.filter((entry) => !entry.mediaType);
      const results = await read(ranch, texts, options);
      for (const listed of group) {
        const found = results.get(listed);
        if (found?.text !== undefined && found.revision === listed.revision) {
          listed.text = found.text;
        }
        const isDone = listed.mediaType || listed.text !== undefined;
        const entry = isDone ? listed : await readAlone(ranch, listed, options);
        if (entry) yield entry;
        else pages.left += 1;
      }
    }
  }
}

/** Reads the contents of a list at a revision, a few MiB at a time. */
export async function* withContents(
  ranch: Ranch,
  pages: Pages<Listed>,
  options: PastOptions & { phext: string },
): AsyncGenerator<ExportedFile> {
  const encoder = new TextEncoder();
  for await (const page of pages) {
    for (const group of groups(page.map(toEntry), (it) => it.size)) {
      const results = await read(ranch, group, { ...options, files: true });
      for (const entry of group) {
        const { data: bytes, text } = results.get(entry) ?? {};
        let data = text === undefined ? bytes : encoder.encode(text);
        data ??= (await ranch.readFile(entry.path, options))?.data;
        if (!data)
          throw new GoneError(`${entry.path} was erased during the export: begin it again`);
        const { size: _, ...rest } = entry;
        yield { ...rest, phext: options.phext, data };
      }
    }
  }
}

function* groups(entries: Entry[], sizeOf: (entry: Entry) => number): Generator<Entry[]> {
  let [group, bytes]: [Entry[], number] = [[], 0];
  for (const entry of entries) {
    const size = sizeOf(entry);
    if (group.length === READS_MAX || (group.length && bytes + size > READ_BYTES_MAX)) {
      yield group;
      [group, bytes] = [[], 0];
    }
    group.push(entry);
    bytes += size;
  }
  yield group;
}

/** Reads in one batch, unless the scrolls are too large for that. */
async function read(
  ranch: Ranch,
  entries: Entry[],
  options: PastOptions & { files?: boolean },
): Promise<Map<Entry, Result | undefined>> {
  if (!entries[0] || entries[0].size > READ_BYTES_MAX) return new Map();
  try {
    const reads = entries.map(({ path }) => ({ op: 'read' as const, path }));
    const results = await ranch.batch(reads, { ...options, atomic: false });
    return new Map(entries.map((entry, index) => [entry, results[index]]));
  } catch (error) {
    if (error instanceof RanchError && error.status === 413 && error.kind !== 'not-ranch')
      return new Map();
    throw error;
  }
}

/** Reads a scroll that is large or has changed, so that its entry describes its text. */
async function readAlone(ranch: Ranch, listed: Entry, options: PastOptions): Promise<Entry | null> {
  const file = await ranch.readFile(listed.path, options);
  if (!file) return null;
  const { data, modified = new Date(), ...rest } = file;
  // Only a list has times with milliseconds.
  const entry: Entry =
    file.revision === listed.revision ? listed : { ...rest, modified, size: data.length };
  if (!file.mediaType) entry.text = new TextDecoder('utf-8', { ignoreBOM: true }).decode(data);
  return entry;
}

/** Collects the groups of a list. A folder may be counted in several pages. */
export async function children(pages: Pages<Listed>): Promise<Child[]> {
  const found = new Map<string, Child>();
  for await (const page of pages) {
    for (const { group: path, folder, scrolls, bytes } of page) {
      const child = found.get(path) ?? { path, isFolder: Boolean(folder), scrolls: 0, size: 0 };
      child.scrolls += scrolls;
      child.size += bytes;
      found.set(path, child);
    }
  }
  return [...found.values()];
}
