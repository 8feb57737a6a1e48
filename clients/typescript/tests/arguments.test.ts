// Arguments that only JavaScript can pass. clients/cases has the empty ones.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Ranch } from 'ranch-client';

const ranch = new Ranch({ phext: `typescript-${crypto.randomUUID()}` });

test('a setting is not null or unknown', () => {
  for (const name of ['url', 'key', 'context', 'phext']) {
    assert.throws(() => new Ranch({ [name]: null }), /is null/);
  }
  assert.throws(() => new Ranch({ apiKey: 'x' } as never), /unknown option "apiKey"/);
  assert.throws(() => new Ranch('http://127.0.0.1' as never), /must be an object/);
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
    () => ranch.deleteAll('*', { dryRun: null as never }),
    () => ranch.deleteAll('*', true as never),
    () => ranch.write('a', { a: 1 } as never),
    () => ranch.write('a', [] as never),
    () => ranch.write('a', undefined as never),
    () => ranch.write('a', null as never),
    () => ranch.writeFile('a', undefined as never),
    () => ranch.append('a', 5 as never),
    () => ranch.append('a', 'oats', { idempotencyKey: null as never }),
    () => ranch.batch([{ op: 'delete', path: 'a', ifRevision: NaN }]),
    () => ranch.setTenant('demo', { quotaMb: NaN }),
    () => ranch.purgeTenant(undefined as never),
    () => ranch.batch([{ op: 'delete', path: 'a', if_rev: 1 } as never]),
    () => ranch.addKey('demo', { scope: [{ phext: 'a', in: 'b/' } as never] }),
  ]) {
    await assert.rejects(call, TypeError);
  }
  await assert.rejects(ranch.batch([{ op: 'write', path: 'a', text: undefined as never }]), /text/);
  await assert.rejects(ranch.append('a', 'x', { ttlS: Number.NaN }), /ttlS/);
  // @ts-expect-error: a function without a result
  const broken = ranch.edit('a', () => {});
  await assert.rejects(broken, /must return the new text/);
  assert.equal((await ranch.read('a'))?.text, 'häy');
});
