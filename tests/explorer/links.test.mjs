// Backlinks, phext files and uploads, in a browser with a real ranch.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';
import { Malformed, phextsOf } from '../../router/explorer/phextfile.js';
import { violations } from './browser.mjs';
import { open, PHONE, ranch, setUp, skip, told } from './real.mjs';

/** @typedef {import('playwright-core').Page} Page */

setUp(1, { nodes: 1 });

const ORIGIN = '1.1.1/1.1.1/1.1.1';
/** Has each of the nine delimiters, an empty scroll, and a scroll that is too long for a batch. */
const FARM = `Gate\x17\x17Süd\r\n\x18a\x19b\x1ac\x1cd\x1de\x1ef\x1fg\x01${'hay '.repeat(150_000)}\x17Mill`;

/** @type {(page: Page, name: string) => Promise<void>} */
const click = (page, name) => page.getByRole('button', { name, exact: true }).last().click();

/** @type {(page: Page, files: Record<string, string | Buffer>) => Promise<void>} */
async function choose(page, files) {
  await click(page, 'Upload');
  const chooser = page.waitForEvent('filechooser');
  await click(page, 'Upload files');
  const all = Object.entries(files).map(([name, content]) => ({
    name,
    mimeType: 'application/octet-stream',
    buffer: Buffer.from(content),
  }));
  await (await chooser).setFiles(all);
  await page.locator('dialog form').waitFor();
}

test('backlinks are the links that the parser finds', { skip }, async () => {
  await ranch.write('links', {
    'Project.md': '---\naliases: [Barn]\n---\n# Roof\n[[Project]]',
    'Project plan.md': 'Another note.',
    'Late.md': `[[Project plan]] ${'hay '.repeat(80)}and then [[Project]] begins.`,
    'Alias.md': 'In the [[barn]].',
    'Label.md': '[[Project|the work]]',
    'Heading.md': '[[Project#Roof]]',
    'Embed.md': '![[Project]]',
    'Inline.md': '[it](Proj%65ct.md)',
    'Code.md': '```\n[[Project]]\n```\n`[[Project]]`',
  });
  const page = await open('#links/Project.md');
  await page.locator('.backlinks').waitFor();
  const sources = await page.locator('.backlinks a').allInnerTexts();
  assert.deepEqual(sources, ['Alias', 'Embed', 'Heading', 'Inline', 'Label', 'Late']);
  assert.match(
    await page.locator('.backlinks p').last().innerText(),
    /^… .* then Project begins.$/,
  );

  const other = '1.1.1/1.1.1/1.1.2';
  await ranch.write('links', { [ORIGIN]: 'Gate', [other]: `Go back to ${ORIGIN}.` });
  await page.goto(`${ranch.url}#links/${ORIGIN}`);
  await page.locator('.mentions').getByRole('link', { name: other }).waitFor();
});

test('a phext file becomes scrolls, and can be downloaded again', { skip }, async () => {
  const page = await open('#farm');
  await page.getByText('There is no scroll here.').waitFor();
  await choose(page, { 'gift.phext': FARM });
  const title = await page.locator('dialog h2').innerText();
  assert.equal(title, 'Load 11 scrolls from gift.phext');
  await click(page, 'Load');
  await told(page, 'Loaded 11 of 11 scrolls.');
  await page.locator('.text').getByText('Gate').waitFor();
  await page.locator('[role=treeitem][data-key="2.1.1"]').waitFor();
  assert.equal(await ranch.api('read/1.1.1/1.1.1/1.1.3?p=farm'), 'Süd\r\n');

  await ranch.write('farm', { 'Note.md': 'It has no coordinate.' });
  await click(page, 'Actions for this phext');
  const download = page.waitForEvent('download');
  await click(page, 'Download as a phext file');
  assert.equal((await download).suggestedFilename(), 'farm.phext');
  assert.equal(await readFile(await (await download).path(), 'utf8'), FARM);
  await told(page, /cannot hold the 1 note with a path/);

  await click(page, 'Explore in 3D');
  await page.locator('.census').getByText('11 scrolls in').waitFor();
});

