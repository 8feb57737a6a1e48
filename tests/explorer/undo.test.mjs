// An undo restores what it can, lists what is lost, and renews a preview that is outdated.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { violations } from './browser.mjs';
import { Owner } from './owners.mjs';
import { answer, click, open, ranch, setUp, skip, told } from './real.mjs';

/** @typedef {import('playwright-core').Page} Page */

setUp(1, { nodes: 1 });

/** @type {(page: Page, key: { key_id: string }) => Promise<void>} */
async function chooseKey(page, { key_id: id }) {
  await page.getByRole('button', { name: 'Undo a key’s changes…' }).click();
  await page.getByLabel('Key', { exact: true }).selectOption(id);
}

/** @type {(page: Page, text: string | RegExp) => Promise<void>} */
const says = (page, text) => page.locator('dialog').getByText(text).first().waitFor();
/** @type {(owner: Owner, limits: object) => Promise<string>} */
const limit = ({ id }, limits) =>
  ranch.api(`admin/tenants/${id}`, { method: 'PATCH', body: JSON.stringify(limits) });
/** @type {(owner: Owner, address: string) => Promise<number>} */
const revisionOf = async (owner, address) =>
  JSON.parse(await owner.api(`history/${address}?p=p`)).results[0].revision;

/** Adds some 40 kB to the history. @param {Owner} owner */
async function churn(owner) {
  for (let i = 0; i < 10; i += 1) await owner.write({ 'log.md': `${Math.random()}`.padEnd(4000) });
}

/** Fills the history until a revision has left it. @param {Owner} owner @param {number} revision */
async function expire(owner, revision) {
  const start = async () => JSON.parse(await owner.api('usage')).history_complete_from;
  for (let round = 0; (await start()) < revision; round += 1) {
    assert.ok(round < 100, 'the history does not expire');
    await churn(owner);
  }
}

/** A tenant with a short history, in which an agent has changed a.md, and much later b.md. */
async function crowded() {
  const ann = await Owner.with({ 'a.md': 'Old', 'b.md': 'Old' });
  await limit(ann, { quota_mb: 1 });
  const agent = await ann.newKey({ label: 'agent' });
  await churn(ann);
  await ann.write({ 'a.md': 'Wrong' }, agent.api_key);
  for (let round = 0; round < 15; round += 1) await churn(ann);
  await ann.write({ 'b.md': 'Wrong' }, agent.api_key);
  return { ann, agent, page: await open('', ann.key) };
}

/** @param {Owner} owner */
const both = async (owner) => [await owner.api('read/a.md?p=p'), await owner.api('read/b.md?p=p')];

test('an erased version does not prevent the undo of the others', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Secret', 'b.md': 'Old' });
  const agent = await ann.newKey({ label: 'agent' });
  await ann.write({ 'a.md': 'Wrong', 'b.md': 'Wrong' }, agent.api_key);
  await ann.api('history/a.md?p=p', 'DELETE');
  const page = await open('', ann.key);
  await chooseKey(page, agent);
  await says(page, 'to undo: 1 note');
  await click(page, 'Undo all of them');
  const result = page.getByRole('dialog', { name: 'Undid the changes in 1 note' });
  assert.match(await result.locator('li').innerText(), /a\.md\s+earlier version gone/);
  assert.deepEqual(await both(ann), ['Wrong', 'Old']);
  await click(page, 'Close');

  await chooseKey(page, agent);
  await says(page, 'There is nothing to undo.');
  assert.equal(await page.getByRole('button', { name: 'Undo all of them' }).count(), 0);
  assert.deepEqual(await violations(page), []);
  await page.locator('dialog').getByRole('link', { name: 'p: a.md' }).click();
  await page.locator('.text').getByText('Wrong').waitFor();
});

