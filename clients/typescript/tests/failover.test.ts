// A client with several routers leaves one that has failed (R23).

import assert from 'node:assert/strict';
import dns from 'node:dns';
import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { Ranch } from 'ranch-client';
import { events, json, type Reply } from './server.js';

const DONE: Reply = { body: 'Updated 3 bytes', headers: { ETag: '"7"', 'X-Ranch-Revision': '7' } };
const SILENT: Reply = {};
const [MAJORITY, MINORITY] = [json({ nodes: 3, nodes_up: 2 }), json({ nodes: 3, nodes_up: 1 })];
/** No test reaches this timeout. */
const SETTINGS = { key: 'oats', timeout: 3_600_000 };

const problem = (status: number, kind: string, detail: string) =>
  json({ type: `urn:ranch:error:${kind}`, detail }, status);

async function router(
  t: TestContext,
  answer: Reply,
  health = MAJORITY,
  host = '127.0.0.1',
  at = 0,
) {
  const received: IncomingHttpHeaders[] = [];
  const server = createServer(({ url, headers }, response) => {
    if (headers.authorization) received.push(headers);
    const reply = url === '/health' ? health : answer;
    if (reply !== SILENT) response.writeHead(reply.status ?? 200, reply.headers).end(reply.body);
  });
  await once(server.listen(at, host), 'listening');
  t.after(() => server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  return { url: `http://${host}:${port}`, port, received };
}

test('a write moves on with its idempotency key', async (t) => {
  const cases: [Reply, Reply][] = [
    [SILENT, SILENT],
    [SILENT, MINORITY],
    [{ status: 502 }, MAJORITY],
    [problem(503, 'unavailable', 'the ranch cannot answer at the moment'), MAJORITY],
  ];
  for (const [answer, health] of cases) {
    const [bad, good] = [await router(t, answer, health), await router(t, DONE)];
    const ranch = new Ranch({ ...SETTINGS, url: [bad.url, good.url] });
    assert.deepEqual([await ranch.write('a', 'hay'), await ranch.write('b', 'hay')], [7, 7]);
    const keys = bad.received.map((it) => it['idempotency-key']);
    assert.deepEqual(keys, [good.received[0]?.['idempotency-key']]);
  }
});

test('a watch moves on', async (t) => {
  const change = { revision: 7, op: 'write', coordinate: 'a', modified: '2026-01-02T03:04:05Z' };
  const [bad, good] = [
    await router(t, SILENT, MINORITY),
    await router(t, events(['change', change])),
  ];
  const watch = new Ranch({ ...SETTINGS, url: `${bad.url}, ${good.url}` }).watch('', { since: 6 });
  assert.equal((await watch.next()).value?.path, 'a');
  await watch.return(undefined);
});

test('limits of the tenant cause no failover', async (t) => {
  for (const limit of [problem(429, 'rate-limited', 'slow'), problem(503, 'overloaded', 'busy')]) {
    const [own, other] = [await router(t, limit), await router(t, DONE)];
    const ranch = new Ranch({ ...SETTINGS, url: [own.url, other.url], patience: 200 });
    await assert.rejects(ranch.write('a', 'hay'));
  }
});

test('each address of a name is used', async (t) => {
  const found = [{ address: '127.0.0.1' }, { address: '127.0.0.2' }];
  t.mock.method(dns.promises, 'lookup', async () => found);
  for (const answer of [SILENT, { status: 502 }]) {
    const bad = await router(t, answer, MINORITY);
    const good = await router(t, DONE, MAJORITY, '127.0.0.2', bad.port);
    await new Ranch({ ...SETTINGS, url: `http://localhost:${bad.port}` }).write('a', 'hay');
    assert.equal(good.received[0]?.host, `localhost:${bad.port}`);
  }
});

test('each URL in a list needs its scheme', () => {
  for (const url of ['https://a.test,b.test', []]) {
    assert.throws(() => new Ranch({ ...SETTINGS, url }), /begin it with/);
  }
});
