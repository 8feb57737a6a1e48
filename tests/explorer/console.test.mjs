// The console, as a real ranch of three nodes serves it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { violations } from './browser.mjs';
import { enlarged } from './large.mjs';
import { until } from './ranch.mjs';
import { answer, open, PHONE, press, ranch, setUp, skip, tabTo, told } from './real.mjs';

setUp(2);

/** @param {string} path */
const admin = async (path) => JSON.parse(await ranch.api(`admin/${path}`));
/** @type {(key: string, path: string, method?: string) => Promise<number>} */
async function statusOf(key, path, method = 'GET') {
  const init = { method, headers: { authorization: key }, body: method === 'PUT' ? 'x' : null };
  const response = await fetch(`${ranch.url}api/v2/${path}`, init);
  await response.text();
  return response.status;
}

test('a tenant from its creation to its deletion, by keyboard', { skip }, async () => {
  const page = await open('#?view=cluster&tab=tenants', ranch.keys.admin);
  const { keyboard } = page;
  const newKey = async () => {
    const key = await page.getByRole('textbox', { name: 'Key' }).inputValue();
    await press(page, 'Close');
    return key;
  };
  await press(page, 'Add tenant');
  await answer(page, 'Not valid');
  await page.locator('dialog .bad').waitFor();
  await keyboard.press('Control+a');
  await keyboard.type('mill');
  await keyboard.press('Tab');
  await answer(page, '5');
  const first = await newKey();
  assert.equal(await statusOf(first, 'write/shared/a?p=notes', 'PUT'), 200);

  await press(page, 'Set limits');
  await keyboard.press('Tab');
  await answer(page, '500');
  await told(page, 'Limits of mill');
  const { quota_mb: quota, rate_per_s: rate, shard } = await admin('tenants/mill');
  assert.deepEqual([quota, rate], [5, 500]);

  const label = '<img src=x onerror=alert(1)>';
  await press(page, 'Create key');
  await keyboard.type(label);
  await press(page, 'Limit to a phext or folder');
  await answer(page, '');
  await page.getByText('Name a phext or a folder').waitFor();
  assert.deepEqual(await violations(page), []);
  await keyboard.type('notes');
  await keyboard.press('Tab');
  await answer(page, 'agents/anna/');
  const scoped = await newKey();
  assert.equal(await statusOf(scoped, 'write/agents/anna/a?p=notes', 'PUT'), 200);
  assert.equal(await statusOf(scoped, 'read/shared/a?p=notes'), 403);
  const row = page.getByRole('row').filter({ hasText: label });
  assert.match(await row.innerText(), /notes: agents\/anna\//);
  assert.match(await row.innerText(), /May not create keys\.\s+May not erase history/);
  assert.deepEqual(await violations(page), []);

  const notes = await open('#notes', scoped);
  await notes.locator('footer').getByText('agents/anna/a').waitFor();
  await notes.getByText('No note links here.').waitFor();
  await notes.close();

  const id = await row.locator('code').innerText();
  await press(page, `Revoke ${id}`);
  await answer(page, 'k-');
  await page.getByText(`The name is not ${id}.`).waitFor();
  assert.equal(await statusOf(scoped, 'phexts'), 200);
  await answer(page, id.slice(2));
  await told(page, `Revoke ${id}`);
  assert.equal(await statusOf(scoped, 'phexts'), 401);

  await press(page, 'Move');
  await answer(page, String(3 - shard));
  await told(page, 'The move of mill has begun.');
  await until(async () => {
    const state = await admin('tenants/mill/move');
    return state.shard === 3 - shard && !state.move;
  });
  await page.getByRole('button', { name: 'Move', exact: true }).waitFor();

  for (const [action, status] of Object.entries({ Disable: 403, Enable: 200 })) {
    await press(page, action);
    await answer(page, '');
    await told(page, `${action} mill`);
    assert.equal(await statusOf(first, 'read/shared/a?p=notes'), status);
  }
  await tabTo(page.getByRole('link', { name: 'Open its notes' }));
  await keyboard.press('Enter');
  await page.getByRole('link', { name: 'notes', exact: true }).click();
  await page.locator('.text pre').waitFor();
  assert.match(page.url(), /\?tenant=mill$/);

  await page.goto(`${ranch.url}#?view=cluster&tab=tenants&id=mill`);
  await press(page, 'Delete');
  await answer(page, 'mill');
  await page.locator('.list').waitFor();
  await until(async () => (await admin('usage?find=mill')).total === 0);
});

test('tenants are found, sorted and paged, and the loud one is named', { skip }, async () => {
  const add = (/** @type {unknown} */ _, /** @type {number} */ i) =>
    ranch.api('admin/tenants/add', { method: 'POST', body: `{"tenant_id":"farm-${100 + i}"}` });
  await Promise.all(Array.from({ length: 55 }, add));
  await ranch.write('notes', { 'a/b': 'the largest tenant' });
  const page = await open('', ranch.keys.admin, { colorScheme: 'dark' });
  await page.getByText('The cluster is healthy').waitFor();
  const names = page.locator('.list tbody a');
  await page.keyboard.press('/');
  await page.getByRole('searchbox').fill('farm-15');
  await page.getByText(/^5 of \d+ tenants/).waitFor();
  await page.getByRole('searchbox').fill('');
  await press(page, 'Next');
  await page.getByText('51 to 5').waitFor();
  assert.equal(await names.last().innerText(), 'farm-154');
  await press(page, 'Tenant');
  await names.first().getByText('farm-154').waitFor();
  await press(page, 'Stored');
  await names.first().getByText('demo').waitFor();
  await until(async () => {
    await ranch.write('notes', { 'a/b': 'loud '.repeat(1000) });
    return page.locator('.loudest').getByRole('link', { name: 'demo' }).isVisible();
  });
  assert.deepEqual(await violations(page), []);
});

test('15 nodes and 256 shards, with problems and moves', { skip }, async () => {
  const json = enlarged(await admin('overview'));
  const page = await open('', ranch.keys.admin, PHONE);
  await page.route('**/admin/overview', (route) => route.fulfill({ json }));
  await page.getByText('1 of 256 shards cannot serve requests').waitFor();
  const findings = await page.locator('.problem').allInnerTexts();
  assert.equal(findings.length, 4);
  assert.match(findings[1] ?? '', /expires in 5 days\.\s+See ranch doctor\. certificate/);
  assert.match(findings[3] ?? '', /the same for 39 more shards/);
  const progress = await page.locator('.progress').innerText();
  assert.match(progress, /4 nodes on 0\.2\.0.*50 waiting.*Tenant demo moves from shard 3 to 9/s);
  assert.deepEqual(await violations(page), []);

  await page.setViewportSize({ width: 1440, height: 900 });
  await page.getByRole('link', { name: 'Shards' }).press('Enter');
  await page.getByRole('button', { name: 'Shard 100: no leader' }).waitFor();
  await tabTo(page.getByRole('button', { name: /Meta group/ }));
  await page.keyboard.press('ArrowRight');
  await page.keyboard.press('ArrowRight');
  await page.getByText('replicas on node2, node4, node11').waitFor();
  assert.deepEqual(await page.locator('.chosen').allInnerTexts(), ['2', '2', '2']);
  assert.deepEqual(await violations(page), []);

  await page.route('**/admin/overview', (route) => route.abort());
  await page.getByText('This is the last known state.').waitFor();
});

test('charts follow the requests; a drain ends during a failover', { skip }, async () => {
  const page = await open('', ranch.keys.admin);
  await page.getByText('run ranch backup DIR').waitFor();
  await until(async () => {
    await ranch.api('phexts');
    const values = await page.locator('.chart:not(.errors) b').allInnerTexts();
    return values.every((value) => Number.parseFloat(value) > 0);
  });
  const cells = await page.getByRole('row', { name: /node1/ }).innerText();
  assert.match(cells, /up\s+.*B free\s+\d+ [MG]B/s);
  assert.deepEqual(await violations(page), []);

  const { meta } = await admin('cluster');
  const name = `node${(meta.leader % 3) + 1}`;
  await press(page, `Drain ${name}`);
  await answer(page, '');
  await told(page, name);
  await page
    .getByRole('row', { name: RegExp(name) })
    .getByText('drained')
    .waitFor();
  await press(page, `Undrain ${name}`);
  await page.locator('dialog').waitFor();
  await ranch.kill(meta.leader);
  await page.keyboard.press('Enter');
  await told(page, `${name} may lead again.`);

  // A node that is stopped does not return by itself.
  await until(async () => (await admin('cluster')).status === 'ok');
  const pid = await ranch.kill(3, 'SIGSTOP');
  try {
    await page.getByText('Node 3 (node3) does not answer.').waitFor();
    await page.getByText('Start the node or repair its network').waitFor();
    await page.getByText('No node', { exact: true }).waitFor();
    await page.getByText('Healing: no other node can replace node3').waitFor();
  } finally {
    process.kill(pid, 'SIGCONT');
  }
});
