// Transfers of Blobs and streams skip what the other side has. See also clients/cases.

import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { ChangedError, type Download, Ranch } from 'ranch-client';
import { withRelay } from './relay.js';

const VIDEO = new Uint8Array(randomBytes(3 << 20));
const EDITED = new Blob([VIDEO.subarray(0, 1_500_000), 'a new line\n', VIDEO.subarray(1_500_000)]);

const connect = (url?: string) => new Ranch({ url, phext: `typescript-${randomUUID()}` });

async function assertHas(download: Download | null, expected: Blob): Promise<void> {
  const found = Buffer.from(await new Response(download?.body).arrayBuffer());
  assert.ok(found.equals(Buffer.from(await expected.arrayBuffer())));
}

test('positions match the golden ones', async () => {
  const { cut } = await import(new URL('parts.js', import.meta.resolve('ranch-client')).href);
  const lengths = async (bytes: Uint8Array<ArrayBuffer>) => {
    const parts: { start: number; end: number }[] = await cut(new Blob([bytes]));
    return parts.map(({ start, end }) => end - start);
  };
  // The generator of proto/src/parts.rs.
  let state = 1;
  const noise = Uint8Array.from({ length: 400_000 }, () => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return state >>> 24;
  });
  assert.deepEqual(await lengths(noise), [84_832, 56_512, 47_292, 37_670, 127_552, 46_142]);
  assert.deepEqual(await lengths(new Uint8Array(600_000)), [262_144, 262_144, 75_712]);
});

test('only what the other side lacks is transferred', () =>
  withRelay(async (relay) => {
    const [ranch, stop] = [connect(relay.url), new AbortController()];
    const onProgress = (done: number, size: number) => done > size / 2 && stop.abort();
    await assert.rejects(ranch.upload('ride.mp4', VIDEO, { onProgress, signal: stop.signal }));
    await relay.set('count');
    await ranch.upload('ride.mp4', VIDEO);
    assert.ok((await relay.set('count')) < VIDEO.length * 0.6);
    const incomplete = new Blob([VIDEO.subarray(0, 2 << 20)]);
    await assertHas(await ranch.download('ride.mp4', { base: incomplete }), new Blob([VIDEO]));
    assert.ok((await relay.set('count')) < VIDEO.length * 0.6);
    await ranch.upload('ride.mp4', EDITED);
    await assertHas(await ranch.download('ride.mp4', { base: new Blob([VIDEO]) }), EDITED);
    assert.ok((await relay.set('none')) < 1_500_000);
  }));

test('attributes travel with a file', async () => {
  const [ranch, mtime] = [connect(), new Date('2019-05-06T07:08:09.123Z')];
  for (const bytes of [new Uint8Array(), VIDEO]) {
    const [path, options] = [`${bytes.length}.bin`, { executable: true, ifRevision: 0 }];
    const file = new File([bytes], path, { lastModified: mtime.getTime(), type: 'video/x-horse' });
    await ranch.upload(path, file, options);
    const [listed, download] = [(await ranch.list(path).next()).value, await ranch.download(path)];
    for (const found of [listed, download]) {
      const expected = [mtime, true, 'video/x-horse', 32];
      assert.deepEqual(
        [found?.mtime, found?.executable, found?.mediaType, found?.hash?.length],
        expected,
      );
    }
    await assertHas(download, file);
    await assert.rejects(ranch.upload(path, file, options), ChangedError);
  }
  assert.equal(await ranch.download('missing'), null);
});

test('a large Blob keeps its type, and a stored web page is a result', async () => {
  const [ranch, page] = [
    new Ranch({ phext: randomUUID() }),
    Buffer.alloc(100_000, '<\xff', 'latin1'),
  ];
  await ranch.writeFile('a', new Blob([page], { type: 'text/html' }));
  const file = await ranch.readFile('a');
  assert.deepEqual([file?.mediaType, file?.data.length], ['text/html', page.length]);
  await ranch.writeFile('d', new Blob([VIDEO], { type: 'image/webp' }));
  assert.equal((await ranch.readFile('d'))?.mediaType, 'image/webp');
  await assert.rejects(new Ranch({ key: 'wrong' }).writeFile('a', page), /HTTP 401/);
});
