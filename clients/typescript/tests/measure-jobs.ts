// The TypeScript library's steps for `scripts/measure jobs`. Its class `Library` has the protocol.

/// <reference lib="esnext.array" />

import { createWriteStream, existsSync, openAsBlob } from 'node:fs';
import { rename } from 'node:fs/promises';
import { createInterface } from 'node:readline';
import { pipeline } from 'node:stream/promises';
import { type Op, Ranch } from 'ranch-client';

const BATCH_OPS = 1_000;
const RESULTS = 10;
const WARM_UP_CALLS = 10;

type Texts = Record<string, string>;

/** Calls a function for one item after the other. */
function each<T, U>(items: Iterable<T>, call: (item: T) => Promise<U>): Promise<U[]> {
  return Array.fromAsync(items, call);
}

function paths(items: AsyncIterable<{ path: string }>): Promise<string[]> {
  return Array.fromAsync(items, (it) => it.path);
}

/** Uses the library as its README does. */
function steps(ranch: Ranch) {
  const search = (query: string, match: 'all' | 'any') =>
    paths(ranch.search(query, { match, limit: RESULTS }));
  const batches = async (ops: Op[]) => {
    const results = [];
    for (let start = 0; start < ops.length; start += BATCH_OPS)
      results.push(...(await ranch.batch(ops.slice(start, start + BATCH_OPS))));
    return results.map((it) => it.text);
  };
  return {
    write: (texts: Texts) => each(Object.entries(texts), ([path, text]) => ranch.write(path, text)),
    read: (paths: string[], at: string | null) =>
      each(paths, async (path) => (await ranch.read(path, at ? { at } : {}))?.text),
    append: (path: string, lines: string[]) => each(lines, (line) => ranch.append(path, line)),
    merge: (texts: Texts, bases: Texts) =>
      each(Object.entries(texts), ([path, text]) => ranch.merge(path, text, Number(bases[path]))),
    lock: (path: string, count: number) =>
      each(Array(count), () => ranch.lock(path, (lock) => lock.token)),
    async add_keys(labels: string[]) {
      await each(labels, (label) => ranch.addChildKey(label));
      return (await ranch.childKeys()).map((it) => it.label);
    },
    write_batches: (texts: Texts) =>
      batches(Object.entries(texts).map(([path, text]) => ({ op: 'write', path, text }))),
    read_batches: (_folder: string, paths: string[]) =>
      batches(paths.map((path) => ({ op: 'read', path }))),
    list_all: (folder: string) => paths(ranch.list(folder)),
    list_level: async (folder: string) => (await ranch.listFolder(folder)).map((it) => it.path),
    export: (folder: string) =>
      Array.fromAsync(ranch.list(folder, { texts: true }), (it) => [it.path, it.text]),
    async watch(count: number) {
      const found = [];
      for await (const change of ranch.watch('', { since: 0, texts: true }))
        if (found.push(change.path) === count) break;
      return found;
    },
    history: (path: string) => Array.fromAsync(ranch.history(path), (it) => it.revision),
    diff: (folder: string, at: string) => paths(ranch.diff(folder, at)),
    undo: (folder: string, at: string, by: string) => ranch.restoreAll(folder, at, { by }),
    copy: (source: string, target: string) => ranch.copy(source, target),
    move: (source: string, target: string) => ranch.move(source, target),
    delete_all: (folder: string) => ranch.deleteAll(folder),
    restore_all: (folder: string, at: string) => ranch.restoreAll(folder, at),
    search: (queries: string[], match: 'all' | 'any') => each(queries, (it) => search(it, match)),
    grep: (expression: string) =>
      paths(ranch.search(expression, { regex: true, case: true, limit: Infinity })),
    append_and_search: (path: string, lines: string[], word: string) =>
      each(lines, async (line) => {
        await ranch.append(path, line);
        return search(word, 'all');
      }),
    rename: (pairs: [string, string][]) =>
      each(pairs, ([source, target]) => ranch.move(source, target, { updateLinks: true })),
    edit: (path: string, old: string, replacement: string) =>
      ranch.edit(path, (text) => text.replace(old, replacement)),
    upload: async (path: string, file: string) => ranch.upload(path, await openAsBlob(file)),
    async download(path: string, file: string) {
      const base = existsSync(file) ? await openAsBlob(file) : undefined;
      const download = await ranch.download(path, { base });
      if (!download) throw new Error(`no file at ${path}`);
      await pipeline(download.body, createWriteStream(`${file}.new`));
      await rename(`${file}.new`, file);
    },
  };
}

interface Order {
  url: string;
  key: string;
  step: keyof ReturnType<typeof steps>;
  args: unknown[];
}

async function main(): Promise<void> {
  const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
  const answer = (value: unknown) => {
    console.log(JSON.stringify(value ?? null));
    return lines.next();
  };
  for (let line = await lines.next(); !line.done;) {
    const { url, key, step, args }: Order = JSON.parse(line.value);
    const ranch = new Ranch({ url, key });
    await each(Array(WARM_UP_CALLS), () => ranch.usage());
    await answer(null);
    const began = process.cpuUsage();
    const result: unknown = await Reflect.apply(steps(ranch)[step], undefined, args);
    const { user, system } = process.cpuUsage(began);
    await answer((user + system) / 1e6);
    line = await answer(result);
  }
}

// The test runner may load every file of this folder.
if (process.argv[2] === 'serve') await main();
