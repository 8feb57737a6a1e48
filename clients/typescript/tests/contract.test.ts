// Searches, watches, histories and phexts: what is sent, and what answers mean.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Change, GoneError, Ranch } from 'ranch-client';
import { DROPPED, events, json, serve } from './server.js';

const modified = '2026-01-02T03:04:05Z';
const MODIFIED = new Date(modified);

function change(revision: number, text?: string): [string, { revision: number }] {
  const place = { p: 'notes', coordinate: 'a/b', bytes: 5, modified };
  return ['change', { revision, ...{ op: 'write', ...place, text } }];
}

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}

test('a search can demand a similarity', async () => {
  const hit = { p: 'notes', coordinate: 'a', revision: 1, score: 0, offset: 0, parts: ['hay'] };
  const replies = [json({ results: [{ ...hit, similarity: 0 }], next: null })];
  const [request] = await serve(replies, async (url) => {
    const options = { match: 'any', order: 'similarity', minSimilarity: 0 } as const;
    const [found] = await collect(new Ranch({ url }).search('oats', options));
    assert.equal(found?.similarity, 0);
  });
  const params = { q: 'oats', match: 'any', order: 'similarity', min_similarity: '0', limit: '20' };
  assert.deepEqual(request?.params, params);
});

test('searches have pages until the limit', async () => {
  const hit = { p: 'notes', coordinate: 'a', score: 3.5, offset: 4, parts: ['buy ', 'hay', ''] };
  const hits = (...revisions: number[]) => revisions.map((revision) => ({ ...hit, revision }));
  const replies = [
    json({ results: hits(1, 2), next: 'x', complete: true }),
    json({ results: [], next: 'y', complete: false }),
    json({ results: hits(3), next: 'z', complete: true }),
    json({ results: [], next: null }),
  ];
  const requests = await serve(replies, async (url) => {
    const ranch = new Ranch({ url });
    const found = await collect(ranch.search('hay', { pattern: 'n/', phext: 'notes', limit: 3 }));
    assert.deepEqual(found[0], {
      phext: 'notes',
      path: 'a',
      score: 3.5,
      revision: 1,
      offset: 4,
      parts: ['buy ', 'hay', ''],
    });
    assert.equal(found.length, 3);
    await collect(ranch.search('ha+y', { regex: true, case: true, order: 'newest' }));
  });
  assert.deepEqual(
    requests.map((request) => request.params),
    [
      { p: 'notes', q: 'hay', in: 'n/', limit: '3' },
      { p: 'notes', q: 'hay', in: 'n/', limit: '1', after: 'x' },
      { p: 'notes', q: 'hay', in: 'n/', limit: '1', after: 'y' },
      { re: 'ha+y', case: 'true', order: 'newest', limit: '20' },
    ],
  );
});

test('histories, earlier texts and phexts', async () => {
  const phext = { p: 'notes', scrolls: 3, bytes: 120, revision: 17, modified };
  const replies = [
    json({ results: [{ revision: 9, op: 'append', bytes: 5, modified }], next: null }),
    { body: '\ufeffhello', headers: { 'X-Ranch-Revision': '8' } },
    { body: 'Restored 5 bytes', headers: { 'X-Ranch-Revision': '10' } },
    json({ results: [phext], next: null }),
  ];
  const requests = await serve(replies, async (url) => {
    const ranch = new Ranch({ url });
    const versions = await collect(ranch.history('notes/todo'));
    assert.deepEqual(versions, [{ revision: 9, op: 'append', size: 5, modified: MODIFIED }]);
    const scroll = await ranch.read('notes/todo', { at: MODIFIED });
    assert.deepEqual(scroll, { path: 'notes/todo', text: '\ufeffhello', revision: 8 });
    assert.equal(await ranch.restore('notes/todo', 8), 10);
    assert.deepEqual(await collect(ranch.phexts()), [
      { name: 'notes', scrolls: 3, size: 120, revision: 17, modified: MODIFIED },
    ]);
  });
  assert.equal(requests[1]?.params.at, '2026-01-02T03:04:05.000Z');
  assert.deepEqual([requests[2]?.method, requests[2]?.params.at], ['POST', '8']);
  assert.ok(requests[2]?.headers['idempotency-key']);
});

test('a watch resumes after the last event', async () => {
  const ready: number[] = [];
  const seen: Change[] = [];
  const replies = [
    events(change(3, 'hay\u2028oats\n'), ['ready', { revision: 4 }]),
    DROPPED,
    { status: 503, headers: { 'Retry-After': '0' } },
    events(['bookmark', { revision: 8 }], ['ready', { revision: 8 }]),
    { ...events(change(9, 'oats')), stays: true },
  ];
  const requests = await serve(replies, async (url) => {
    const options = { since: 0, texts: true, every: true, onReady: ready.push.bind(ready) };
    for await (const event of new Ranch({ url }).watch('notes/', options)) {
      seen.push(event);
      if (seen.length === 2) break;
    }
  });
  assert.deepEqual(seen[0], {
    revision: 3,
    op: 'write',
    phext: 'notes',
    path: 'a/b',
    size: 5,
    modified: MODIFIED,
    text: 'hay\u2028oats\n',
  });
  assert.deepEqual([seen[1]?.revision, ready], [9, [4]]);
  assert.deepEqual(requests[0]?.params, {
    p: 'index',
    in: 'notes/',
    from: '0',
    texts: 'true',
    every: 'true',
  });
  const later = requests.slice(1).map((request) => request.params.from);
  assert.deepEqual(later, ['4', '4', '4', '8']);
});

test('a listing resumes with its cursor', async () => {
  const [name, data] = change(3);
  const listed = { ...data, cursor: '3-90' };
  const replies = [events([name, listed]), events(change(91))];
  const requests = await serve(replies, async (url) => {
    const watch = new Ranch({ url }).watch('', { since: '2-90' });
    assert.equal((await watch.next()).value?.cursor, '3-90');
    assert.equal((await watch.next()).value?.cursor, undefined);
    await watch.return(undefined);
  });
  const cursors = requests.map((request) => request.params.from);
  assert.deepEqual(cursors, ['2-90', '3-90']);
});

test('a signal ends a watch that waits', async () => {
  await serve([{ ...events(change(3)), stays: true }], async (url) => {
    const signal = AbortSignal.timeout(200);
    const watch = new Ranch({ url }).watch('', { signal });
    assert.equal((await watch.next()).value?.revision, 3);
    await assert.rejects(watch.next(), { name: 'TimeoutError' });
  });
});

test('a watch ends with a final refusal', async () => {
  const gone = { type: 'urn:ranch:error:gone', detail: 'begin again with from=0', revision: 99 };
  await serve([json(gone, 410), { status: 401, body: 'Unauthorized' }], async (url) => {
    const ranch = new Ranch({ url });
    await assert.rejects(ranch.watch('', { since: 5 }).next(), (error: GoneError) => {
      assert.ok(error instanceof GoneError);
      assert.equal(error.revision, 99);
      return true;
    });
    await assert.rejects(ranch.watch().next(), /does not know the key/);
  });
});
