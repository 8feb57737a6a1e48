// What the client does when a request fails. See also clients/cases.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ChangedError, Ranch, RanchError, UnavailableError } from 'ranch-client';
import { DROPPED, events, json, type Reply, serve } from './server.js';

const WRITTEN: Reply = { body: 'Updated 3 bytes', headers: { 'X-Ranch-Revision': '7' } };

test('writes have different keys', async () => {
  const [first, second] = await serve([WRITTEN, WRITTEN], async (url) => {
    const ranch = new Ranch({ url });
    for (const path of 'aa') await ranch.write(path, 'hay');
  });
  assert.notEqual(first?.headers['idempotency-key'], second?.headers['idempotency-key']);
});

test('a body is compressed only while the router offers that', async () => {
  const offer = { headers: { ...WRITTEN.headers, 'Accept-Encoding': 'gzip' } };
  const requests = await serve([offer, offer, { status: 415 }, WRITTEN, WRITTEN], async (url) => {
    const ranch = new Ranch({ url });
    for (const path of 'abcd') assert.equal(await ranch.write(path, 'hay '.repeat(2000)), 7);
  });
  const sent = requests.map((it) => it.headers['content-encoding'] ?? it.body.length);
  assert.deepEqual(sent, [8000, 'gzip', 'gzip', 8000, 8000]);
});

test('Retry-After is obeyed, but not for too long', async () => {
  const slower = (seconds: string) => ({ status: 429, headers: { 'Retry-After': seconds } });
  await serve([slower('1'), WRITTEN, slower('3600')], async (url) => {
    const ranch = new Ranch({ url });
    const start = performance.now();
    await ranch.write('a', 'hay');
    assert.ok(performance.now() - start >= 990);
    await assert.rejects(ranch.write('a', 'hay'), (error: UnavailableError) => {
      assert.ok(error instanceof UnavailableError);
      assert.deepEqual([error.status, error.outcomeUnknown], [429, false]);
      return true;
    });
  });
});

const READY = events(['ready', { revision: 4 }]);
const change = { revision: 7, op: 'write', coordinate: 'a', modified: '2026-01-02T03:04:05Z' };
const CHANGE = events(['change', change]);

async function watchUntilChange(url: string): Promise<void> {
  const watch = new Ranch({ url }).watch('', { signal: AbortSignal.timeout(60_000) });
  assert.equal((await watch.next()).value?.path, 'a');
  await watch.return(undefined);
}

test("a running watch outlasts a proxy's pages", async () => {
  const maintenance = { status: 503, headers: { 'Retry-After': '7200' } };
  const page = { body: '<html></html>', headers: { 'Content-Type': 'text/html' } };
  const pages = [403, 500].map((status) => ({ ...page, status }));
  await serve([READY, maintenance, ...pages, CHANGE], watchUntilChange);
});

test('a running watch ends when its key is revoked', async () => {
  await serve([READY, { status: 401, body: 'Unauthorized' }], (url) =>
    assert.rejects(watchUntilChange(url), { status: 401 }),
  );
});

test('an operation is not continued after the machine has slept', async (context) => {
  const requests = await serve([json({ done: false, changes: [] })], async (url, received) => {
    const began = Date.now();
    context.mock.method(Date, 'now', () => began + received.length * 3_600_000);
    await assert.rejects(new Ranch({ url }).deleteAll('a/'), /too late .* may have been made/);
  });
  assert.equal(requests.length, 1);
});

test('a write is not repeated after the machine has slept', async (context) => {
  const requests = await serve([DROPPED], async (url, received) => {
    const began = Date.now();
    context.mock.method(Date, 'now', () => began + received.length * 3_600_000);
    await assert.rejects(new Ranch({ url }).append('a', 'hay'), /no answer: .* may have been made/);
  });
  assert.equal(requests.length, 1);
});

test('other refusals are final', async () => {
  const changed = { type: 'urn:ranch:error:changed', detail: 'the scroll has changed', failed: 1 };
  const replies = [json(changed, 412), { status: 401, body: 'Unauthorized' }];
  const requests = await serve(replies, async (url) => {
    const ranch = new Ranch({ url, phext: 'notes' });
    const ops = [{ op: 'write', path: 'a', text: 'hay', ifRevision: 3 } as const];
    await assert.rejects(ranch.batch(ops), (error: ChangedError) => {
      assert.ok(error instanceof ChangedError && error instanceof RanchError);
      assert.deepEqual([error.kind, error.failed], ['changed', 1]);
      return true;
    });
    await assert.rejects(ranch.read('a'), { message: /set \$RANCH_KEY \(HTTP 401\)/ });
  });
  assert.deepEqual(JSON.parse(requests[0]?.body ?? ''), {
    ops: [{ op: 'write', p: 'notes', c: 'a', text: 'hay', if_rev: 3 }],
    atomic: true,
  });
});

test('a silent server is given up', async () => {
  await serve([{ body: 'half', stays: true }], async (url) => {
    const ranch = new Ranch({ url, timeout: 100, patience: 0 });
    await assert.rejects(ranch.read('a'), /no data for 0.1 s/);
  });
});

test('a stream without events is no success', async () => {
  const headers = { 'Content-Type': 'text/event-stream' };
  await serve([{ body: 'retry: 2000\n\n', headers }], async (url) => {
    await assert.rejects(new Ranch({ url, patience: 0 }).watch().next(), UnavailableError);
  });
});

test('signals cancel requests and pauses', async () => {
  const later = { status: 503, headers: { 'Retry-After': '20' } };
  await serve([{ body: 'half', stays: true }, later], async (url) => {
    const ranch = new Ranch({ url });
    for (let i = 0; i < 2; i += 1) {
      const signal = AbortSignal.timeout(100);
      await assert.rejects(ranch.read('a', { signal }), { name: 'TimeoutError' });
    }
    await assert.rejects(ranch.read('a', { signal: AbortSignal.abort() }), { name: 'AbortError' });
  });
});

test('invalid settings', () => {
  assert.throws(() => new Ranch({ url: 'localhost:1337' }), /begin it with http/);
  assert.throws(() => new Ranch({ patience: 3_600_000 }), /patience must be from 0 to 540000 ms/);
});
