// The console of a ranch with three zones, whose router serves HTTPS and whose nodes use TLS.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { violations } from './browser.mjs';
import { until } from './ranch.mjs';
import { answer, click, open, ranch, setUp, skip, told } from './real.mjs';

setUp(2, { zones: ['east', 'north', 'west'], hasTls: true });

/** The browser does not know the ranch's own CA. */
const TRUSTING = { ignoreHTTPSErrors: true };
/** @param {string} path */
const admin = async (path) => JSON.parse(await ranch.api(`admin/${path}`));

test('a tenant gets a home zone, and its notes stay live over HTTPS', { skip }, async () => {
  await ranch.write('notes', { 'a.md': 'Hay' });
  const page = await open('#?view=cluster&tab=tenants&id=demo', ranch.keys.admin, TRUSTING);
  assert.match(page.url(), /^https:/);
  await click(page, 'Set home zone');
  await answer(page, 'south');
  await page.getByText('No node is in this zone. Choose one of east, north, west.').waitFor();
  await page.getByLabel('Zone', { exact: true }).fill('west');
  await click(page, 'Save');
  await told(page, 'Home zone of demo: done.');
  await page.getByText('home zone west').waitFor();
  assert.equal((await admin('tenants/demo')).home_zone, 'west');

  await page.getByRole('link', { name: 'Open its notes' }).click();
  await page.getByRole('link', { name: 'notes', exact: true }).click();
  await page.locator('.text').getByText('Hay').waitFor();
  await ranch.write('notes', { 'a.md': 'Oats' });
  await page.locator('.text').getByText('Oats').waitFor();
});

test('the overview has zones and certificates, and a risky drain can go on', { skip }, async () => {
  await until(async () => (await admin('cluster')).status === 'ok');
  const page = await open('', ranch.keys.admin, TRUSTING);
  await page.getByText('the zone east or north or west').waitFor();
  await page.getByText(/first to expire: .* of /).waitFor();
  assert.deepEqual(await violations(page), []);

  const pid = await ranch.kill(1, 'SIGSTOP');
  try {
    await page.getByText('not the zone north or west').waitFor();
    await click(page, 'Drain node2');
    await answer(page, '');
    const error = await page.locator('dialog .bad').innerText();
    assert.match(error, /would have no majority.*To go on, tick “Drain it/);
    assert.doesNotMatch(error, /--force|`/);
    await page.keyboard.press('Space');
    await answer(page, '');
    await told(page, 'node2');
  } finally {
    process.kill(pid, 'SIGCONT');
  }
});
