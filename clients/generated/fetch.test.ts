// openapi-fetch, with the types that openapi-typescript makes from the server's description.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import createClient from 'openapi-fetch';
import type { paths } from './schema.js';

// As in docs/reference/api.md.
const client = createClient<paths, 'application/json'>({
  baseUrl: process.env.RANCH_URL,
  headers: { Authorization: `Bearer ${process.env.RANCH_KEY}`, Accept: 'application/json' },
  bodySerializer: (body) => (typeof body === 'string' ? body : JSON.stringify(body)),
});

test('a text is written and read', async () => {
  const params = { path: { c: 'notes/tödo list' }, query: { p: crypto.randomUUID() } };
  const body = 'hay 🌾';
  const written = await client.PUT('/api/v2/write/{c}', { params, body, parseAs: 'text' });
  assert.equal(written.data, 'Updated 8 bytes');
  assert.equal((await client.GET('/api/v2/read/{c}', { params, parseAs: 'text' })).data, body);
});

test('a batch is listed page by page', async () => {
  const p = crypto.randomUUID();
  const paths = ['notes/a', 'notes/b', 'notes/c'];
  const writes = paths.map((c) => ({ op: 'write' as const, c, text: 'hay' }));
  const batch = await client.POST('/api/v2/batch', {
    params: { query: { p } },
    body: { ops: [...writes, { op: 'read', c: 'notes/a' }] },
  });
  assert.equal(batch.data?.results.at(-1)?.text, 'hay');
  const first = await client.GET('/api/v2/list', { params: { query: { p, limit: 2 } } });
  assert.ok(first.data?.next);
  const rest = await client.GET('/api/v2/list/{prefix}', {
    params: { path: { prefix: 'notes/' }, query: { p, after: first.data.next } },
  });
  assert.equal(rest.data?.next, null);
  const listed = [...first.data.results, ...rest.data.results].map((it) => it.coordinate);
  assert.deepEqual(listed, paths);
  assert.ok((await client.GET('/api/v2/phexts')).data?.results.some((it) => it.p === p));
});
