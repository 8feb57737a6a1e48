// Every form and action ends visibly: with stopped nodes, a missing router and lost responses.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { signIn, violations } from './browser.mjs';
import { until } from './ranch.mjs';
import { newPage, open, PHONE, ranch, setUp, skip, told } from './real.mjs';

/** @typedef {import('playwright-core').Page} Page */

setUp(2, { nodes: 1 });

/** The time within which the page must say something. */
const SOON = { timeout: 10_000 };

/** @type {(page: Page, name: string | RegExp) => Promise<void>} */
const click = (page, name) => page.getByRole('button', { name, exact: true }).last().click(SOON);
/** @type {(page: Page, text: string | RegExp) => Promise<void>} */
const says = (page, text) => page.getByText(text).first().waitFor(SOON);
/** @type {(path: string, json?: object) => Promise<any>} */
const api = async (path, json) =>
  JSON.parse(await ranch.api(path, json && { method: 'POST', body: JSON.stringify(json) }));
/** @param {string} id */
const addTenant = (id, limits = {}) => api('admin/tenants/add', { tenant_id: id, ...limits });
/** @param {string} id */
const openTenant = (id) => open(`#?view=cluster&tab=tenants&id=${id}`, ranch.keys.admin);
/** @type {(id: string) => Promise<string[]>} */
const labels = async (id) =>
  (await api(`admin/tenants/${id}/keys`)).keys.flatMap((/** @type {any} */ it) => it.label ?? []);

/** The tenant of the key that the page shows. @param {Page} page */
async function tenantOfShownKey(page) {
  const key = await page.getByRole('textbox', { name: 'Key', exact: true }).inputValue();
  return JSON.parse(await ranch.api('identity', {}, key)).tenant_id;
}

/** @param {Page} page */
async function openKeyForm(page) {
  await click(page, 'Settings');
  await click(page, 'Keys');
  await click(page, 'New key');
}

/**
 * Loses the changes to a path until `isOn` is cleared.
 * @param {Page} page
 * @param {string} glob
 * @param {'request' | 'response'} what
 */
async function lose(page, glob, what) {
  const loss = { isOn: true, count: 0 };
  await page.route(glob, async (route) => {
    if (!loss.isOn || route.request().method() === 'GET') return route.fallback();
    if (what === 'response') await route.fetch();
    loss.count += 1;
    return route.abort();
  });
  return loss;
}

test('a lost response neither loses a new key nor hides it', { skip }, async () => {
  const page = await open('#?view=cluster&tab=tenants', ranch.keys.admin);
  const added = await lose(page, '**/tenants/add', 'response');
  await click(page, 'Add tenant');
  await page.getByLabel('Id', { exact: true }).fill('lost');
  await click(page, 'Add');
  await says(page, 'The server does not answer. It is not known yet if the change was made.');
  added.isOn = false;
  assert.equal(await tenantOfShownKey(page), 'lost');
  await click(page, 'Close');

  const created = await lose(page, '**/lost/keys', 'response');
  /** @param {string} label */
  const create = async (label) => {
    created.isOn = true;
    await click(page, 'Create key');
    await page.getByLabel('Label').fill(label);
    await page.keyboard.press('Enter');
    await says(page, 'It is not known yet');
  };
  await create('escaped');
  await page.keyboard.press('Escape');
  await says(page, 'Finding out what happened');
  assert.deepEqual(await violations(page), []);
  created.isOn = false;
  assert.equal(await tenantOfShownKey(page), 'lost');
  await says(page, 'It was too late to cancel.');
  assert.deepEqual(await labels('lost'), ['escaped']);
  await click(page, 'Close');

  await create('reloaded');
  page.on('dialog', (dialog) => dialog.accept());
  await page.reload();
  await says(page, 'It is not known yet');
  await page.reload();
  await says(page, 'It is not known yet');
  created.isOn = false;
  await says(page, 'You asked for the key “reloaded” of lost');
  assert.equal(await tenantOfShownKey(page), 'lost');
  assert.deepEqual((await labels('lost')).sort(), ['escaped', 'reloaded']);
  await click(page, 'Close');

  // With another login, a retry would create a second key.
  await create('orphan');
  await page.keyboard.press('Escape');
  await click(page, 'Settings');
  await click(page, 'Use another key');
  await signIn(page, (await api('admin/keys', { label: 'other' })).api_key);
  await says(page, 'A key may have been created, which nobody has seen.');
});

