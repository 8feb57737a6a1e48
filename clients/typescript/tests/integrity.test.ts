// No transfer succeeds with damaged bytes, or with a mixture of two versions. See also clients/cases.

import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { openAsBlob } from 'node:fs';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { type Download, Ranch } from 'ranch-client';
import { withRelay } from './relay.js';

/** The relay changes a bit of this text. It is repeated, because the relay reads in pieces. */
const MARK = 'QQQQ';
const SMALL = Buffer.from(MARK.repeat(3));
const LARGE = Buffer.concat([randomBytes(2 << 20), SMALL, randomBytes(1 << 20)]);
const OTHER = Buffer.from(LARGE).reverse();

const { Hasher } = await import(new URL('xxh3.js', import.meta.resolve('ranch-client')).href);

const connect = (url?: string) => new Ranch({ url, phext: `typescript-${randomUUID()}` });
const bytesOf = async (download: Download | null) =>
  Buffer.from(await new Response(download?.body).arrayBuffer());

async function assertStored(ranch: Ranch, expected: Buffer): Promise<void> {
  assert.ok(expected.equals((await ranch.readFile('a.bin'))?.data ?? new Uint8Array()));
}

/** Contents that change without notice, as the files of some runtimes do. */
class Changing extends Blob {
  bytesNow = LARGE;

  constructor() {
    super([LARGE]);
  }

  override slice(start?: number, end?: number): Blob {
    return new Blob([this.bytesNow.subarray(start, end)]);
  }
}

test('XXH3-128 equals that of the reference implementation', async () => {
  const hashes = JSON.parse(await readFile('tests/hashes.json', 'utf8'));
  for (const [length, expected] of Object.entries(hashes)) {
    const bytes = Uint8Array.from({ length: Number(length) }, (_, i) => (i * i + 200) % 251);
    const [first, second] = [
      bytes.subarray(0, bytes.length >> 2),
      bytes.subarray(bytes.length >> 2),
    ];
    assert.equal(new Hasher().update(first).update(second).digest(), expected, length);
  }
});

test('a damaged download fails, even without a hash and crypto.subtle', (t) =>
  withRelay(async (relay) => {
    const [ranch, long] = [connect(relay.url), Buffer.from('hay\n'.repeat(1 << 20))];
    t.mock.getter(Object.getPrototypeOf(crypto), 'subtle', () => undefined);
    await ranch.upload('small', SMALL);
    await ranch.upload('large.bin', LARGE);
    await ranch.upload('appended', long);
    await ranch.append('appended', String(SMALL));
    const all = { small: SMALL, 'large.bin': LARGE, appended: Buffer.concat([long, SMALL]) };
    for (const [path, data] of Object.entries(all)) {
      await relay.set(`flip-response=${MARK}`);
      const download = await ranch.download(path);
      assert.equal(download?.hash === undefined, path === 'appended');
      await assert.rejects(bytesOf(download), { kind: 'damaged' });
      assert.ok(data.equals(await bytesOf(await ranch.download(path))));
    }
  }));

test('contents that change during an upload, or between two, are not mixed', async () => {
  const [ranch, blob, stop] = [connect(), new Changing(), new AbortController()];
  const change = (done: number) => {
    if (done) blob.bytesNow = OTHER;
  };
  await assert.rejects(ranch.upload('a.bin', blob, { onProgress: change }), /has changed/);
  assert.equal(await ranch.readFile('a.bin'), null);
  blob.bytesNow = LARGE;
  const onProgress = (done: number, size: number) =>
    done > size / 2 ? stop.abort() : change(done);
  await assert.rejects(ranch.upload('a.bin', blob, { onProgress, signal: stop.signal }));
  await ranch.upload('a.bin', LARGE);
  await assertStored(ranch, LARGE);
});

test('a file that changes during its upload is not stored', async (t) => {
  const [ranch, folder] = [connect(), await mkdtemp(join(tmpdir(), 'upload-'))];
  t.after(() => rm(folder, { recursive: true }));
  const file = join(folder, 'a.bin');
  for (const data of [SMALL, LARGE]) {
    await writeFile(file, data);
    const blob = await openAsBlob(file);
    await writeFile(file, 'hay');
    await assert.rejects(ranch.upload('a.bin', blob), { name: 'NotReadableError' });
  }
  assert.equal(await ranch.readFile('a.bin'), null);
});

test('a download keeps its version, and fails if its base changes', async () => {
  const [ranch, base] = [connect(), new Changing()];
  await ranch.upload('a.bin', LARGE);
  const onProgress = () => {
    base.bytesNow = OTHER;
  };
  const mixed = await ranch.download('a.bin', { base, onProgress });
  await assert.rejects(bytesOf(mixed), { kind: 'damaged' });
  const download = await ranch.download('a.bin');
  await ranch.upload('a.bin', OTHER);
  assert.ok(LARGE.equals(await bytesOf(download)));
});
