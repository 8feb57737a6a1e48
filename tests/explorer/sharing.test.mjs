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
  const { api_key: key, key_id: id } = JSON.parse(
    await ranch.api('admin/tenants/demo/keys', { method: 'POST', body }),
  );
  const headers = { authorization: `Bearer ${key}` };
  for (const path of [long, 'shared.md']) {
    await ranch.api(`write/${path}?p=undo`, { method: 'PUT', headers, body: 'wrong' });
  }
  await ranch.write('undo', { 'shared.md': 'mine' });
  const page = await open('', undefined, PHONE);
  const link = page.locator('.changes li', { hasText: 'by “gardener”' }).getByRole('link').first();
  assert.ok(await link.evaluate((it) => it.scrollWidth <= it.clientWidth), 'the name is cut off');
  assert.deepEqual(await violations(page), []);
  await tap(page, 'Undo a key’s changes…');
  const keys = page.getByLabel('Key', { exact: true });
  // The first key made the newest change. It is the owner's, which the preview has to say.
  await keys.selectOption({ index: 1 });
  await page.getByText('You are signed in with this key.').waitFor();
  await page.getByText(/This deletes \d+ notes/).waitFor();
  await keys.selectOption({ label: `“gardener” (${id})` });
  await page.getByText(`Changes by “gardener” (${id}) to undo: 1 note`).waitFor();
  assert.match(
    await page.locator('.preview').innerText(),
    /mending.md.*shared.md\s+changed since/s,
  );
  assert.deepEqual(await violations(page), []);
  await tap(page, 'Undo all of them');
  await page.getByText('Undid the changes in 1 note').waitFor();
  assert.equal(await ranch.api(`read/${long}?p=undo`), 'old');
  assert.equal(await ranch.api('read/shared.md?p=undo'), 'mine');

  await ranch.api(`admin/tenants/demo/keys/${id}`, { method: 'DELETE' });
  const later = Array.from({ length: 210 }, (_, i) => [`later/${i}`, 'hay']);
  await ranch.write('undo', Object.fromEntries(later));
  await page.reload();
  await page.locator('.changes li', { hasText: 'by you' }).first().waitFor();
  await tap(page, 'Undo a key’s changes…');
  await keys.selectOption({ label: `“gardener” (${id})` });
});

/** @param {object} scope @returns {Promise<string>} a key that can write only there */
async function scopedKey(scope) {
  const body = JSON.stringify({ role: 'rw', scope: [scope] });
  return JSON.parse(await ranch.api('admin/tenants/demo/keys', { method: 'POST', body })).api_key;
}

test('the button next to a change undoes only that change', { skip }, async () => {
  await ranch.write('one', { edited: 'first', deleted: 'back', 'in/from': 'moved', late: 'a' });
  await ranch.write('one', { edited: 'second', created: 'new', other: 'stays' });
  const page = await open('', undefined, PHONE);
  await page.locator('.changes').getByText('other').waitFor();
  await ranch.api('delete/deleted?p=one', { method: 'DELETE' });
  await ranch.api('move?p=one&from=in/from&to=out/to', { method: 'POST' });

  // A key that sees one end of a move could only delete the note.
  const narrow = await open('', await scopedKey({ p: 'one', in: 'out/' }), PHONE);
  await tap(narrow, 'Undo this change to out/to');
  await narrow.getByText('Your key cannot undo both ends of this move.').waitFor();

  for (const [name, effect] of Object.entries({
    edited: 'gets its old text',
    created: 'is deleted',
    deleted: 'comes back',
    'in/from': 'comes back',
  })) {
    await tap(page, `Undo this change to ${name}`);
    await page.locator('.preview li', { hasText: name }).getByText(effect).waitFor();
    await tap(page, 'Undo');
    await told(page, `Undid the change to ${name}.`);
  }
  // A change that arrives after the preview is not overwritten.
  await tap(page, 'Undo this change to late');
  await page.locator('.preview li').waitFor();
  await ranch.write('one', { late: 'b' });
  await tap(page, 'Undo');
  await page.locator('dialog .bad').getByText('has changed again').waitFor();
  const names = (await ranch.api('list?p=one')).trim().split('\n');
  const texts = await Promise.all(names.map((name) => ranch.api(`read/${name}?p=one`)));
  assert.deepEqual(Object.fromEntries(names.map((name, i) => [name, texts[i]])), {
    deleted: 'back',
    edited: 'first',
    'in/from': 'moved',
    late: 'b',
    other: 'stays',
  });
});

