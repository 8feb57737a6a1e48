// The page shows what is true now: after the person's own actions, and after changes by others.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Owner } from './owners.mjs';
import { until } from './ranch.mjs';
import { answer, click, open, ranch, setUp, skip, told } from './real.mjs';

/** @typedef {import('playwright-core').Page} Page */

setUp(1, { nodes: 1 });

/** @type {(page: Page, text: string) => Promise<void>} */
const shows = (page, text) => page.locator('.text').getByText(text).first().waitFor();
/** @type {(page: Page, address: string) => import('playwright-core').Locator} */
const row = (page, address) => page.locator(`.tree [data-key="${address}"]`);
/** @type {(page: Page, expected: string[]) => Promise<void>} */
async function hasBacklinks(page, expected) {
  const names = () => page.locator('.backlinks a').allInnerTexts();
  await until(async () => `${await names()}` === `${expected}`, 20_000).catch(() => {});
  assert.deepEqual(await names(), expected);
}

test('a forgotten editor does not save a new note over a renamed one', { skip }, async () => {
  const ann = await Owner.with({ 'Inbox.md': 'Old mail' });
  const page = await open('#p/Inbox.md', ann.key);
  await click(page, 'Edit');
  await row(page, 'Inbox.md').press('F2');
  await answer(page, 'Archive');
  await told(page, 'Moved Inbox.md');
  await click(page, 'New note');
  await answer(page, 'Inbox');
  await page.getByLabel('Text of Inbox.md').fill('New mail');
  await click(page, 'Save');
  await told(page, 'Saved');
  assert.deepEqual(await ann.texts(), { 'Archive.md': 'Old mail', 'Inbox.md': 'New mail' });
});

test('an editor without changes follows its note, and ends with its page', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'First', 'b.md': 'Other' });
  const page = await open('#p/a.md', ann.key);
  await click(page, 'Edit');
  await row(page, 'b.md').click();
  await shows(page, 'Other');
  await row(page, 'a.md').click();
  await shows(page, 'First');
  await click(page, 'Edit');
  await ann.write({ 'a.md': 'Second' });
  await until(async () => (await page.locator('textarea').inputValue()) === 'Second');
  await ann.api('delete/a.md?p=p', 'DELETE');
  await shows(page, 'There is no scroll here.');
});

test('an unsaved text follows a rename, and hides no new note', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Old' });
  const page = await open('#p/a.md', ann.key);
  await click(page, 'Edit');
  await page.locator('textarea').fill('Mine');
  await ann.api('move?p=p&from=a.md&to=b.md', 'POST');
  await ann.write({ 'a.md': 'A new note' });
  await page.getByLabel('Text of b.md').waitFor();
  await page.keyboard.type(', still');
  await row(page, 'a.md').click();
  await shows(page, 'A new note');
  await page.locator('.unsaved').click();
  await click(page, 'Save');
  await told(page, 'Saved b.md');
  assert.deepEqual(await ann.texts(), { 'a.md': 'A new note', 'b.md': 'Mine, still' });
});

const LIST = 'Hay\n\nOats\n\nRye\n';

for (const [kind, theirs] of Object.entries({ similar: `${LIST}\nBarley\n`, equal: LIST })) {
  test(`an unsaved text stays out of a new note of its name: ${kind}`, { skip }, async () => {
    const ann = await Owner.with({ 'a.md': LIST });
    const page = await open('#p/a.md', ann.key);
    await click(page, 'Edit');
    await page.locator('textarea').fill(`Mine\n\n${LIST}`);
    await ann.api('delete/a.md?p=p', 'DELETE');
    await ann.write({ 'a.md': theirs });
    await click(page, 'Save');
    await page.getByText('your note was deleted, and another one has its name').waitFor();
    assert.deepEqual(await ann.texts(), { 'a.md': theirs });
    await click(page, 'Save mine over theirs');
    await told(page, 'Saved a.md');
    assert.deepEqual(await ann.texts(), { 'a.md': `Mine\n\n${LIST}` });
  });
}

