// Closing a client ends its watches without an error, whatever they are waiting for.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { Ranch } from 'ranch-client';
import { serve } from './server.js';

const phext = `typescript-${crypto.randomUUID()}`;
/** Without the interruption, these watches never end. */
const LIMIT = { timeout: 20_000 };

test('closing ends a watch that waits for changes', LIMIT, async () => {
  const ranch = new Ranch({ phext });
  const ready = Promise.withResolvers<number>();
  const changes = Array.fromAsync(ranch.watch('', { onReady: ready.resolve }));
  await ready.promise;
  ranch.close();
  assert.deepEqual(await changes, []);
});

test('closing ends a watch that waits for a retry', LIMIT, async () => {
  await serve([{ status: 503, headers: { 'Retry-After': '30' } }], async (url, received) => {
    const ranch = new Ranch({ url });
    const changes = Array.fromAsync(ranch.watch());
    do await setTimeout(100);
    while (!received.length);
    ranch[Symbol.dispose]();
    assert.deepEqual(await changes, []);
  });
});

test('a closed client delivers nothing more', LIMIT, async () => {
  const ranch = new Ranch({ phext });
  for (const path of 'ab') await ranch.write(path, 'hay');
  const [begun, unused] = [ranch.watch('', { since: 0 }), ranch.watch('', { since: 0 })];
  assert.equal((await begun.next()).value?.path, 'a');
  ranch.close();
  assert.deepEqual([await Array.fromAsync(begun), await Array.fromAsync(unused)], [[], []]);
  assert.throws(() => ranch.watch(), /closed/);
  await assert.rejects(ranch.read('a'), /closed/);
});
