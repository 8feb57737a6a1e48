// The explorer stores a person's work where it was done, and says truly what has happened to it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { signIn, violations } from './browser.mjs';
import { Owner } from './owners.mjs';
import { until } from './ranch.mjs';
import { answer, click, open, PHONE, ranch, setUp, skip, told } from './real.mjs';

/** @typedef {import('playwright-core').Page} Page */

setUp(1, { nodes: 1 });

const ORIGIN = '1.1.1/1.1.1/1.1.1';

/** @type {(page: Page, text: string) => Promise<void>} */
const shows = (page, text) => page.locator('.text').getByText(text).first().waitFor();

/** @type {(page: Page, text: string) => Promise<void>} */
async function edit(page, text) {
  await click(page, 'Edit');
  await page.locator('.editor textarea').fill(text);
}

/**
 * Holds back the page's requests for some URLs, until the returned function is called.
 * @param {Page} page
 * @param {RegExp} url
 */
async function hold(page, url) {
  let release = () => {};
  const released = new Promise((resolve) => {
    release = () => resolve(null);
  });
  await page.route(url, (route) => released.then(() => route.fallback()));
  return release;
}

test('another tenant gets a fresh page, and a draft waits for its own', { skip }, async () => {
  const [ann, bob] = [await Owner.with({ 'a.md': 'Ann' }), await Owner.with({ 'a.md': 'Bob' })];
  const key = await ann.newKey();
  const page = await open('#p/a.md', key.api_key, PHONE);
  await edit(page, 'A secret');
  // The save is waiting for a key when Bob signs in.
  const release = await hold(page, /v2\/write/);
  await click(page, 'Save');
  await ann.revoke(key);
  release();
  await page.locator('dialog.key').waitFor();
  await signIn(page, bob.key);
  await page.locator('.phexts a').click();
  await shows(page, 'Bob');
  assert.equal(await page.locator('textarea, .unsaved:visible, .notices').count(), 0);
  assert.deepEqual(await bob.texts(), { 'a.md': 'Bob' });

  await click(page, 'Settings');
  await click(page, 'Use another key');
  await signIn(page, ann.key);
  await page.locator('.unsaved').click();
  await click(page, 'Save');
  await told(page, 'Saved a.md');
  assert.deepEqual(await ann.texts(), { 'a.md': 'A secret' });
});

test('a draft is copied or discarded without a key that can save it', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Old' });
  const [key, reader] = [await ann.newKey(), await ann.newKey({ role: 'ro' })];
  const permissions = ['clipboard-read', 'clipboard-write'];
  const page = await open('#p/a.md', key.api_key, { ...PHONE, permissions });
  await edit(page, 'Mine');
  await ann.revoke(key);
  await page.locator('dialog.key').waitFor();
  await click(page, 'Copy');
  await page.getByText('Copied').waitFor();
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), 'Mine');
  assert.deepEqual(await violations(page), []);
  await signIn(page, reader.api_key);
  await click(page, 'Save');
  await page.getByText('Your key can only read.').waitFor();
  await click(page, 'Settings');
  await click(page, 'Sign out');
  assert.equal(await page.getByLabel('Unsaved text of').inputValue(), 'Mine');
  await click(page, 'Discard and sign out');
  await page.locator('dialog.key').waitFor();
  assert.doesNotMatch(await page.evaluate(() => JSON.stringify({ ...sessionStorage })), /Mine/);
});

test('a sign-out in another tab leaves a draft on offer', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Old' });
  const page = await open('#p/a.md', ann.key);
  await edit(page, 'Mine');
  const tab = await page.context().newPage();
  await tab.goto(ranch.url);
  await click(tab, 'Sign out');
  await page.locator('dialog.key').getByText('You have signed out in another tab.').waitFor();
  assert.equal(await page.getByLabel('Unsaved text of').inputValue(), 'Mine');
  await signIn(page, ann.key);
  await click(page, 'Save');
  await told(page, 'Saved a.md');
});

test('an administrator sees nothing of the previous tenant', { skip }, async () => {
  const [ann, bob] = [await Owner.with({ 'ann.md': 'Ann' }), await Owner.with({ 'bob.md': 'Bob' })];
  const page = await open(`#?tenant=${ann.id}`, ranch.keys.admin);
  await page.locator('.changes').getByText('ann.md').waitFor();
  const release = await hold(page, RegExp(`api/v2.*${bob.id}`));
  await page.goto(`${ranch.url}#?tenant=${bob.id}`);
  await page.locator('.crumb').getByText(bob.id).waitFor();
  assert.equal(await page.locator('.changes button').count(), 0);
  release();
  await page.locator('.changes').getByText('bob.md').waitFor();
});