test('notices cover no control, even on a phone with its keyboard', { skip }, async () => {
  await ranch.write('covered', { 'a.md': 'a' });
  const viewport = { width: 390, height: 360 };
  const page = await open('#covered/a.md', ranch.keys.demo, { ...PHONE, viewport });
  await page.getByText('No note links here.').waitFor();
  await page.route('**/*', (route) => route.abort());
  await click(page, 'History');
  await click(page, 'More actions');
  await click(page, 'Download');
  await click(page, 'Settings');
  await click(page, 'Keys');
  await page.locator('body > .notices > :nth-child(3)').waitFor();
  const [main, notices] = await Promise.all(
    ['main', '.notices'].map((box) => page.locator(box).boundingBox()),
  );
  assert.ok(main && notices && main.y + main.height <= notices.y);
  assert.deepEqual(await violations(page), []);
});

test('after Cancel, a change is sent again only with consent', { skip }, async () => {
  await addTenant('spared');
  const page = await openTenant('spared');
  const loss = await lose(page, '**/tenants/spared', 'request');
  await click(page, 'Disable');
  await page.keyboard.press('Enter');
  await says(page, 'It is not known yet');
  await click(page, 'Cancel');
  await says(page, 'Disable spared: cancelled, but the change may already have been made.');
  loss.isOn = false;
  // The page would have repeated the request by its second poll.
  for (const _ of [1, 2]) await page.waitForResponse('**/admin/overview');
  assert.equal((await api('admin/tenants/spared')).status, 'active');
  await click(page, 'Finish it');
  await told(page, 'Disable spared: done.');
  assert.equal((await api('admin/tenants/spared')).status, 'disabled');
});

test('Cancel stops a large operation, and says how far it got', { skip }, async () => {
  await ranch.write('large', { 'old/a.md': 'a', 'old/b.md': 'b' });
  const page = await open('#large/old/a.md');
  let isCancelled = false;
  await page.route('**/operations/op1*', (route) => {
    isCancelled = route.request().method() === 'DELETE';
    return route.fulfill({ json: {} });
  });
  await page.route(/\/delete\/.*progress=true/, async (route) => {
    await new Promise((resolve) => setTimeout(resolve, 100));
    if (!isCancelled)
      return route.fulfill({ status: 202, json: { id: 'op1', scrolls: 300, total: 900 } });
    const cause = 'The next step was rejected: the operation was cancelled';
    const json = { detail: `stopped after changing 400 scrolls. ${cause}` };
    return route.fulfill({ status: 409, headers: { 'x-ranch-error': 'cancelled' }, json });
  });
  await page.locator('.tree').getByText('old', { exact: true }).click({ button: 'right' });
  await click(page, /^Delete/);
  await page.locator('.preview').getByText('old/b.md').waitFor();
  await click(page, 'Delete');
  await says(page, '300 of 900 notes');
  await click(page, 'Cancel');
  await says(page, 'Stopped after 400 notes. The rest was cancelled.');
});

test('without the router, a first Undo, form or upload says so, and works later', {
  skip,
}, async () => {
  await ranch.write('gone', { 'a.md': 'a' });
  const page = await open('');
  /** @type {(act: () => Promise<void>, title: string) => Promise<void>} */
  const attempt = async (act, title) => {
    await page.route('**/*', (route) => route.abort());
    await act();
    const alert = page.getByRole('alert').filter({ hasText: 'The server does not answer.' });
    await alert.waitFor(SOON);
    await click(page, 'Dismiss');
    await page.unroute('**/*');
    await act();
    await page.getByRole('dialog', { name: title }).waitFor();
    await page.keyboard.press('Escape');
    await page.locator('dialog').waitFor({ state: 'detached' });
  };
  await page.getByRole('button', { name: 'Undo this change to a.md' }).first().waitFor();
  await attempt(() => click(page, 'Undo this change to a.md'), 'Undo this change');
  await attempt(async () => {
    await click(page, 'Settings');
    await click(page, 'Keys');
  }, 'Keys');
  await page.getByRole('link', { name: 'gone', exact: true }).click();
  await page.getByRole('button', { name: 'Edit', exact: true }).waitFor();
  await attempt(async () => {
    await click(page, 'Upload');
    const chooser = page.waitForEvent('filechooser');
    await click(page, 'Upload files');
    await (await chooser).setFiles({ name: 'b.md', mimeType: '', buffer: Buffer.from('b') });
  }, 'Upload 1 file');
});

