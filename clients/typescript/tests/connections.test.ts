// Watches leave connections for other calls, and no error shows a key.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { Ranch } from 'ranch-client';
import { json, serve } from './server.js';

const KEY = 'pmb-v1-5a5a5a5a5a';

/** Opens watches, and checks that each gets the changes of a write. */
async function writeBesideWatches(count: number): Promise<void> {
  const ranch = new Ranch({ phext: `typescript-${randomUUID()}` });
  await ranch.write('a', 'hay');
  let ready = 0;
  const options = { since: 0, onReady: () => (ready += 1) };
  const watches = Array.from({ length: count }, () => ranch.watch('', options));
  const next = () => Promise.all(watches.map(async (watch) => (await watch.next()).value?.path));
  assert.deepEqual(await next(), Array(count).fill('a'));
  const changes = next();
  await ranch.write('b', 'oats');
  assert.deepEqual([await changes, ready], [Array(count).fill('b'), count]);
  await Promise.all(watches.map((watch) => watch.return(undefined)));
}

test('watches do not block other calls', () => writeBesideWatches(110));

test('a web page holds only some of its six connections', async (t) => {
  Object.assign(globalThis, { location: { origin: 'http://localhost:1' } });
  t.after(() => Reflect.deleteProperty(globalThis, 'location'));
  const { mock } = t.mock.method(globalThis, 'fetch');
  const headers = () => mock.calls.map((call) => new Headers(call.arguments[1]?.headers));
  for (const streams of [3, 6]) {
    await writeBesideWatches(10);
    const opened = headers().filter((it) => it.get('accept') === 'text/event-stream');
    assert.equal(opened.length, streams);
  }
  assert.ok(headers().some((it) => it.has('x-ranch-hash')));
});

test('a key from a file is accepted', async () => {
  for (const key of [`${KEY}\n`, ` ${KEY}\r\n`, `\ufeff${KEY}`]) {
    const [request] = await serve([json({ results: [] })], async (url) => {
      await new Ranch({ url, key }).phexts().next();
    });
    assert.equal(request?.headers.authorization, `Bearer ${KEY}`);
  }
});

test('no error shows a key', async () => {
  const url = 'http://127.0.0.1:1';
  const isSilent = (error: unknown) => !inspect(error, { depth: 9 }).includes(KEY);
  const invalid = [`${KEY}\nx`, `${KEY}\0`, `“${KEY}”`, '\n'].map((key) => ({ url, key }));
  for (const settings of [...invalid, { url: KEY }, { url: `http://a:${KEY}@127.0.0.1:1` }]) {
    assert.throws(() => new Ranch(settings), isSilent);
  }
  await serve([{ status: 400, body: `unknown token ${KEY}` }], async (url) => {
    const ranch = new Ranch({ url, key: KEY });
    await assert.rejects(ranch.read('a'), /unknown token \*\*\*/);
    assert.ok(isSilent(ranch));
  });
});
