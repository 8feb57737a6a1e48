// No form is a dead end: its errors name their field, and what they suggest can be done in it.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { violations } from './browser.mjs';
import { Owner } from './owners.mjs';
import { answer, click, open, PHONE, ranch, setUp, skip, told } from './real.mjs';

/** @typedef {import('playwright-core').Page} Page */

setUp(1, { nodes: 1 });

/** 3 MiB that share no part with another text. */
const noise = () => randomBytes(3 << 19).toString('hex');
const FLAGS = /--\w|=true|`|_mb|_per_/;
/** @param {Page} page */
const error = (page) => page.locator('dialog [role=alert].bad:not(:empty)').innerText();
/** @param {Owner} owner */
const openConsole = ({ id }) => open(`#?view=cluster&tab=tenants&id=${id}`, ranch.keys.admin);

test('a tenant that has changed since its archive can be deleted', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Hay' });
  await ranch.command('tenant', 'archive', ann.id, ranch.file('archive.tar'));
  await ranch.api(`admin/tenants/${ann.id}/restore`, { method: 'POST' });
  await ann.write({ 'b.md': 'Later' });
  const page = await openConsole(ann);
  await click(page, 'Delete');
  await answer(page, ann.id);
  const message = await error(page);
  assert.doesNotMatch(message, FLAGS);
  const [, box = ''] = /has changed since its last archive.*tick “(.*)”/.exec(message) ?? [];
  await page.getByLabel(box, { exact: true }).check();
  await click(page, 'Delete');
  await told(page, /Deleted|is being deleted/);
});

test('the limits form names the field of a bad number, and forgets the error', {
  skip,
}, async () => {
  const ann = await Owner.with({ 'a.md': noise() });
  await ann.write({ 'a.md': noise() });
  const page = await openConsole(ann);
  await page.getByText('3.0 MiB').waitFor();
  await click(page, 'Set limits');
  for (const [label, value, expected] of /** @type {const} */ ([
    ['Calls per day', '1.5', /^Calls per day must be a whole number\.$/],
    ['Calls per day', '1e30', /^Calls per day must be smaller\.$/],
    ['Quota in MiB', '-1', /^Quota in MiB must not be negative\.$/],
    ['Weight under load', '1001', /^Weight under load must be a whole number from 1 to 1000\.$/],
    ['Valid child keys', '1001', /^Valid child keys must be/],
    ['Quota in MiB', '3.1', /earlier versions.*To go on, tick “Force a lower quota/],
  ])) {
    await page.getByLabel(label).fill(value);
    await click(page, 'Save');
    assert.match(await error(page), expected);
    assert.doesNotMatch(await error(page), FLAGS);
    await page.getByLabel(label).fill('');
    assert.equal(await page.locator('dialog [role=alert]').textContent(), '');
  }
  await page.getByLabel('New child keys per hour').fill('3000');
  await click(page, 'Save');
  await told(page, 'Limits of');
  assert.equal(JSON.parse(await ranch.api(`admin/tenants/${ann.id}`)).child_keys_per_hour, 3000);
});

test('folders are merged only on request', { skip }, async () => {
  const ann = await Owner.with({ 'a/1.md': '1', 'b/2.md': '2', x: 'x', 'x/3.md': '3' });
  const page = await open('#p/a/1.md', ann.key);
  await page.locator('.tree [data-key="a/"]').press('F2');
  await answer(page, 'b');
  assert.equal(await error(page), 'b/ already exists. To go on, tick “Merge the two folders”.');
  assert.ok('a/1.md' in (await ann.texts()));
  await page.keyboard.press('Space');
  await answer(page, '');
  await told(page, 'Moved');

  // A note may have the name of a folder.
  await page.locator('.tree [data-key="x"]').press('F2');
  await answer(page, 'y');
  assert.match(await error(page), /untick “Update links”/);
  await page.getByLabel('Update links').uncheck();
  await click(page, 'Rename');
  await told(page, 'Moved x to y');
  assert.deepEqual(await ann.texts(), { 'b/1.md': '1', 'b/2.md': '2', 'x/3.md': '3', y: 'x' });
});

test('a deletion can go on after the note has changed, and promises one thing', {
  skip,
}, async () => {
  const ann = await Owner.with({ 'a.md': 'Old', 'b.md': '.' });
  const page = await open('#p/a.md', ann.key);
  await page.locator('.tree [data-key="a.md"]').press('Delete');
  await page.locator('dialog .danger:not([aria-disabled])').waitFor();
  await ann.write({ 'a.md': 'New' });
  await click(page, 'Delete');
  await page.getByText(/has changed.*Confirm again/).waitFor();
  await click(page, 'Delete');
  await told(page, 'Deleted a.md');
  await click(page, 'Actions for this phext');
  await click(page, 'Delete this phext');
  await page.getByText('You can bring it back').waitFor();
  assert.doesNotMatch(await page.locator('dialog').innerText(), /cannot be undone/);
});