test('a key form shows what the key will reach, on a phone', { skip }, async () => {
  const { api_key: owner } = await addTenant('reach');
  await ranch.write('vault', { 'Work/a.md': 'a', 'Work/b.md': 'b', 'Diary/c.md': 'c' }, owner);
  const page = await open('', owner, { ...PHONE, permissions: ['clipboard-read'] });
  await openKeyForm(page);
  await page.getByLabel('Label').fill('agent');
  await click(page, 'Limit to a phext or folder');
  await page.getByLabel('Phext', { exact: true }).fill('valut');
  await says(page, 'There is no phext “valut”');
  await page.getByLabel('Phext', { exact: true }).fill('vault');
  await page.getByLabel('Folder or prefix').fill('work/');
  await says(page, 'Nothing matches “work/”');
  await page.getByLabel('Folder or prefix').fill('Work/');
  await says(page, 'Reaches 2 notes, such as Work/a.md.');
  assert.equal(await page.locator('datalist [value="Diary/"]').count(), 1);
  await click(page, 'Limit to a phext or folder');
  await page.getByLabel('Folder or prefix').last().fill('Diary/');
  await says(page, 'Reaches 1 note, such as vault: Diary/c.md.');
  assert.deepEqual(await violations(page), []);
  await click(page, 'Remove this limit');
  await click(page, 'Create key');
  await page.getByRole('dialog', { name: 'The new key' }).getByText('Reaches 2 notes').waitFor();
  await click(page, 'Copy');
  await says(page, 'Copied');
  const key = await page.evaluate(() => navigator.clipboard.readText());
  assert.equal((await ranch.api('list?p=vault', {}, key)).trim(), 'Work/a.md\nWork/b.md');
  await click(page, 'Close');
  await click(page, 'Settings');
  await click(page, 'Keys');
  const box = await page.getByText('vault: Work/').boundingBox();
  assert.ok(box && box.x + box.width <= PHONE.viewport.width, 'the scope is off the screen');
});

test('forms have their own words', { skip }, async () => {
  const { api_key: key } = await addTenant('words');
  await ranch.write('p', { 'a.md': 'a', 'b.md': 'b' }, key);
  const page = await open('#p/a.md', key);
  /** @type {(on: Page, label: string, text: string, expected: RegExp) => Promise<void>} */
  const refuses = async (on, label, text, expected) => {
    await on.getByLabel(label, { exact: true }).fill(text);
    await on.keyboard.press('Enter');
    assert.match(await on.locator('dialog [role=alert].bad').innerText(), expected);
    await click(on, 'Cancel');
  };
  await page.getByRole('button', { name: 'Edit', exact: true }).waitFor();
  await page.keyboard.press('F2');
  await refuses(page, 'Name', 'b', /^b\.md already exists\.( Choose another name\.)?$/);
  await page.keyboard.press('m');
  await refuses(page, 'Folder', 'x/..', /^A name or folder cannot be empty/);
  await ranch.write('p', { 'c.md': '[[a]]' }, key);
  await page.keyboard.press('F2');
  await refuses(page, 'Name', 'x|y', /^A wiki link in c\.md cannot hold .* untick “Update links”/);
  await openKeyForm(page);
  await page.getByLabel('Label').fill('agent');
  await refuses(page, 'Days until it expires', '0', /^Enter more than 0 days/);

  const admin = await openTenant('words');
  await click(admin, 'Set limits');
  await refuses(admin, 'Calls per second', '0', /^Calls per second must be a number above 0\.$/);
  await click(admin, 'Set limits');
  await refuses(admin, 'Calls per day', '1.5', /must be a whole number/);
  await click(admin, 'Set limits');
  await admin.getByLabel('Calls per day').fill('1');
  await click(admin, 'Save');
  await until(() => ranch.api('phexts', {}, key).then(() => false, Boolean));
  await page.keyboard.press('F2');
  await refuses(page, 'Name', 'd', /used up today’s calls\. It gets more in \d\d? (h|min|s)\.$/);
});

