// Arguments that only JavaScript can pass, and empty ones.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Ranch } from 'ranch-client';

const ranch = new Ranch({ phext: `typescript-${crypto.randomUUID()}` });

test('a setting or variable is not empty', () => {
  for (const name of ['url', 'key', 'context', 'phext']) {
    for (const value of ['', ' ', null]) {
      assert.throws(() => new Ranch({ [name]: value }), /is (empty|null)/);
    }
  }
  assert.throws(() => new Ranch({ apiKey: 'x' } as never), /unknown option "apiKey"/);
  assert.throws(() => new Ranch('http://127.0.0.1' as never), /must be an object/);
  const key = process.env.RANCH_KEY;
  process.env.RANCH_KEY = '';
  try {
    assert.throws(() => new Ranch(), /RANCH_KEY is empty/);
  } finally {
    process.env.RANCH_KEY = key;
  }
});

test('every method refuses an unknown option', async () => {
  const methods = ranch as unknown as Record<string, (...given: unknown[]) => unknown>;
  for (const name of Object.getOwnPropertyNames(Ranch.prototype)) {
    const method = methods[name];
    if (!method || ['constructor', 'close'].includes(name)) continue;
    // `length` does not count the optional pattern.
    const count = ['list', 'listFolder', 'snapshot', 'watch'].includes(name) ? 1 : method.length;
    const call = async () => {
      const result = await method.call(ranch, ...Array(count).fill('a'), { dry_run: true });
      await (result as AsyncGenerator).next();
    };
    await assert.rejects(call, /unknown option "dry_run"/, name);
  }
});

test('a wrong argument changes nothing', async () => {
  await ranch.write('a', new TextEncoder().encode('häy') as never);
  for (const call of [
    () => ranch.deleteAll('*', { phext: '' }),
    () => ranch.deleteAll('*', { dryRun: null as never }),
    () => ranch.deleteAll('*', true as never),
    () => ranch.move('a', 'b', { toPhext: '' }),
    () => ranch.write('a', { a: 1 } as never),
    () => ranch.write('a', [] as never),
    () => ranch.append('a', 5 as never),
    () => ranch.batch([{ op: 'delete', path: 'a', if_rev: 1 } as never]),
    () => ranch.batch([{ op: 'delete', path: 'a', phext: '' }]),
    () => ranch.addKey('demo', { scope: [{ phext: 'a', in: 'b/' } as never] }),
  ]) {
    await assert.rejects(call, TypeError);
  }
  await assert.rejects(ranch.read('a', { at: Date.now() - 3600e3 }), { kind: 'future-revision' });
  assert.equal((await ranch.read('a'))?.text, 'häy');
});