test('the undo of an agent begins with its changes, and names what stays', { skip }, async () => {
  const old = { 'a.md': 'one\n\ntwo\n\nthree\n', 'b.md': 'Old', 'c.md': 'Old' };
  const ann = await Owner.with(old);
  const agent = await ann.newKey({ label: 'agent' });
  await ann.write({ 'a.md': 'wrong\n\ntwo\n\nthree\n' }, agent.api_key);
  const [{ revision }] = JSON.parse(await ann.api('history/a.md?p=p')).results;
  await ann.write({ 'b.md': 'Wrong' }, agent.api_key);
  await ann.write({ 'a.md': 'wrong\n\ntwo\n\nmine\n' });
  const page = await open('', ann.key);
  // Eleven minutes have passed between the agent's changes and the owner's.
  await page.route(/v2\/diff.*at=10m/, (route) =>
    route.continue({
      url: route
        .request()
        .url()
        .replace('10m', String(revision + 2)),
    }),
  );
  await page.locator('.changes').getByText('by you').first().waitFor();
  await click(page, 'Undo a key’s changes…');
  await page.getByLabel('Key', { exact: true }).selectOption(agent.key_id);
  await page.getByText('to undo: 2 notes').waitFor();
  const preview = await page.locator('.preview').innerText();
  assert.match(preview, /Period: all that the history has. The key last wrote these notes on/);
  assert.match(preview, /a.md\s+loses this key’s edits/);
  await page.getByLabel('Since').fill(String(revision));
  await page.getByText('Left out: its earlier changes to 1 note.').waitFor();
  await click(page, 'Cancel');

  await click(page, 'Undo this change to b.md');
  await click(page, 'Undo all changes by “agent”…');
  await page.getByText('to undo: 2 notes').waitFor();
  await click(page, 'Undo all of them');
  await told(page, 'Undid the changes in 2 notes.');
  assert.deepEqual(await ann.texts(), { ...old, 'a.md': 'one\n\ntwo\n\nmine\n' });
});

test('a note without text is saved as an empty note', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Old', [ORIGIN]: 'Stays' });
  const page = await open('#p/a.md', ann.key);
  await edit(page, '');
  await click(page, 'Save');
  await told(page, 'Saved a.md');
  await click(page, 'New note');
  await answer(page, 'b');
  await page.getByLabel('Text of b.md').press('Control+Enter');
  await told(page, 'Saved b.md');
  assert.deepEqual(await ann.texts(), { 'a.md': '', 'b.md': '', [ORIGIN]: 'Stays' });
  await edit(page, 'Later');
  await click(page, 'Save');
  await shows(page, 'Later');

  await page.goto(`${ranch.url}#p/${ORIGIN}`);
  await shows(page, 'Stays');
  await edit(page, '');
  await click(page, 'Save');
  await page.getByText('A scroll at a coordinate cannot be empty.').waitFor();
  assert.equal((await ann.texts())[ORIGIN], 'Stays');
});

test('recent changes have the deletions, and outlive a disabled tenant', { skip }, async () => {
  const ann = await Owner.with({ 'first.md': 'a', 'gone.md': 'b' });
  await ann.api('delete/gone.md?p=p', 'DELETE');
  const page = await open('', ann.key);
  const row = (/** @type {RegExp} */ hasText) => page.locator('.changes li', { hasText }).waitFor();
  await row(/gone.md.*deleted/);
  await row(/first.md/);
  // Without any phext, too.
  await ann.api('delete/first.md?p=p', 'DELETE');
  await page.reload();
  await row(/first.md.*deleted/);
  await ranch.api(`admin/tenants/${ann.id}`, { method: 'DELETE' });
  await row(/This tenant is disabled/);
  await ranch.api(`admin/tenants/${ann.id}/restore`, { method: 'POST' });
  await ann.write({ 'later.md': 'c' });
  await row(/later.md/);
});