test('the 3D view pages through a real cube, within the scope of its key', { skip }, async () => {
  const row = Array.from({ length: 1500 }, (_, i) => [`1.1.${i + 1}/1.1.1/1.1.1`, `Day ${i + 1}`]);
  await ranch.write('space', Object.fromEntries(row.slice(0, 750)));
  await ranch.write('space', Object.fromEntries(row.slice(750)));
  await ranch.write('space', { '2.1.1/1.1.1/1.1.1': 'Two', '1.1.x/a.b.c/1.1.1': 'Named' });
  const page = await open('#space/1.1.1500?zoom=1');
  await page.getByRole('button', { name: 'Previous series 1.1.1499' }).waitFor();
  await page.getByRole('button', { name: 'Next library 2.1.1' }).waitFor();
  const narrow = await open('#space?zoom=1', await scopedKey({ p: 'space', in: '2.1.1' }));
  await narrow.locator('.excerpt').getByText('Two').waitFor();
  assert.equal(await narrow.locator('.block').count(), 1);
});

test('a person creates a key for an agent, and revokes it', { skip }, async () => {
  const page = await open('', undefined, PHONE);
  const showKeys = async () => {
    await tap(page, 'Settings');
    await tap(page, 'Keys');
    await page.locator('dialog .preview > *').waitFor();
  };
  await showKeys();
  await tap(page, 'New key');
  await page.getByLabel('Label').fill('<b>claude</b>');
  await tap(page, 'Limit to a phext or folder');
  await page.getByLabel('Folder or prefix').fill('notes/');
  await tap(page, 'Create key');
  const key = await page.getByLabel('Key', { exact: true }).inputValue();
  const write = async (/** @type {string} */ path) => {
    const options = { method: 'PUT', headers: { authorization: `Bearer ${key}` }, body: 'hay' };
    return (await fetch(new URL(`/api/v2/write/${path}?p=keys`, ranch.url), options)).status;
  };
  assert.deepEqual([await write('notes/a'), await write('diary/a')], [200, 403]);
  await tap(page, 'Close');
  await showKeys();
  assert.deepEqual(await violations(page), []);
  const row = page.getByRole('row').filter({ hasText: '<b>claude</b>' });
  const id = await row.getByRole('rowheader').innerText();
  const box = await row.getByRole('button').boundingBox();
  assert.ok(box && box.x + box.width <= PHONE.viewport.width, 'Revoke is off the screen');
  await tap(page, `Revoke ${id}`);
  await page.getByLabel('to confirm').fill(id);
  await tap(page, 'Revoke');
  await page.getByText('There are no keys.').waitFor();
  assert.equal(await write('notes/a'), 401);
});

test('an owner signs in although an agent has used up the calls', { skip }, async () => {
  const body = JSON.stringify({ tenant_id: 'spent', calls_per_day: 1 });
  const { api_key: key } = JSON.parse(
    await ranch.api('admin/tenants/add', { method: 'POST', body }),
  );
  await ranch.api('keys', { method: 'POST', body: '{"label":"runaway"}' }, key);
  await assert.rejects(ranch.api('phexts', {}, key), /429/);
  const page = await open('', key, PHONE);
  await tap(page, 'Settings');
  await tap(page, 'Keys');
  await page.getByRole('row').filter({ hasText: 'runaway' }).waitFor();
});
