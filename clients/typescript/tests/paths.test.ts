// Paths are read as the server reads them. It is tested with the same examples.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';
import { canonical, literal, Ranch } from 'ranch-client';
import { serve } from './server.js';

interface Vector {
  given: string;
  canonical?: string;
  url?: string;
  error?: boolean;
}

// The test runs in the folder of the built application.
const vectors: Vector[] = JSON.parse(await readFile('vectors.json', 'utf8'));

test('addresses have the form of the server', () => {
  assert.ok(vectors.length > 50);
  for (const { given, ...expected } of vectors) {
    if (expected.error) assert.throws(() => canonical(given), /malformed/, given);
    else assert.equal(canonical(given), expected.canonical);
  }
});

test('names are literal', () => {
  const names = ['notes/a.md', 'a*/', '1.2/', 'v1.2', '%2A'];
  assert.deepEqual(names.map(literal), ['notes/a.md', './a*/', './1.2/', './v1.2', './%2A']);
});

test('addresses survive URLs', async () => {
  const valid = vectors.filter((vector) => vector.url);
  const requests = await serve(
    valid.map(() => ({ status: 200, body: 'x', headers: { ETag: '"1"' } })),
    async (url) => {
      const ranch = new Ranch({ url });
      for (const { given } of valid) await ranch.read(given);
    },
  );
  const urls = requests.map((request) => request.path.replace('/api/v2/read/', ''));
  assert.deepEqual(
    urls,
    valid.map((vector) => vector.url),
  );
});

test('no path leads to another endpoint', async () => {
  const ranch = new Ranch();
  for (const path of ['../delete/notes', 'a/../../x', '..', '', '/']) {
    await assert.rejects(ranch.read(path), /malformed path/);
  }
});