test('Esc spares a new key until it is copied, and Revoke covers nothing', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': '.' });
  const page = await open('', ann.key, { viewport: { width: 1280, height: 800 } });
  const showKeys = async () => {
    await click(page, 'Settings');
    await click(page, 'Keys');
    await page.locator('dialog .preview > *').waitFor();
  };
  await showKeys();
  await click(page, 'New key');
  await page.getByLabel('Label').fill('The agent that tidies the notes of the spring meeting');
  await page.getByLabel('Days until it expires').fill('30');
  await click(page, 'Limit to a phext or folder');
  await page.getByLabel('Folder or prefix').fill('Projects/Spring_on_the_river_field/Fences/');
  await click(page, 'Create key');
  await page.getByRole('dialog', { name: 'The new key' }).waitFor();
  for (const _ of [1, 2, 3]) await page.keyboard.press('Escape');
  await page.getByText('The key is not copied yet.').waitFor();
  await click(page, 'Copy');
  await page.keyboard.press('Escape');
  await page.locator('dialog').waitFor({ state: 'detached' });

  await showKeys();
  const admin = await openConsole(ann);
  for (const each of [page, admin]) {
    for (const width of [1280, 1101, 900]) {
      await each.setViewportSize({ width, height: 800 });
      const table = each.getByRole('region', { name: 'Keys' });
      assert.ok(await table.evaluate((box) => box.scrollWidth <= box.clientWidth), `${width} px`);
    }
  }
});

test('a key is revoked from the form that has met the limit', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': '.' });
  const limit = (/** @type {object} */ limits) =>
    ranch.api(`admin/tenants/${ann.id}`, { method: 'PATCH', body: JSON.stringify(limits) });
  await limit({ child_keys_max: 1, child_keys_per_hour: 2 });
  const old = JSON.parse(await ann.api('keys', 'POST', '{"label":"old","role":"ro"}'));
  const page = await open('', ann.key);
  /** @param {string} label */
  const create = async (label) => {
    await click(page, 'Settings');
    await click(page, 'Keys');
    await click(page, 'New key');
    await page.getByLabel('Label').fill(label);
    await click(page, 'Create key');
  };
  await create('new');
  assert.match(await error(page), /too many keys\. Revoke one first/);
  await click(page, 'Revoke a key…');
  await click(page, `Revoke ${old.key_id}`);
  await page.getByLabel(/to confirm/).fill(old.key_id);
  await click(page, 'Revoke');
  await page.getByText(`Revoked ${old.key_id}.`).waitFor();
  assert.equal(await page.locator('dialog [role=alert]').textContent(), '');
  await click(page, 'Create key');
  await page.getByRole('dialog', { name: 'The new key' }).getByText('“new”').waitFor();
  await click(page, 'Close');

  await limit({ child_keys_max: 2 });
  await create('third');
  assert.match(await error(page), /created or revoked too many keys\. The next one is possible in/);
});

test('the dialog that cancels a move has one button that says Cancel', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': '.' });
  const json = JSON.parse(await ranch.api('admin/overview'));
  // A real move would end too soon.
  const move = { from: 1, to: 2, phase: 'copying', copied_bytes: 1, total_bytes: 2 };
  json.cluster.tenant_moves = [{ tenant: ann.id, ...move }];
  const page = await openConsole(ann);
  await page.route('**/admin/overview', (route) => route.fulfill({ json }));
  /** @type {string[]} */
  const sent = [];
  await page.route(`**/tenants/${ann.id}/move`, (route) => {
    sent.push(route.request().method());
    return route.fulfill({ json: { shard: 1 } });
  });
  await click(page, 'Cancel the move');
  const buttons = await page.locator('dialog button').allInnerTexts();
  assert.deepEqual(buttons, ['Cancel the move', 'Keep moving']);
  await click(page, 'Keep moving');
  await page.locator('dialog').waitFor({ state: 'detached' });
  await click(page, 'Cancel the move');
  await click(page, 'Cancel the move');
  await told(page, `Cancel the move of ${ann.id}: done.`);
  assert.deepEqual(sent, ['DELETE']);
});

test('the start page takes uploads and dropped files', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': '.' });
  const page = await open('', ann.key);
  await page.locator('.phexts a').waitFor();
  await click(page, 'Upload');
  const chooser = page.waitForEvent('filechooser');
  await click(page, 'Upload files');
  await (await chooser).setFiles({ name: 'b.md', mimeType: '', buffer: Buffer.from('Chosen') });
  assert.equal(await page.getByLabel('Into the phext').inputValue(), 'p');
  await page.getByLabel('Into the folder').fill('x / y');
  await click(page, 'Upload');
  assert.equal(await error(page), 'Remove the spaces next to the slash.');
  await page.getByLabel('Into the folder').fill(' x/y ');
  assert.deepEqual(await violations(page), []);
  await click(page, 'Upload');
  await told(page, 'Uploaded 1 of 1 file.');
  assert.deepEqual(await ann.texts(), { 'a.md': '.', 'x/y/b.md': 'Chosen' });

  await page.getByRole('link', { name: 'Ranch' }).click();
  await page.locator('.start').evaluate((start) => {
    const dataTransfer = new DataTransfer();
    dataTransfer.items.add(new File(['Dropped'], 'c.md'));
    start.dispatchEvent(new DragEvent('drop', { dataTransfer, cancelable: true }));
  });
  await page.getByLabel('Into the phext').fill('other');
  await click(page, 'Upload');
  await page.locator('.text').getByText('Dropped').waitFor();
  assert.equal(await ann.api('read/c.md?p=other'), 'Dropped');
});

test('a phone offers a first note, and shows the folder beside a long title', {
  skip,
}, async () => {
  const ann = await Owner.with({ 'a.md': '.' });
  const page = await open('#empty', ann.key, PHONE);
  await page.locator('.text').getByRole('button', { name: 'New note' }).tap();
  await answer(page, `Projects/${'Fences that need mending '.repeat(4).trim()}`);
  await click(page, 'Save');
  await page.getByRole('button', { name: 'More actions' }).waitFor();
  const folder = page.locator('.path .word').getByText('Projects');
  assert.ok(await folder.evaluate((word) => word.scrollWidth <= word.clientWidth));
  assert.deepEqual(await violations(page), []);
});
