// Bytes that are damaged between the explorer and a real ranch are never stored or saved. The pages
// lack `crypto.subtle`, as on an origin without HTTPS.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';
import { open, press, ranch, setUp, skip } from './real.mjs';

/** @typedef {import('playwright-core').Page} Page */

setUp(1);

const MARK = 'QQQQ';
const VIDEO = Buffer.concat([randomBytes(1 << 20), Buffer.from(MARK), randomBytes(1 << 20)]);

/** @param {string} hash */
async function openInsecure(hash) {
  const page = await open(hash);
  await page.evaluate(() => Object.defineProperty(crypto, 'subtle', { value: undefined }));
  return page;
}

/**
 * Changes a bit in the first request or response that has the mark.
 * @param {Page} page
 * @param {'request' | 'response'} direction
 * @param {string} [routes] a regular expression
 */
async function flipOnce(page, direction, routes = 'files|uploads|batch|write') {
  const flips = { count: 0 };
  /** @param {Buffer | null} bytes */
  const flipped = (bytes) => {
    const at = flips.count ? -1 : (bytes?.indexOf(MARK) ?? -1);
    if (!bytes || at < 0) return undefined;
    flips.count += 1;
    return Buffer.from(bytes).fill('P', at, at + 1);
  };
  await page.route(new RegExp(`/api/v2/(${routes})`), async (route) => {
    if (direction === 'request')
      return route.continue({ postData: flipped(route.request().postDataBuffer()) });
    const response = await route.fetch();
    return route.fulfill({ response, body: flipped(await response.body()) });
  });
  return flips;
}

/** @type {(p: string, address: string) => Promise<Buffer>} */
async function stored(p, address) {
  const headers = { authorization: `Bearer ${ranch.keys.demo}` };
  const response = await fetch(`${ranch.url}api/v2/files/${address}?p=${p}`, { headers });
  return Buffer.from(await response.arrayBuffer());
}

/** @type {(page: Page, buffer: Buffer) => Promise<void>} */
async function uploadRide(page, buffer) {
  await press(page, 'Upload');
  const chooser = page.waitForEvent('filechooser');
  await press(page, 'Upload files');
  await (await chooser).setFiles({ name: 'ride.bin', mimeType: 'video/mp4', buffer });
  await page.locator('dialog').getByRole('button', { name: 'Upload' }).click();
  await page.locator('dialog').waitFor({ state: 'detached' });
}

for (const [p, buffer] of Object.entries({
  small: Buffer.from(MARK.repeat(3), 'base64'),
  large: VIDEO,
})) {
  test(`a damaged upload is sent again: ${p}`, { skip }, async () => {
    await ranch.write(p, { 'a.md': 'a' });
    const page = await openInsecure(`#${p}`);
    const flips = await flipOnce(page, 'request');
    await uploadRide(page, buffer);
    assert.equal(flips.count, 1);
    assert.ok(buffer.equals(await stored(p, 'ride.bin')));
  });
}

test('an upload that the server has dropped starts over', { skip }, async () => {
  await ranch.write('dropped', { 'a.md': 'a' });
  const page = await openInsecure('#dropped');
  let drops = 0;
  await page.route(/\/api\/v2\/uploads/, async (route) => {
    const params = new URL(route.request().url()).searchParams;
    if (!drops && Number(params.get('offset')) > 1 << 20) {
      drops += 1;
      const upload = `uploads/ride.bin?p=dropped&upload=${params.get('upload')}`;
      await ranch.api(upload, { method: 'DELETE' });
    }
    return route.continue();
  });
  await uploadRide(page, VIDEO);
  assert.equal(drops, 1);
  assert.ok(VIDEO.equals(await stored('dropped', 'ride.bin')));
});

test('a damaged note is saved again', { skip }, async () => {
  await ranch.write('note', { 'a.md': 'a' });
  const page = await openInsecure('#note/a.md');
  const flips = await flipOnce(page, 'request');
  await press(page, 'Edit');
  await page.locator('textarea').fill(MARK);
  await press(page, 'Save');
  await page
    .locator('.text')
    .getByText(/^.QQQ$/)
    .waitFor();
  assert.deepEqual([flips.count, String(await stored('note', 'a.md'))], [1, MARK]);
});

test('a damaged download is not saved, even if it has no hash', { skip }, async () => {
  const long = 'hay\n'.repeat(9 << 18);
  await ranch.api('files/ride.bin?p=down', { method: 'PUT', body: VIDEO });
  await ranch.api('files/long.txt?p=down', { method: 'PUT', body: long });
  await ranch.api('insert?p=down&c=long.txt', { method: 'POST', body: MARK });
  for (const [address, expected] of Object.entries({
    'ride.bin': VIDEO,
    'long.txt': Buffer.from(long + MARK),
  })) {
    const page = await openInsecure(`#down/${address}`);
    await flipOnce(page, 'response', 'files');
    const button = page.getByRole('button', { name: /^Download(,| all)/ });
    await button.click();
    const outcome = page.getByText(/Downloaded\.|damaged on the way|broke off/);
    assert.notEqual(await outcome.innerText(), 'Downloaded.');
    const download = page.waitForEvent('download');
    await button.click();
    assert.ok(expected.equals(await readFile(await (await download).path())));
  }
});
