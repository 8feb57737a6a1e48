// A client with several routers leaves one that has failed (R23). See also clients/cases.

import assert from 'node:assert/strict';
import dns from 'node:dns';
import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { Ranch } from 'ranch-client';
import { json, type Reply } from './server.js';

const DONE: Reply = { body: 'Updated 3 bytes', headers: { ETag: '"7"', 'X-Ranch-Revision': '7' } };
const SILENT: Reply = {};
const [SERVING, NOT_SERVING] = [json({ status: 'serving' }), json({ status: 'not serving' }, 503)];
/** No test reaches this timeout. */
const SETTINGS = { key: 'oats', timeout: 3_600_000 };

async function router(t: TestContext, answer: Reply, health = SERVING, host = '127.0.0.1', at = 0) {
  const received: IncomingHttpHeaders[] = [];
  const server = createServer(({ url, headers }, response) => {
    const isProbe = url?.startsWith('/health/serving');
    if (!isProbe) received.push(headers);
    const reply = isProbe ? health : answer;
    if (reply !== SILENT) response.writeHead(reply.status ?? 200, reply.headers).end(reply.body);
  });
  await once(server.listen(at, host), 'listening');
  t.after(() => server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  return { url: `http://${host}:${port}`, port, received };
}

test('each address of a name is used', async (t) => {
  const found = [{ address: '127.0.0.1' }, { address: '127.0.0.2' }];
  t.mock.method(dns.promises, 'lookup', async () => found);
  for (const answer of [SILENT, { status: 502 }]) {
    const bad = await router(t, answer, NOT_SERVING);
    const good = await router(t, DONE, SERVING, '127.0.0.2', bad.port);
    await new Ranch({ ...SETTINGS, url: `http://localhost:${bad.port}` }).write('a', 'hay');
    assert.equal(good.received[0]?.host, `localhost:${bad.port}`);
  }
});
