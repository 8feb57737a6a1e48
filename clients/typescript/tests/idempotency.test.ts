// The caller's own idempotency keys, in a real ranch.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ChangedError, type Idempotency, Ranch } from 'ranch-client';

const BYTES = new Uint8Array(600_000).fill(0xff);
/** `at` is the first revision of `a/b`. */
const CHANGES: Record<string, (it: Ranch, key: Idempotency, at: number) => Promise<unknown>> = {
  write: (it, key) => it.write('a/b', 'x', key),
  merge: (it, key, at) => it.merge('a/b', 'oats', at, key),
  writeFile: (it, key) => it.writeFile('a/b', BYTES.subarray(0, 1), key),
  'a small upload': (it, key) => it.upload('a/b', BYTES.subarray(0, 1), key),
  'a large upload': (it, key) => it.upload('a/b', BYTES, key),
  append: (it, key) => it.append('a/b', 'x', key),
  touch: (it, key) => it.touch('a/b', 600, key),
  delete: (it, key) => it.delete('a/b', key),
  batch: (it, key) => it.batch([{ op: 'append', path: 'a/b', text: 'x' }], key),
  restore: (it, key, at) => it.restore('a/b', at, key),
  move: (it, key) => it.move('a/', 'c/', key),
  copy: (it, key) => it.copy('a/', 'c/', key),
  deleteAll: (it, key) => it.deleteAll('a/', key),
  restoreAll: (it, key, at) => it.restoreAll('a/', at, key),
  eraseHistory: (it, key) => it.eraseHistory('a/b', key),
};

function start() {
  const phext = `typescript-${crypto.randomUUID()}`;
  const [ranch, other] = [new Ranch({ phext }), new Ranch({ phext, patience: 0 })];
  return { ranch, other, key: { idempotencyKey: phext } };
}

for (const [name, change] of Object.entries(CHANGES)) {
  test(`repeating ${name} changes nothing`, async () => {
    const { ranch, other, key } = start();
    const state = () =>
      Promise.all([Array.fromAsync(ranch.list()), Array.fromAsync(ranch.history('a/b'))]);
    const revision = await ranch.write('a/b', 'hay');
    const first = await change(ranch, key, revision);
    await ranch.write('a/b', 'later');
    const before = await state();
    assert.deepEqual(await change(other, key, revision), first);
    assert.deepEqual(await state(), before);
  });
}

test('a new client repeats a refused change', async () => {
  const { ranch, other, key } = start();
  await ranch.write('a', 'hay');
  await assert.rejects(ranch.write('a', 'oats', { ifRevision: 0, ...key }), ChangedError);
  await ranch.delete('a');
  await other.write('a', 'oats', { ifRevision: 0, ...key });
});

test('a key is for one change', async () => {
  const { ranch, key } = start();
  await ranch.append('a', 'hay', key);
  await assert.rejects(ranch.append('a', 'oats', key), /another request/);
  for (const idempotencyKey of ['', ' a', 'a\n', 'ä', 'a'.repeat(256), null as never]) {
    await assert.rejects(ranch.append('a', 'oats', { idempotencyKey }), TypeError);
  }
  assert.equal((await ranch.read('a'))?.text, 'hay');
});