test('a deleted folder comes back with one action', { skip }, async () => {
  const notes = Object.fromEntries(Array.from({ length: 300 }, (_, i) => [`f/${i}.md`, `${i}`]));
  const ann = await Owner.with({ ...notes, 'Home.md': 'Home' });
  const count = async () => (await ann.api('list/f/?p=p')).split('\n').filter(Boolean).length;
  const page = await open('#p/Home.md', ann.key);
  await page.locator('[data-key="f/"]').press('Delete');
  await answer(page, '');
  await told(page, 'Deleted 300 notes.');
  await click(page, 'Undo');
  await told(page, 'Restored 300 notes.');
  assert.equal(await count(), 300);

  // Later, and without undoing what has happened since.
  await ann.api('delete/f/?p=p&recursive=true', 'DELETE');
  await ann.write({ 'f/7.md': 'New' });
  await page.reload();
  await click(page, 'Deleted notes');
  await page.locator('dialog .rows').waitFor();
  await click(page, 'Restore all 299 notes in f/');
  await page.getByText('Restored 299 notes.').waitFor();
  assert.deepEqual([await count(), await ann.api('read/f/7.md?p=p')], [300, 'New']);
});

test('the open history follows an edit', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Old text' });
  const page = await open('#p/a.md', ann.key);
  await shows(page, 'Old text');
  await click(page, 'History');
  await page.locator('.versions button').waitFor();
  await edit(page, 'New text');
  await click(page, 'Save');
  await shows(page, 'New text');
  await click(page, /^Revision 1/);
  await shows(page, 'Old text');
  await ann.write({ 'a.md': 'Their text' });
  await page.getByText('3 versions').waitFor();
  await click(page, 'Restore this version');
  await told(page, 'Restored revision 1');
  assert.deepEqual(await ann.texts(), { 'a.md': 'Old text' });
});

test('a rename keeps the extension', { skip }, async () => {
  const ann = await Owner.with({ 'photo.jpg': 'bytes', 'v1.2.md': 'Note' });
  const page = await open('#p/v1.2.md', ann.key);
  for (const [from, name] of Object.entries({ 'photo.jpg': 'Sunset', 'v1.2.md': 'Node.js' })) {
    await page.locator(`[data-key="${from}"]`).press('F2');
    await answer(page, name);
    await told(page, `Moved ${from}`);
  }
  assert.deepEqual(await ann.texts(), { 'Node.js.md': 'Note', 'Sunset.jpg': 'bytes' });
});

test('a title gives a note whose links work, or is refused', { skip }, async () => {
  const ann = await Owner.with({ 'Home.md': '[[Node.js]] [[C# tips]] [[Vue.js]]\n\n' });
  const page = await open('#p/Home.md', ann.key);
  await shows(page, 'Vue.js');
  for (const name of ['Node.js', 'C# tips']) {
    await click(page, 'New note');
    await answer(page, name);
    await page.getByLabel(`Text of ${name}.md`).fill(`About ${name}`);
    await click(page, 'Save');
    await told(page, 'Saved');
  }
  for (const name of [' ', 'x/', '.md', 'a//b', '../a']) {
    await click(page, 'New note');
    await answer(page, name);
    await page
      .locator('dialog .bad')
      .getByText(/Enter a name|cannot be empty/)
      .waitFor();
    await click(page, 'Cancel');
  }
  await page.goto(`${ranch.url}#p/Home.md`);
  await shows(page, 'Vue.js');
  await click(page, 'Edit');
  await page.keyboard.press('Control+End');
  await page.keyboard.type('[[C# t');
  await page.getByRole('option', { name: 'C# tips' }).click();
  await click(page, 'Save');
  await page.locator('.markdown a[title="C# tips.md"]').nth(1).waitFor();
  const links = page.locator('.markdown a');
  assert.deepEqual(await links.evaluateAll((all) => all.map((a) => a.getAttribute('title'))), [
    'Node.js.md',
    'C# tips.md',
    'Vue.js.md does not exist yet',
    'C# tips.md',
  ]);
  assert.deepEqual(await links.allInnerTexts(), ['Node.js', 'C# tips', 'Vue.js', 'C# tips']);
  // The server understands the completed link, too.
  await ann.api('move?p=p&from=C%23%20tips.md&to=Sharp.md&update_links=true', 'POST');
  assert.match((await ann.texts())['Home.md'] ?? '', /\(Sharp.md\)$/);
});

