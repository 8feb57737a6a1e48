// Searches, watches, histories and phexts, with a real cluster.

import assert from 'node:assert/strict';
import { beforeEach, test } from 'node:test';
import { Ranch } from 'ranch-client';

let phext: string;
let ranch: Ranch;
beforeEach(() => {
  phext = `typescript-${crypto.randomUUID()}`;
  ranch = new Ranch({ phext });
});

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}

test('search', async () => {
  await ranch.write('horses/ann', 'Ann likes hay. And öats!');
  await ranch.write('horses/bob', 'Bob likes carrots.');
  const [hit, ...others] = await collect(ranch.search('oats ann'));
  assert.deepEqual([hit?.phext, hit?.path, others], [phext, 'horses/ann', []]);
  assert.deepEqual(hit?.parts, ['', 'Ann', ' likes hay. And ', 'öats', '!']);
  const pages = await collect(ranch.search('l.kes', { regex: true, pattern: 'horses/', limit: 1 }));
  assert.equal(pages.length, 1);
});

test('watch', async () => {
  const first = await ranch.write('horses/ann', 'hay');
  let ready = 0;
  const onReady = () => {
    ready += 1;
  };
  const signal = AbortSignal.timeout(20_000);
  const seen: (string | undefined)[] = [];
  for await (const change of ranch.watch('horses/', { since: 0, texts: true, onReady, signal })) {
    seen.push(change.text ?? change.op);
    if (seen.length === 3) break;
    if (change.revision === first) await ranch.edit('horses/ann', (text) => `${text}, oats`);
    else await ranch.delete('horses/ann');
  }
  assert.deepEqual([seen, ready], [['hay', 'hay, oats', 'delete'], 1]);
});

test('a watch delivers texts that are too large for an event', async () => {
  const texts = ['a', 'b'].map((letter) => `${letter.repeat(1 << 20)}ä`);
  const since = await ranch.write('before', 'hay');
  for (const text of texts) await ranch.write('a', text);
  const watch = ranch.watch('a', { since, texts: true, every: true });
  for (const text of texts) assert.ok((await watch.next()).value.text === text);
  await watch.return(undefined);
});

test('history', async () => {
  const first = await ranch.write('notes/todo', 'hay');
  await ranch.delete('notes/todo');
  const versions = await collect(ranch.history('notes/todo'));
  assert.deepEqual(
    versions.map((version) => version.op),
    ['delete', 'write'],
  );
  assert.equal((await ranch.read('notes/todo', { at: first }))?.text, 'hay');
  const revision = await ranch.restore('notes/todo', first);
  assert.equal((await ranch.read('notes/todo'))?.revision, revision);
});

test('phexts', async () => {
  const revision = await ranch.write('a', 'hay');
  const mine = (await collect(ranch.phexts())).find((found) => found.name === phext);
  assert.deepEqual([mine?.scrolls, mine?.size, mine?.revision], [1, 3, revision]);
});

test('a watch covers the phext that reads use', async () => {
  const since = (await ranch.write(phext, 'hay')) - 1;
  const plain = new Ranch();
  await plain.write(phext, 'oats');
  assert.equal((await plain.watch(phext, { since }).next()).value?.phext, 'index');
  assert.equal((await plain.watch(phext, { since, phext: '*' }).next()).value?.phext, phext);
  const [hit] = await collect(ranch.search('oats', { pattern: phext, phext: '*' }));
  assert.equal(hit?.phext, 'index');
  await plain.delete(phext);
  plain.close();
});
