// Merges, and the changes of one key, with a real ranch.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ChangedError, Ranch } from 'ranch-client';

const connect = () => new Ranch({ phext: `typescript-${crypto.randomUUID()}` });

test('an edit is merged, or changes nothing', async () => {
  const ranch = connect();
  const base = (await ranch.merge('a.md', 'hay\n', 0)).revision;
  await ranch.append('a.md', 'oats\n');
  const merged = await ranch.merge('a.md', 'Hay\n', base);
  assert.equal(merged.text, 'Hay\noats\n');
  await assert.rejects(ranch.merge('a.md', 'straw\n', base), ChangedError);
  assert.deepEqual(await ranch.read('a.md'), merged);
});

test('an undo by key lists what it keeps', async () => {
  const ranch = connect();
  const first = await ranch.write('a', 'hay');
  const until = await ranch.write('b', 'hay');
  await ranch.write('b', 'oats');
  const by = (await ranch.history('a').next()).value.keyId;
  await assert.rejects(ranch.restoreAll('*', first - 1, { by: '' }), /label/);
  assert.equal((await ranch.diff('b', first, { until, by }).next()).value.kept, 'changed-later');
  const { deleted, kept } = await ranch.restoreAll('*', first - 1, { until, by });
  assert.deepEqual([deleted, kept?.map((it) => it.path)], [1, ['b']]);
});