test('a task is ticked in the note on the screen, while the next one loads', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': '- [ ] Hay\n\n[[b]]\n', 'b.md': 'Other\n' });
  const page = await open('#p/a.md', ann.key);
  const release = await hold(page, /read\/b.md/);
  await page.locator('.markdown a[title="b.md"]').click();
  await page.locator('.position').getByText('b', { exact: true }).waitFor();
  const written = page.waitForResponse(/v2\/write/);
  await page.getByRole('checkbox').click();
  assert.match((await written).url(), /write\/a.md/);
  release();
  await shows(page, 'Other');
  assert.deepEqual(await ann.texts(), { 'a.md': '- [x] Hay\n\n[[b]]\n', 'b.md': 'Other\n' });
});

test('a save follows a note that was renamed, and not its old name', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'one\n\ntwo\n' });
  const page = await open('#p/a.md', ann.key);
  await edit(page, 'mine\n\ntwo\n');
  await ann.api('move?p=p&from=a.md&to=b.md', 'POST');
  await ann.api('move?p=p&from=b.md&to=c.md', 'POST');
  await ann.write({ 'a.md': 'one\n\ntwo\n\nA new note\n', 'c.md': 'one\n\ntheirs\n' });
  await click(page, 'Save');
  await told(page, /Saved c.md.*moved from a.md/);
  await shows(page, 'theirs');
  assert.deepEqual(await ann.texts(), {
    'a.md': 'one\n\ntwo\n\nA new note\n',
    'c.md': 'mine\n\ntheirs\n',
  });
});

test('the late answer to a discarded save leaves the next draft alone', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Old' });
  const page = await open('#p/a.md', ann.key);
  await edit(page, 'First');
  const release = await hold(page, /v2\/write/);
  await click(page, 'Save');
  await page.getByText('Saving …').waitFor();
  // Its only Cancel button stops the save, and then leaves the editor.
  const cancel = page.getByRole('button', { name: 'Cancel' });
  await cancel.click();
  await page.getByText('Finding out what happened').waitFor();
  await cancel.click();
  await click(page, 'Discard');
  await shows(page, 'Old');
  await page.keyboard.press('e');
  await page.locator('.editor textarea').fill('Second');
  release();
  await told(page, 'Saved a.md');
  assert.equal(await page.locator('.editor textarea').inputValue(), 'Second');
});

test('a deletion spares a version that came after its dialog', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Old' });
  const page = await open('#p/a.md', ann.key);
  await shows(page, 'Old');
  await page.keyboard.press('Delete');
  await page.locator('dialog .danger:not([aria-disabled])').waitFor();
  await ann.write({ 'a.md': 'New' });
  await click(page, 'Delete');
  await page.locator('dialog .bad').getByText('has changed').waitFor();
  assert.deepEqual(await ann.texts(), { 'a.md': 'New' });
});

test('Home scrolls a long note to its top', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'A line\n\n'.repeat(200) });
  const page = await open('#p/a.md', ann.key);
  await shows(page, 'A line');
  const text = page.locator('.text');
  await text.evaluate((box) => box.scrollTo(0, 2000));
  await text.press('Home');
  await until(async () => !(await text.evaluate((box) => box.scrollTop)));
  assert.equal(new URL(page.url()).hash, '#p/a.md');
});

test('an empty phext shows its first note when that arrives', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Old' });
  const page = await open('#new', ann.key);
  await shows(page, 'There is no scroll here.');
  await page.locator('.live[data-state=live]').waitFor();
  await ann.api('write/b.md?p=new', 'PUT', 'Uploaded');
  await shows(page, 'Uploaded');
});

test('an earlier "Saved" does not stay beside a save that waits', { skip }, async () => {
  const ann = await Owner.with({ 'a.md': 'Old' });
  const page = await open('#p/a.md', ann.key);
  await edit(page, 'First');
  await click(page, 'Save');
  await told(page, 'Saved a.md');
  await edit(page, 'Second');
  await hold(page, /v2\/write/);
  await click(page, 'Save');
  await page.getByText('Saving …').waitFor();
  assert.equal(await page.locator('.message').innerText(), '');
});

test('a phext that cannot be opened says why, in place of "Loading"', { skip }, async () => {
  const page = await open('#a..b');
  await page.locator('.text').getByText('two dots in a row').waitFor({ timeout: 10_000 });
});