test('the console does not pretend: own shard, deleted tenant', { skip }, async () => {
  await addTenant('brief');
  const { shard } = await api('admin/tenants/brief');
  const page = await openTenant('brief');
  await click(page, 'Move');
  await page.getByLabel('To shard').fill(String(shard));
  await page.keyboard.press('Enter');
  await says(page, `brief is already on shard ${shard}.`);
  await click(page, 'Cancel');
  await ranch.api('admin/tenants/brief?purge=true', { method: 'DELETE' });
  await says(page, 'There is no tenant brief.');
  assert.equal(await page.locator('.cards button').count(), 0);
});

test('New note can be cancelled while it waits for the folders', { skip }, async () => {
  await ranch.write('waiting', { 'a.md': 'a' });
  const page = await open('#waiting/a.md');
  await page.getByText('No note links here.').waitFor();
  const asked = page.waitForRequest(/v2\/list\?.*after=/);
  await page.route(/v2\/list\?.*after=/, () => {});
  await click(page, 'New note');
  await asked;
  await says(page, 'New note: The server has not answered yet.');
  await click(page, 'Cancel');
  await page.getByText('New note:').waitFor({ state: 'detached' });
});

test('a sign-in that gets no answer says so, and can be cancelled', { skip }, async () => {
  const page = await newPage(ranch.url);
  await page.locator('#key').waitFor();
  await page.route('**/api/v2/**', () => {});
  await page.fill('#key', ranch.keys.demo);
  await page.keyboard.press('Enter');
  await says(page, 'The server has not answered yet.');
  await click(page, 'Cancel');
  await page.unroute('**/api/v2/**');
  await signIn(page, ranch.keys.demo);
});

test('nothing is healthy while the router hangs', { skip }, async () => {
  const page = await open('', ranch.keys.admin);
  await page.locator('.tag.up').waitFor();
  await page.route('**/admin/overview', () => {});
  await says(page, 'The state of the cluster is unknown');
  assert.equal(await page.locator('.ok, .up').count(), 0);
  await page.getByRole('link', { name: 'Shards' }).click();
  await says(page, '2 unknown');
  assert.equal(await page.locator('.ok, .leader:not(i)').count(), 0);
});

test('with stopped nodes, each form explains its wait and can be cancelled', { skip }, async () => {
  await addTenant('frozen');
  const { key_id: id } = await api('admin/tenants/frozen/keys', { label: 'old' });
  const create = await openTenant('frozen');
  await click(create, 'Create key');
  await create.getByLabel('Label').fill('new');
  const revoke = await openTenant('frozen');
  await click(revoke, `Revoke ${id}`);
  await revoke.getByLabel('to confirm').fill(id);
  const add = await open('#?view=cluster&tab=tenants', ranch.keys.admin);
  await click(add, 'Add tenant');
  await add.getByLabel('Id', { exact: true }).fill('thawed');

  const pid = await ranch.kill(1, 'SIGSTOP');
  try {
    const submit = async (/** @type {Page} */ page) => {
      await page.keyboard.press('Enter');
      await page
        .locator('dialog form')
        .getByText(/not answer|unavailable/)
        .waitFor(SOON);
      await click(page, 'Cancel');
      await page.locator('header .tag:is(.down, .unknown)').waitFor(SOON);
    };
    await Promise.all([create, revoke, add].map(submit));
  } finally {
    process.kill(pid, 'SIGCONT');
  }
  // Either outcome is possible, but the page must report the true one.
  const isDone = async (/** @type {Page} */ page) => {
    const outcome = page.getByText(/too late to cancel|cancelled in time|may already have been/);
    return (await outcome.innerText()).includes('too late');
  };
  if (await isDone(create)) assert.equal(await tenantOfShownKey(create), 'frozen');
  else assert.ok(!(await labels('frozen')).includes('new'));
  if (await isDone(add)) assert.equal(await tenantOfShownKey(add), 'thawed');
  else await assert.rejects(api('admin/tenants/thawed'), /404/);
  if (await isDone(revoke)) assert.ok(!(await labels('frozen')).includes('old'));
});