for (const feed of ['live', 'stuck']) {
  test(`an unsaved text is saved after several moves, if the feed is ${feed}`, {
    skip,
  }, async () => {
    const ann = await Owner.with({ 'a.md': LIST, 'x.md': 'Other' });
    const page = await open('#p/a.md', ann.key);
    if (feed === 'stuck') {
      await page.route(/v2\/watch/, async (route) => {
        if (route.request().headers().accept !== 'text/event-stream') await route.fallback();
      });
      await page.reload();
    }
    await click(page, 'Edit');
    await page.locator('textarea').fill(`Mine\n\n${LIST}`);
    // Each name that the note leaves is taken, and the second one moves on.
    for (const [from, to] of ['ab', 'xa', 'bc', 'ab', 'cd']) {
      await ann.api(`move?p=p&from=${from}.md&to=${to}.md`, 'POST');
      if (feed === 'live' && /bc|cd/.test(`${from}${to}`))
        await page.getByLabel(`Text of ${to}.md`).waitFor();
    }
    await ann.write({ 'c.md': 'New', 'd.md': `${LIST}\nBarley\n` });
    await click(page, 'Save');
    await told(page, 'Saved d.md');
    const merged = `Mine\n\n${LIST}\nBarley\n`;
    assert.deepEqual(await ann.texts(), { 'b.md': 'Other', 'c.md': 'New', 'd.md': merged });
  });
}

test('the conflict copies follow changes, and stay open', { skip }, async () => {
  const copy = (/** @type {string} */ name) => `${name} (conflict 2026-01-31 1a2b3c).md`;
  const ann = await Owner.with({ 'a.md': 'Rye', 'b.md': 'Buy hay', [copy('b')]: 'Buy oats' });
  const page = await open('#p/a.md', ann.key);
  /** @type {(selector: string, expected: string[]) => Promise<void>} */
  const has = (selector, expected) =>
    until(async () => `${await page.locator(selector).allInnerTexts()}` === `${expected}`);
  await click(page, 'Actions for this phext');
  await click(page, 'Conflict copies');
  await has('dialog mark', ['hay', 'oats']);
  await page.locator('dialog summary').focus();
  await ann.write({ [copy('a')]: 'Barley' });
  await has('dialog summary bdi', [copy('a'), copy('b')]);
  await ann.write({ 'b.md': 'Buy straw' });
  await has('dialog mark', ['straw', 'oats']);
  assert.equal(await page.locator('summary:focus bdi').innerText(), copy('b'));
  for (const name of 'ab') await ann.api(`delete/${encodeURI(copy(name))}?p=p`, 'DELETE');
  await page.getByText('There are no conflict copies here.').waitFor();
  await has('dialog summary', []);
});

test('backlinks follow a rename, a deletion, a restore and a new note', { skip }, async () => {
  const ann = await Owner.with({ 'Hay.md': 'Cut [[Feed]]', 'Barn.md': '[[Hay]]' });
  const page = await open('#p/Hay.md', ann.key);
  await hasBacklinks(page, ['Barn']);
  await row(page, 'Barn.md').press('F2');
  await answer(page, 'Loft');
  await told(page, 'Moved Barn.md');
  await hasBacklinks(page, ['Loft']);
  await row(page, 'Loft.md').press('Delete');
  await answer(page, '');
  await told(page, 'Deleted Loft.md');
  await hasBacklinks(page, []);
  await click(page, 'Undo');
  await hasBacklinks(page, ['Loft']);
  await ann.write({ 'Mill.md': '---\naliases: [Feed]\n---\n[[Hay]]' });
  await hasBacklinks(page, ['Loft', 'Mill']);
  await page.locator('.markdown a[title="Mill.md"]').waitFor();
  await ann.write({ 'Mill.md': 'No alias' });
  await page.locator('.markdown a.missing').waitFor();
});

test('names that match equally well do not show in which order they came', { skip }, async () => {
  const ann = await Owner.with({ 'mill/Rye.md': '.' });
  const page = await open('#?q=Rye&p=p', ann.key);
  const places = page.locator('.names .place');
  await places.waitFor();
  await ann.write({ 'barn/Rye.md': '.' });
  await places.nth(1).waitFor();
  assert.deepEqual(await places.allInnerTexts(), ['p / barn/', 'p / mill/']);
});

test('a restored note leaves the deleted notes', { skip }, async () => {
  const ann = await Owner.with({ 'Home.md': '.', 'f/a.md': 'a', 'f/b.md': 'b', 'f/c.md': 'c' });
  await ann.api('delete/f/?p=p&recursive=true', 'DELETE');
  const page = await open('#p/Home.md', ann.key);
  const offers = () =>
    page.locator('dialog .rows button').evaluateAll((all) => all.map((it) => it.ariaLabel));
  await click(page, 'Deleted notes');
  await page.getByRole('button', { name: 'Restore f/a.md' }).click();
  await page.getByText('Restored f/a.md.').waitFor();
  assert.deepEqual(await offers(), [
    'Restore all 2 notes in f/',
    'Restore f/b.md',
    'Restore f/c.md',
  ]);
  await ann.write({ 'f/b.md': 'Theirs' });
  await until(async () => `${await offers()}` === 'Restore f/c.md');
});