test('a phext file replaces scrolls only on request', { skip }, async () => {
  await ranch.write('busy', { 'Home.md': 'Notes' });
  await ranch.write('mill', { [ORIGIN]: 'mine', '1.1.1/1.1.1/1.1.2': 'same' });
  const page = await open('#busy/Home.md', undefined, PHONE);
  const load = async () => {
    await click(page, 'Contents');
    await choose(page, { 'mill.phext': 'theirs\x17same\x17new' });
  };
  await load();
  assert.equal(await page.getByLabel('Into the phext').inputValue(), 'mill');
  assert.deepEqual(await violations(page), []);
  await click(page, 'Load');
  await page.getByText('Loaded 2 of 3 scrolls').waitFor();
  assert.match(await page.locator('.rows').innerText(), /^\S+1\s+already has another text$/);
  assert.equal(await ranch.api('get?p=mill'), 'mine\x17same\x17new');
  await click(page, 'Close');

  await load();
  await page.getByLabel('Replace scrolls that exist').check();
  await click(page, 'Load');
  await page.locator('.text').getByText('theirs').waitFor();
});

test('other files, and phext files that cannot be loaded, are uploaded', { skip }, async () => {
  const page = await open('#mixed');
  await choose(page, {
    'good.phext': 'a\x17b',
    'cut.phext': 'a\x02b',
    'key.phext': `a\x17${ranch.keys.demo}`,
  });
  await click(page, 'Load');
  await page.getByText(/cut.phext cannot be loaded: it is a chain.*key.phext cannot/).waitFor();
  await click(page, 'Upload');
  await page.getByText('Uploaded 1 of 2 files').waitFor();
  await click(page, 'Close');
  await choose(page, { 'whole.phext': 'c\x17d' });
  await click(page, 'Upload as a file instead');
  await click(page, 'Upload');
  await told(page, 'Uploaded 1 of 1 file.');
  assert.equal(await ranch.api('get?p=mixed'), 'a\x17b');
  assert.match(await ranch.api('list?p=mixed'), /1\.1\.2\ncut.phext\nwhole.phext\n$/);
});

test('the first upload opens its note', { skip }, async () => {
  const page = await open('#first');
  await page.getByText('There is no scroll here.').waitFor();
  await choose(page, { 'a.bin': Buffer.from([0xff]), 'Hay.md': 'Cut in June.' });
  await click(page, 'Upload');
  await page.locator('.text').getByText('Cut in June.').waitFor();
});

test('a note in Latin-1 is named by its upload and by a rename', { skip }, async () => {
  await ranch.write('latin', { 'Hay.md': 'Hay' });
  const page = await open('#latin/Hay.md');
  await choose(page, { 'Old.md': Buffer.from('Süd [[Hay]]', 'latin1'), 'New.md': 'Süd' });
  await click(page, 'Upload');
  const list = page.getByRole('list', { name: 'Notes that are not in UTF-8' });
  assert.equal((await list.innerText()).trim(), 'Old.md');
  await click(page, 'Close');
  await page.locator('dialog').waitFor({ state: 'detached' });
  await page.keyboard.press('F2');
  await page.getByLabel('Name', { exact: true }).fill('Oats');
  await click(page, 'Rename');
  await told(page, /could not update all links in Old.md/);
  await page.locator('.tree [data-key="New.md"]').press('F2');
  await page.getByLabel('Name', { exact: true }).fill('Newer');
  await click(page, 'Rename');
  await told(page, /^Moved New.md to Newer.md(Undo)?$/);
  await page.goto(`${ranch.url}#latin/Old.md`);
  await page.locator('.text').getByText('Süd [[Hay]]').waitFor();
});

test('phext files are read as by `ranch import`', () => {
  const read = (/** @type {string | Buffer} */ content) =>
    phextsOf('a', Buffer.from(content)).flatMap(({ name, scrolls }) =>
      scrolls.map(({ c, text }) => `${name} ${c} ${text}`),
    );
  assert.deepEqual(read('\x17\x18\x17 \x01\x1dx\x17'), [
    'a 1.1.1/1.1.1/1.2.2  ',
    'a 2.1.1/2.1.1/1.1.1 x',
  ]);
  assert.deepEqual(read('x\x02\x02y\x03\r\n'), [`a ${ORIGIN} x`, `a-3 ${ORIGIN} y`]);
  const wide = Buffer.from('\ufeffSüd', 'utf16le');
  for (const content of ['\ufeffSüd', wide, Buffer.from(wide).swap16()])
    assert.deepEqual(read(content), [`a ${ORIGIN} Süd`]);
  for (const content of ['', '\x17', 'x\x02y', 'x\x03y', Buffer.from('Süd', 'latin1')])
    assert.throws(() => read(content), Malformed);
});
