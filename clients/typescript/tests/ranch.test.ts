// The client with a real ranch, at $RANCH_URL.

import assert from 'node:assert/strict';
import { beforeEach, test } from 'node:test';
import { ChangedError, canonical, type Entry, Ranch } from 'ranch-client';

const PATHS = [
  'notes/todo',
  'notes/2026/tödo list.md',
  '1.1.1/1.1.1/1.1.2',
  '50%',
  'a+b & c=d?e#f',
  'notes%2Ftodo',
  '日記/🐎',
  'agent.1.1/notes.x/1',
  'tasks/07',
];

let ranch: Ranch;
beforeEach(() => {
  ranch = new Ranch({ phext: `typescript-${crypto.randomUUID()}` });
});

async function list(pattern = '', options = {}): Promise<Entry[]> {
  const entries: Entry[] = [];
  for await (const entry of ranch.list(pattern, options)) entries.push(entry);
  return entries;
}

test('every path has its own scroll', async () => {
  for (const path of PATHS) await ranch.write(path, `text of ${path}`);
  for (const path of PATHS) assert.equal((await ranch.read(path))?.text, `text of ${path}`);
  const paths = (await list()).map((entry) => entry.path);
  assert.deepEqual(new Set(paths), new Set(PATHS.map(canonical)));
});

test('reading and writing', async () => {
  assert.equal(await ranch.read('notes/todo'), null);
  const first = await ranch.write('notes/todo', '\ufeffhay', { ifRevision: 0 });
  const second = await ranch.append('notes/todo', '\n🌾 oats');
  const scroll = await ranch.read('notes/todo');
  assert.deepEqual([scroll?.text, scroll?.revision], ['\ufeffhay\n🌾 oats', second]);
  assert.ok(Math.abs(Date.now() - (scroll?.modified?.getTime() ?? 0)) < 60_000);
  await assert.rejects(ranch.write('notes/todo', 'x', { ifRevision: first }), ChangedError);
  assert.equal(await ranch.delete('notes/todo', { ifRevision: second }), true);
  assert.equal(await ranch.delete('notes/todo'), false);
  assert.equal(await ranch.read('notes/todo', { stale: true }), null);
});

test('a missing text or an invalid condition leaves the scroll alone', async () => {
  await ranch.write('a', 'hay');
  for (const text of [undefined, null]) {
    await assert.rejects(ranch.write('a', text as never), TypeError);
  }
  await assert.rejects(ranch.batch([{ op: 'write', path: 'a', text: undefined as never }]), /text/);
  await assert.rejects(ranch.batch([{ op: 'delete', path: 'a', ifRevision: NaN }]), TypeError);
  assert.equal(await ranch.delete('*'), false);
  assert.equal((await ranch.read('a'))?.text, 'hay');
});

test('batches and lists', async () => {
  const many = Array.from({ length: 1_100 }, (_, i) => `many/${i + 1}`);
  await ranch.batch(many.map((path) => ({ op: 'write', path, text: 'x' })));
  const entries = await list('many/');
  assert.deepEqual(
    entries.map((entry) => entry.path),
    many,
  );
  assert.deepEqual((await list('many/', { limit: 2 })).length, 2);
  assert.equal((await list('many/', { after: 'many/50' })).length, 1_050);
  const ops = [
    { op: 'append', path: 'a', text: '1' },
    { op: 'read', path: 'a' },
    { op: 'delete', path: 'b', ifRevision: 5 },
  ] as const;
  await assert.rejects(ranch.batch([...ops]), { name: 'ChangedError', failed: 2 });
  const results = await ranch.batch([...ops], { atomic: false });
  assert.deepEqual(
    results.map(({ status, text }) => [status, text]),
    [
      [200, undefined],
      [200, '1'],
      [412, undefined],
    ],
  );
});

