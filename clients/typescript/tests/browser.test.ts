// What a web page needs: free connections, and the right to send the client's headers.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { Ranch } from 'ranch-client';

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

test('waiters for a lock leave connections for its holder', async (t) => {
  Object.assign(globalThis, { location: { origin: 'http://localhost:1' } });
  t.after(() => Reflect.deleteProperty(globalThis, 'location'));
  const [ranch, send] = [new Ranch({ phext: `typescript-${randomUUID()}` }), fetch];
  let [polls, most] = [0, 0];
  t.mock.method(globalThis, 'fetch', (url: URL, init: RequestInit) => {
    if (!url.searchParams.has('wait')) return send(url, init);
    most = Math.max(most, ++polls);
    return send(url, init).finally(() => polls--);
  });
  await ranch.write('job', 'somebody', { ttlS: 2 });
  await Promise.all(Array.from({ length: 6 }, () => ranch.lock('job', Object)));
  assert.equal(most, 3);
});

test('web pages may send all headers of the client', async () => {
  const url = `${process.env.RANCH_URL}/api/v2/write/a`;
  const asked = ['authorization', 'content-type', 'idempotency-key', 'if-match', 'if-none-match'];
  asked.push('content-encoding', 'x-ranch-attempt', 'x-ranch-hash', 'x-ranch-size');
  const { headers } = await fetch(url, {
    method: 'OPTIONS',
    headers: { Origin: 'https://example.org', 'Access-Control-Request-Method': 'PUT' },
  });
  const allowed = headers.get('access-control-allow-headers')?.toLowerCase().split(', ') ?? [];
  assert.deepEqual(
    asked.filter((name) => !allowed.includes(name)),
    [],
  );
});
