// Signals and timeouts end calls, and a lock's signal reports its loss.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { LockLostError, Ranch } from 'ranch-client';
import { events, json, serve } from './server.js';

const HOUR = 3_600;
const ranch = new Ranch({ phext: `typescript-${crypto.randomUUID()}` });

test('a lock is lost if the machine has slept for its time to live', async (context) => {
  const work = async ({ signal }: { signal: AbortSignal }) => {
    const later = Date.now() + 1_000 * HOUR;
    context.mock.method(Date, 'now', () => later);
    await once(signal, 'abort', { signal: AbortSignal.timeout(30_000) });
  };
  await assert.rejects(ranch.lock('job', work, { ttlS: HOUR }), LockLostError);
});

test('a signal ends the wait for a lock', { timeout: 25_000 }, async () => {
  await ranch.lock('held', async () => {
    const waiting = ranch.lock('held', Object, { signal: AbortSignal.timeout(500) });
    await assert.rejects(waiting, { name: 'TimeoutError' });
  });
});

test('a cancelled claim is repeated, so that it can be released', async () => {
  const free = json({ type: 'urn:ranch:error:no-scroll' }, 404);
  const written = { headers: { 'X-Ranch-Revision': '7' } };
  const replies = [free, { body: 'half', stays: true }, written, written];
  const [, claim, again, release] = await serve(replies, async (url, received) => {
    const stop = new AbortController();
    const locking = new Ranch({ url }).lock('job', () => assert.fail(), { signal: stop.signal });
    while (received.length < 2) await sleep(10);
    stop.abort();
    await assert.rejects(locking, { name: 'AbortError' });
  });
  assert.equal(again?.headers['idempotency-key'], claim?.headers['idempotency-key'] ?? 'a key');
  assert.deepEqual([release?.method, release?.headers['if-match']], ['DELETE', '"7"']);
});

test('a call that is cancelled at any moment leaves no lock', async () => {
  for (let number = 0; number < 100; number += 1) {
    const options = { ttlS: HOUR, signal: AbortSignal.timeout(number % 25) };
    await ranch.lock(`jobs/${number}`, Object, options).catch((error: Error) => {
      assert.equal(error.name, 'TimeoutError');
    });
  }
  assert.deepEqual(await Array.fromAsync(ranch.list('jobs/')), []);
});

// These come last, because loading `fetch` can take longer than their limits.
test('a silent server is given up', async () => {
  await serve([{ body: 'half', stays: true }], async (url) => {
    const ranch = new Ranch({ url, timeout: 100, patience: 0 });
    await assert.rejects(ranch.read('a'), /no data for 0.1 s/);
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

test('a signal ends a watch that waits', async () => {
  const change = { revision: 3, op: 'write', coordinate: 'a', modified: '2026-01-02T03:04:05Z' };
  await serve([{ ...events(['change', change]), stays: true }], async (url) => {
    const signal = AbortSignal.timeout(200);
    const watch = new Ranch({ url }).watch('', { signal });
    assert.equal((await watch.next()).value?.revision, 3);
    await assert.rejects(watch.next(), { name: 'TimeoutError' });
  });
});