test('the changes of a key that is not listed are undone by its id', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Old', 'b.md': 'Old' });
  const agent = await ann.newKey();
  await ann.write({ 'a.md': 'Wrong' }, agent.api_key);
  await ann.write(Object.fromEntries(Array.from({ length: 210 }, (_, i) => [`later/${i}`, '.'])));
  const page = await open('', ann.key);
  // A tenant forgets a key only after a thousand others.
  await page.route(/v2\/authors/, (route) => route.fulfill({ json: { results: [] } }));
  await page.reload();
  await page.locator('.changes').getByText('later/209').waitFor();
  await chooseKey(page, { key_id: 'other' });
  assert.doesNotMatch(await page.locator('dialog select').innerText(), RegExp(agent.key_id));
  await page.getByLabel('Id of the key').fill('nobody');
  await says(page, 'No key has this id.');
  await page.getByLabel('Id of the key').fill(` ${agent.key_id} `);
  await says(page, `Changes by ${agent.key_id} to undo: 1 note`);
  await click(page, 'Undo all of them');
  await told(page, 'Undid the changes in 1 note');
  assert.deepEqual(await both(ann), ['Old', 'Old']);
});

test('a preview is renewed when the history expires, and names the loss', { skip }, async () => {
  const { ann, agent, page } = await crowded();
  await chooseKey(page, agent);
  await says(page, 'to undo: 2 notes');
  await expire(ann, await revisionOf(ann, 'a.md'));
  await click(page, 'Undo all of them');
  await says(page, /Nothing was undone.*Confirm again/);
  const preview = await page.locator('.preview').innerText();
  assert.match(preview, /The history begins.*1 note\s+p: b\.md.*a\.md\s+earlier version gone/s);
  await click(page, 'Undo all of them');
  const result = page.getByRole('dialog', { name: 'Undid the changes in 1 note' });
  assert.match(await result.locator('li').innerText(), /a\.md\s+earlier version gone/);
  assert.deepEqual(await both(ann), ['Wrong', 'Old']);
});

test('an undo keeps pace with a history that goes on expiring', { skip }, async () => {
  const { ann, agent, page } = await crowded();
  await expire(ann, await revisionOf(ann, 'a.md'));
  await chooseKey(page, agent);
  await page.getByLabel('Since').fill('1');
  await says(page, 'to undo: 1 note');
  await says(page, 'The history begins');
  await expire(ann, JSON.parse(await ann.api('usage')).history_complete_from + 1);
  await click(page, 'Undo all of them');
  await told(page, 'Undid the changes in 1 note. Changes before the history’s start stay.');
  assert.deepEqual(await both(ann), ['Wrong', 'Old']);
});

test('a folder goes back as far as the history does, without its lost notes', {
  skip,
}, async () => {
  const { ann, page } = await crowded();
  await expire(ann, await revisionOf(ann, 'a.md'));
  await ann.write({ 'a.md': 'Later' });
  await ann.api('history/a.md?p=p', 'DELETE');
  await page.goto(`${ranch.url}#p/a.md`);
  await click(page, 'Actions for this phext');
  await click(page, 'Put this phext back to…');
  await page.getByLabel('Time').fill('1');
  await says(page, 'The history begins');
  await answer(page, '');
  const result = page.getByRole('dialog', { name: /^Put \d notes? back$/ });
  assert.match(await result.locator('li').innerText(), /a\.md\s+earlier version gone/);
  assert.deepEqual(await both(ann), ['Later', 'Old']);
});

const LINKED = {
  'Farm/Hay.md': '[up](../Home.md)',
  'Farm/Rye.md': '.',
  'Home.md': '[[Farm/Hay]] [[Rye]]',
};

for (const [from, to, shown] of /** @type {const} */ ([
  ['Farm/Rye.md', 'Oats.md', 'Oats.md'],
  ['Farm/Hay.md', 'Oats.md', 'Oats.md'],
  ['Farm/Hay.md', 'Oats.md', 'Farm/Hay.md'],
  ['Farm/', 'Old/Mill/', 'Old/Mill/Hay.md'],
])) {
  test(`the undo of a rename brings the links back: ${from} at ${shown}`, { skip }, async () => {
    const ann = await Owner.with(LINKED);
    await ann.api(`move?p=p&from=${from}&to=${to}&update_links=true`, 'POST');
    await ann.write({ 'Later.md': 'Stays' });
    const page = await open('', ann.key);
    await click(page, `Undo this change to ${shown}`);
    await says(page, 'To undo');
    await click(page, 'Undo');
    await told(page, 'Undid the change');
    assert.deepEqual(await ann.texts(), { ...LINKED, 'Later.md': 'Stays' });
  });
}

