// Scrolls that expire and locks, with a real ranch.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { beforeEach, type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { ChangedError, LockLostError, LockTimeoutError, Ranch } from 'ranch-client';

const HOUR = 3_600;

let ranch: Ranch;
beforeEach(() => {
  ranch = new Ranch({ phext: `typescript-${crypto.randomUUID()}` });
});

const hours = (item?: { ttlS?: number } | null) => Math.round((item?.ttlS ?? 0) / HOUR);

test('writes set and keep the expiry', async () => {
  await ranch.write('a', 'hay', { ttlS: HOUR });
  await ranch.append('a', ' and oats');
  const revision = await ranch.edit('a', (text) => text.toUpperCase());
  assert.equal(hours(await ranch.read('a')), 1);
  assert.ok(await ranch.touch('a', 2 * HOUR, { ifRevision: revision }));
  assert.equal(hours((await ranch.list().next()).value), 2);
  assert.equal(await ranch.touch('missing', 5), false);
  await assert.rejects(ranch.touch('a', 5, { ifRevision: revision + 1 }), ChangedError);
  await assert.rejects(ranch.write('a', 'x', { ttlS: -1 }), /ttl_s/);
  await assert.rejects(ranch.append('a', 'x', { ttlS: Number.NaN }), /ttlS/);
  const [touched] = await ranch.batch([{ op: 'touch', path: 'a', ttlS: 1 }]);
  assert.equal(touched?.ttlS, 1);
  for await (const change of ranch.watch('', { since: revision })) {
    assert.deepEqual([change.op, change.cause], ['delete', 'expiry']);
    break;
  }
});

/** Renews locks of an hour immediately, so that no test has to race their expiry. */
function renewQuickly(context: TestContext) {
  const real = setTimeout;
  const isRenewal = (ms: number) => ms > (1_000 * HOUR) / 4 && ms < (1_000 * HOUR) / 2;
  const shortened = (run: (...values: unknown[]) => void, ms: number, ...values: unknown[]) =>
    real(run, isRenewal(ms) ? 50 : ms, ...values);
  context.mock.method(globalThis, 'setTimeout', shortened);
}

async function nextRenewal(path: string) {
  const signal = AbortSignal.timeout(30_000);
  assert.ok(await ranch.touch(path, 2 * HOUR));
  while (hours(await ranch.read(path)) !== 1) await sleep(20, null, { signal });
}

test('a lock excludes others and is renewed', async (context) => {
  renewQuickly(context);
  const tokens: number[] = [];
  const work = (result: number) =>
    ranch.lock(
      'job',
      async ({ token }) => {
        tokens.push(token);
        await nextRenewal('job');
        await nextRenewal('job');
        tokens.push(token);
        return result;
      },
      { ttlS: HOUR },
    );
  assert.deepEqual(await Promise.all([1, 2, 3].map(work)), [1, 2, 3]);
  assert.ok(tokens.every((token, at) => token >= (tokens[at - 1] ?? 0)));
  assert.deepEqual([new Set(tokens).size, await ranch.read('job')], [3, null]);
});

test('a lock reports its holder, its loss, and errors of its work', async (context) => {
  renewQuickly(context);
  await assert.rejects(
    ranch.lock('job', () => Promise.reject(new RangeError())),
    RangeError,
  );
  const work = async ({ signal }: { signal: AbortSignal }) => {
    await assert.rejects(ranch.lock('job', Object, { waitS: 0 }), LockTimeoutError);
    await Promise.all([once(signal, 'abort'), ranch.write('job', 'taken over')]);
  };
  await assert.rejects(ranch.lock('job', work, { ttlS: HOUR, waitS: 0 }), LockLostError);
  assert.equal((await ranch.read('job'))?.text, 'taken over');
});

test('a lock is lost if the machine has slept for its time to live', async (context) => {
  const work = async ({ signal }: { signal: AbortSignal }) => {
    const later = Date.now() + 1_000 * HOUR;
    context.mock.method(Date, 'now', () => later);
    await once(signal, 'abort', { signal: AbortSignal.timeout(30_000) });
  };
  await assert.rejects(ranch.lock('job', work, { ttlS: HOUR }), LockLostError);
});