test('"This tenant is disabled" ends when the tenant is enabled', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Hay' });
  const [start, note] = [await open('', ann.key), await open('#p/a.md', ann.key)];
  await click(note, 'Edit');
  await note.locator('textarea').fill('Oats');
  await start.locator('.live[data-state=live]').waitFor();
  await ranch.api(`admin/tenants/${ann.id}`, { method: 'DELETE' });
  await start.getByText('This tenant is disabled').first().waitFor();
  await click(note, 'Save');
  await note.locator('.editor').getByText('This tenant is disabled').waitFor();
  const late = await start.context().newPage();
  await late.goto(`${ranch.url}#p/a.md`);
  await shows(late, 'This tenant is disabled');
  await ranch.api(`admin/tenants/${ann.id}/restore`, { method: 'POST' });
  for (const page of [start, note, late])
    await page.getByText('This tenant is disabled').first().waitFor({ state: 'detached' });
  await start.locator('.phexts a').waitFor();
  await shows(late, 'Hay');
  await click(note, 'Save');
  await shows(late, 'Oats');
});

for (const feed of ['slow', 'stuck']) {
  test(`the tree changes with the message, if the feed is ${feed}`, { skip }, async () => {
    const ann = await Owner.with({
      'Home.md': 'Home',
      'a/1.md': '.',
      'a/b/2.md': '.',
      'c/3.md': '.',
    });
    const page = await open('#p/Home.md', ann.key);
    await page.route(/api\/v2/, async (route) => {
      const isStream = route.request().headers().accept === 'text/event-stream';
      if (!isStream || feed === 'slow') await sleep(300).then(() => route.fallback());
    });
    await page.reload();
    await shows(page, 'Home');
    /** The tree at the moment when a message appears. @param {string} text */
    const treeAt = async (text) => {
      const look = (/** @type {string} */ wanted) =>
        document.querySelector('.message')?.textContent.includes(wanted) &&
        [...document.querySelectorAll('.tree > *')].map((it) => it.getAttribute('data-key'));
      return (await page.waitForFunction(look, text)).jsonValue();
    };
    await row(page, 'a/').press('Delete');
    await answer(page, '');
    assert.deepEqual(await treeAt('Deleted 2 notes'), ['c/', 'Home.md']);
    await row(page, 'c/').press('Delete');
    await answer(page, '');
    assert.deepEqual(await treeAt('Deleted 1 note'), ['Home.md']);
    await click(page, 'New note');
    await answer(page, 'Ideas');
    await page.getByLabel('Text of Ideas.md').fill('Bees');
    await click(page, 'Save');
    assert.deepEqual(await treeAt('Saved Ideas.md'), ['Home.md', 'Ideas.md']);
    await row(page, 'Home.md').press('Delete');
    await answer(page, '');
    assert.deepEqual(await treeAt('Deleted Home.md'), ['Ideas.md']);
    await click(page, 'Undo');
    assert.deepEqual(await treeAt('Restored Home.md'), ['Home.md', 'Ideas.md']);
    await click(page, 'Upload');
    const chooser = page.waitForEvent('filechooser');
    await click(page, 'Upload files');
    await (await chooser).setFiles({ name: 'Z.md', mimeType: '', buffer: Buffer.from('z') });
    await answer(page, '');
    assert.deepEqual(await treeAt('Uploaded'), ['Home.md', 'Ideas.md', 'Z.md']);
  });
}

test('the tree catches up after its requests have failed', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Hay' });
  const page = await open('#p/a.md', ann.key);
  await row(page, 'a.md').waitFor();
  await page.locator('.live[data-state=live]').waitFor();
  await page.route(/v2\/list\/b.md/, (route) => route.abort(), { times: 2 });
  await ann.write({ 'b.md': 'Oats' });
  await row(page, 'b.md').waitFor();
});

test('a note opens under the name that the page shows', { skip }, async () => {
  const notes = {
    'Farm/Home.md': 'At home',
    'Start.md': 'Begin',
    gone: '.',
    'gone.md': 'Namesake',
  };
  const ann = await Owner.with(notes);
  await ann.api('delete/gone?p=p', 'DELETE');
  const page = await open('#p/Start.md', ann.key);
  for (const typed of ['Farm/Home', 'p / Farm / Home', 'Farm']) {
    await shows(page, 'Begin');
    await page.keyboard.press('g');
    await answer(page, typed);
    await shows(page, 'At home');
    assert.equal(new URL(page.url()).hash, '#p/Farm/Home.md');
    await page.goBack();
  }
  await page.goto(`${ranch.url}#p/Farm/Home`);
  await shows(page, 'At home');
  // The history of a deleted note stays within reach.
  await page.goto(`${ranch.url}#p/gone`);
  await shows(page, 'There is no scroll here.');
});