for (const place of ['recent changes', 'message']) {
  test(`a rename is undone after later edits, from the ${place}`, { skip }, async () => {
    const ann = await Owner.with({ 'Hay.md': 'Cut', 'Home.md': '[[Hay]]' });
    const page = await open('#p/Hay.md', ann.key);
    await page.locator('.tree [data-key="Hay.md"]').press('F2');
    await answer(page, 'Oats');
    await told(page, 'Moved Hay.md');
    await ann.write({ 'Oats.md': 'Cut twice', 'Home.md': 'See [[Oats]]' });
    if (place !== 'message') await page.getByRole('link', { name: 'Ranch' }).click();
    await click(page, place === 'message' ? 'Undo' : 'Undo this change to Hay.md');
    await says(page, 'Oats.md moves back as it is now');
    await click(page, 'Undo');
    await page.locator('dialog').waitFor({ state: 'detached' });
    assert.deepEqual(await ann.texts(), { 'Hay.md': 'Cut twice', 'Home.md': 'See [[Hay]]' });
  });
}

test('a note moves back although a new link cannot hold its old name', { skip }, async () => {
  const ann = await Owner.with({ 'C# [old].md': 'Tips' });
  await ann.api(`move?p=p&from=${encodeURIComponent('C# [old].md')}&to=Sharp.md`, 'POST');
  await ann.write({ 'Sharp.md': 'More tips', 'Home.md': '[[Sharp]]' });
  const page = await open('', ann.key);
  await click(page, 'Undo this change to C# [old].md');
  await says(page, 'The links to it cannot be updated');
  await click(page, 'Undo');
  await told(page, 'Undid the change');
  assert.deepEqual(await ann.texts(), { 'C# [old].md': 'More tips', 'Home.md': '[[Sharp]]' });
});

test('of moves that were only sent together, one is undone', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'a', 'b.md': 'b' });
  const moves = ['a', 'b'].map((name) => ({ from: `${name}.md`, to: `${name}2.md` }));
  await ann.api('moves?p=p', 'POST', JSON.stringify({ moves }));
  const page = await open('', ann.key);
  await click(page, 'Undo this change to b2.md');
  await says(page, 'To undo: 2 notes');
  await click(page, 'Undo');
  await told(page, 'Undid the change');
  assert.deepEqual(await ann.texts(), { 'a2.md': 'a', 'b.md': 'b' });
});

test('a deletion is undone although one of its names is taken', { skip }, async () => {
  const ann = await Owner.with({ 'Home.md': '.', 'f/a.md': 'a', 'f/b.md': 'b' });
  const page = await open('#p/Home.md', ann.key);
  await page.locator('.tree [data-key="f/"]').press('Delete');
  await answer(page, '');
  await told(page, 'Deleted 2 notes');
  await ann.write({ 'f/a.md': 'New' });
  await click(page, 'Undo');
  await page.getByRole('button', { name: 'Restore f/b.md' }).click();
  await says(page, 'Restored f/b.md.');
  assert.deepEqual(await ann.texts(), { 'Home.md': '.', 'f/a.md': 'New', 'f/b.md': 'b' });
});

test('an undo works with one call a second', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Old', 'b.md': 'Old' });
  const agent = await ann.newKey({ label: 'agent' });
  await ann.write({ 'a.md': 'Wrong' }, agent.api_key);
  const page = await open('', ann.key);
  await chooseKey(page, { key_id: '' });
  await limit(ann, { rate_per_s: 1 });
  await page.getByLabel('Key', { exact: true }).selectOption(agent.key_id);
  await says(page, 'to undo: 1 note');
  await click(page, 'Undo all of them');
  await told(page, 'Undid the changes in 1 note.');
});
