// A person on a phone shares notes with an agent.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { violations } from './browser.mjs';
import { open, PHONE, ranch, setUp, skip, told } from './real.mjs';

setUp(1);

/** @type {(page: import('playwright-core').Page, name: string) => Promise<void>} */
const tap = (page, name) => page.getByRole('button', { name, exact: true }).first().tap();

test('a draft survives a reload, and is merged with an appended task', { skip }, async () => {
  await ranch.write('merge', { 'todo.md': '- [ ] Hay\n' });
  const page = await open('#merge/todo.md', undefined, PHONE);
  page.on('dialog', (dialog) => dialog.accept());
  await tap(page, 'Edit');
  await page.locator('textarea').fill('- [ ] Hay\n- [ ] Salt\n');
  await ranch.api('insert?p=merge&c=todo.md', { method: 'POST', body: '- [ ] Oats\n' });
  await page.reload();
  await tap(page, 'Save');
  await told(page, 'merged with changes by others');
  assert.equal(await ranch.api('read/todo.md?p=merge'), '- [ ] Hay\n- [ ] Oats\n- [ ] Salt\n');

  await page.reload();
  await tap(page, 'Edit');
  await page.locator('textarea').fill('mine');
  await ranch.write('merge', { 'todo.md': 'theirs' });
  // A reload does not decide the conflict.
  for (const _ of [1, 2]) {
    await page.reload();
    await tap(page, 'Save');
    await page.locator('.conflict .changed').first().waitFor();
  }
  assert.deepEqual(await violations(page), []);
  assert.equal(await ranch.api('read/todo.md?p=merge'), 'theirs');
});

test('new notes and uploads go into the synced folder', { skip }, async () => {
  await ranch.write('home', { '1.1.1/1.1.1/1.1.1': 'x', 'notes/a.md': 'a', 'notes/b/c.md': 'c' });
  const page = await open('#home/1.1.1/1.1.1/1.1.1', undefined, PHONE);
  await tap(page, 'Contents');
  await tap(page, 'Upload');
  const chooser = page.waitForEvent('filechooser');
  await tap(page, 'Upload files');
  await (await chooser).setFiles({
    name: 'd.md',
    mimeType: 'text/plain',
    buffer: Buffer.from('d'),
  });
  assert.equal(await page.getByLabel('Into the folder').inputValue(), 'notes/');
  await tap(page, 'Cancel');
  await tap(page, 'New note');
  await page.getByLabel('Name', { exact: true }).fill('Ideas');
  await tap(page, 'Create');
  await page.getByLabel('Text of notes/Ideas.md').waitFor();
});

test('recent changes name an agent, whose work is undone after a preview', { skip }, async () => {
  const long = 'notes/Projects/Spring on the river field/Fences that need mending.md';
  await ranch.write('undo', { [long]: 'old', 'shared.md': 'old' });
  const body = JSON.stringify({ role: 'rw', label: 'gardener' });
  const { api_key: key } = JSON.parse(
    await ranch.api('admin/tenants/demo/keys', { method: 'POST', body }),
  );
  const headers = { authorization: `Bearer ${key}` };
  for (const path of [long, 'shared.md']) {
    await ranch.api(`write/${path}?p=undo`, { method: 'PUT', headers, body: 'wrong' });
  }
  await ranch.write('undo', { 'shared.md': 'mine' });
  const page = await open('', undefined, PHONE);
  const link = page.locator('.changes li', { hasText: 'by gardener' }).getByRole('link').first();
  assert.ok(await link.evaluate((it) => it.scrollWidth <= it.clientWidth), 'the name is cut off');
  assert.deepEqual(await violations(page), []);
  await tap(page, 'Undo changes by gardener');
  await page.getByText('To undo: 1 note').waitFor();
  assert.match(
    await page.locator('.preview').innerText(),
    /mending.md.*shared.md\s+changed since/s,
  );
  assert.deepEqual(await violations(page), []);
  await tap(page, 'Undo');
  await page.getByText('Undid the changes in 1 note').waitFor();
  assert.equal(await ranch.api(`read/${long}?p=undo`), 'old');
  assert.equal(await ranch.api('read/shared.md?p=undo'), 'mine');
});
