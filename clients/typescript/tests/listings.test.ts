// Lists with texts, of one level, and with a revision, in a real ranch.

import assert from 'node:assert/strict';
import { beforeEach, type TestContext, test } from 'node:test';
import { type Entry, Ranch } from 'ranch-client';
import { json, serve } from './server.js';

const PNG = new Uint8Array([0x89, 0x50, 0x4e, 0x47]);

let ranch: Ranch;
beforeEach(() => {
  ranch = new Ranch({ phext: `typescript-${crypto.randomUUID()}` });
});

const write = (texts: [string, string][]) =>
  ranch.batch(texts.map(([path, text]) => ({ op: 'write', path, text })));
const textsOf = (entries: { path: string; text?: string }[]) =>
  entries.map(({ path, text }) => [path, text]);
const withoutTexts = (entries: Entry[]) => entries.map(({ text: _, ...entry }) => entry);

/** Calls a function with the endpoint of each request, before it is sent. */
function spy(t: TestContext, before: (endpoint: string | undefined) => unknown): void {
  const send = fetch;
  t.mock.method(globalThis, 'fetch', async (url: URL, init: RequestInit) => {
    await before(url.pathname.split('/')[3]);
    return send(url, init);
  });
}

function beforeFirst(t: TestContext, endpoint: string, change: () => unknown): void {
  const changes = [change];
  spy(t, (it) => it === endpoint && changes.pop()?.());
}

test('a list has texts of any size', async () => {
  const large = `\ufeff${'h'.repeat(17 << 20)}`;
  await ranch.write('a/large', large);
  await ranch.writeFile('a/horse.png', PNG);
  const at = await ranch.write('a/z', 'häy');
  const entries = await Array.fromAsync(ranch.list('a/', { texts: true }));
  assert.deepEqual(
    entries.map(({ text }) => text === large || text),
    [undefined, true, 'häy'],
  );
  assert.deepEqual(withoutTexts(entries), await Array.fromAsync(ranch.list()));
  await ranch.delete('a/z');
  const earlier = await Array.fromAsync(ranch.list('a/z', { at, texts: true }));
  assert.deepEqual(textsOf(earlier), [['a/z', 'häy']]);
  assert.throws(() => ranch.list('', { deleted: true, texts: true }), /no texts/);
});

test('an entry describes its text despite changes', async (t) => {
  await write([...'abcde'].map((path) => [path, 'hay']));
  beforeFirst(t, 'batch', async () => {
    await ranch.delete('a');
    await ranch.write('b', 'longer');
    await ranch.writeFile('c', PNG);
  });
  const entries = await Array.fromAsync(ranch.list('', { texts: true, limit: 3 }));
  assert.deepEqual(
    entries.map(({ text }) => text),
    ['longer', undefined, 'hay'],
  );
  const facts = (it: Entry) => [it.path, it.revision, it.size, it.hash, it.mediaType];
  assert.deepEqual(entries.map(facts), await Array.fromAsync(ranch.list('', { limit: 3 }), facts));
});

test('long lists take few requests', async (t) => {
  const texts = Array.from({ length: 2_500 }, (_, n): [string, string] => [`a/${n + 1}`, `${n}`]);
  await write(texts);
  await write(texts.slice(0, 1_100).map(([, text]) => ['log', text]));
  const asked: unknown[] = [];
  spy(t, (endpoint) => asked.push(endpoint));
  assert.deepEqual(textsOf(await Array.fromAsync(ranch.list('a/', { texts: true }))), texts);
  assert.deepEqual(asked.splice(0), ['list', 'batch', 'list', 'batch', 'batch']);
  assert.equal((await Array.fromAsync(ranch.history('log'))).length, 1_100);
  assert.deepEqual(asked, ['history', 'history']);
  for (const limit of [150, 1_050]) {
    assert.equal((await Array.fromAsync(ranch.history('log', { limit }))).length, limit);
  }
  assert.equal((await ranch.listFolder('a')).length, 2_500);
});

test('one level', async () => {
  const paths = ['a', 'a/b', 'a/c/d', 'a/c/e/f', './a*/g', 'ab/h', '1.2.1/1.1.1/1.1.1'];
  const at = (await write(paths.map((path) => [path, 'hay']))).at(-1)?.revision;
  const expected = [
    { path: 'a/b', isFolder: false, scrolls: 1, size: 3 },
    { path: 'a/c/', isFolder: true, scrolls: 2, size: 6 },
  ];
  for (const name of ['a', 'a/']) assert.deepEqual(await ranch.listFolder(name), expected);
  const names = async (folder?: string) => (await ranch.listFolder(folder)).map((it) => it.path);
  assert.deepEqual(await names(), ['1.2.1/1.1.1/1.1.1', 'a', 'a/', 'a*/', 'ab/']);
  assert.deepEqual(await names('a*/'), ['a*/g']);
  await ranch.deleteAll('a/');
  assert.deepEqual([await names('a'), await ranch.listFolder('a', { at })], [[], expected]);
});

test('a folder of named coordinates can be opened', async () => {
  await write(['agent.1.1/notes.x.1/1.1.1', './agent.1.1/x'].map((path) => [path, 'hay']));
  const [top] = await ranch.listFolder();
  assert.deepEqual([top?.path, top?.scrolls], ['agent.1.1/', 2]);
  assert.equal((await ranch.listFolder(top?.path)).length, 2);
});

test('a watch continues a snapshot', async (t) => {
  await ranch.write('a/b', 'hay');
  beforeFirst(t, 'list', () => ranch.write('a/b', 'oats'));
  const { revision: since, entries } = await ranch.snapshot('a/', { texts: true });
  assert.deepEqual(textsOf(entries), [['a/b', 'hay']]);
  const watch = ranch.watch('a/', { since, texts: true });
  assert.equal((await watch.next()).value?.text, 'oats');
  await watch.return(undefined);
});

test('a snapshot of all phexts is refused', async () => {
  await assert.rejects(ranch.snapshot('', { phext: '*' }), /one phext/);
  await assert.rejects(ranch.deleteAll('a/', { phext: '*' }), /one phext/);
  assert.throws(() => ranch.list('a/', { phext: '*' }), /one phext/);
  await assert.rejects(new Ranch({ phext: '*' }).snapshot(), /one phext/);
});

test('a snapshot needs no history', async () => {
  const entry = { coordinate: 'a', size: 3, revision: 8, modified: '2026-01-02T03:04:05Z' };
  const replies = [
    json({ changes: [], revision: 7 }),
    json({ type: 'urn:ranch:error:history-dropped' }, 410),
    json({ results: [entry], next: null }),
  ];
  const requests = await serve(replies, async (url) => {
    const { revision, entries } = await new Ranch({ url }).snapshot();
    assert.deepEqual([revision, entries[0]?.revision], [7, 8]);
  });
  assert.deepEqual(
    requests.map(({ params }) => params.at),
    [undefined, '7', undefined],
  );
});