test('edits lose nothing', async () => {
  const edits = Array.from({ length: 30 }, (_, i) =>
    ranch.edit('log', async (text) => `${text}${i}\n`),
  );
  const revisions = await Promise.all(edits);
  const scroll = await ranch.read('log');
  assert.equal(new Set(scroll?.text.trim().split('\n')).size, 30);
  assert.equal(scroll?.revision, Math.max(...revisions));
  assert.equal(await ranch.edit('log', (text) => text), scroll?.revision);
  // @ts-expect-error: a function without a result
  const broken = ranch.edit('log', () => {});
  await assert.rejects(broken, /must return the new text/);
});

test('refusals are explained', async () => {
  await assert.rejects(ranch.read('2.2.2'), { status: 400, field: 'c', message: /malformed/ });
  await assert.rejects(ranch.write('a', '\x17'), /phext delimiter/);
  await assert.rejects(new Ranch({ key: 'wrong' }).read('a'), /does not know the key/);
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

test('folders are moved, deleted and restored', async () => {
  const paths = async (pattern: string, options = {}) =>
    (await list(pattern, options)).map((entry) => entry.path);
  await ranch.write('notes/a', 'hay');
  const before = await ranch.write('notes/b ü.md', 'oats');
  const { changes } = await ranch.move('notes/', 'old/', { dryRun: true });
  assert.deepEqual(
    changes.map(({ source, path }) => `${source} ${path}`),
    ['notes/a old/a', 'notes/b ü.md old/b ü.md'],
  );
  assert.equal((await ranch.move('notes/', 'old/')).created, 2);
  for await (const change of ranch.watch('old/', { since: before })) {
    assert.deepEqual(change.folderMove, { from: 'notes/', to: 'old/' });
    break;
  }
  await assert.rejects(ranch.copy('old/a', 'old/b ü.md'), /exists/);
  assert.equal((await ranch.deleteAll('old/')).deleted, 2);
  assert.deepEqual(await paths('old/', { deleted: true }), ['old/a', 'old/b ü.md']);
  assert.deepEqual(await paths('', { at: before }), ['notes/a', 'notes/b ü.md']);
  const [read] = await ranch.batch([{ op: 'read', path: 'notes/a' }], { at: before });
  assert.equal(read?.text, 'hay');
  const differences: string[] = [];
  for await (const { change } of ranch.diff('', before)) differences.push(change);
  assert.deepEqual(differences, ['deleted', 'deleted']);
  assert.equal((await ranch.restoreAll('*', before)).created, 2);
  assert.deepEqual(await paths(''), ['notes/a', 'notes/b ü.md']);
  const { erasure } = await ranch.eraseVersions('old/a');
  assert.deepEqual(
    erasure?.erased.map(({ path }) => path),
    ['old/a', 'notes/a'],
  );
  assert.ok(erasure?.kept.some(({ path, reason }) => path === 'notes/a' && reason === 'current'));
  await ranch.write('notes/a', 'straw');
  assert.equal(await ranch.eraseHistory('notes/a'), 1);
});

test('the history of a folder is erased', async () => {
  for (const path of ['users/103', 'users/103/a', 'users/103/b', 'users/1030/a']) {
    await ranch.write(path, 'secret');
  }
  await ranch.deleteAll('users');
  await assert.rejects(ranch.eraseVersions('users/103'), /is a folder/);
  assert.equal(await ranch.eraseHistory('users/103', { recursive: false }), 1);
  assert.equal(await ranch.eraseHistory('users/103', { recursive: true }), 2);
  assert.equal(await ranch.eraseHistory('users/1030/a'), 1);
});

test('a move updates links, and is undone', async () => {
  await ranch.write('links/Plan.md', 'hay');
  await ranch.write('links/Home.md', '[[Plan]]');
  const move = (dryRun: boolean) =>
    ranch.move('links/Plan.md', 'links/Goals.md', { updateLinks: true, dryRun });
  const at = 'links/Home.md';
  const expected = [{ path: at, coordinate: at, old: 'Plan', new: 'Goals' }];
  assert.deepEqual((await move(true)).linkChanges, expected);
  const done = await move(false);
  assert.equal(done.links, 1);
  await ranch.write('links/Later.md', 'oats');
  const undone = await ranch.restoreAll('*', done.undoAt, { until: done.revision });
  assert.deepEqual([undone.created, undone.replaced, undone.deleted], [1, 1, 1]);
});
