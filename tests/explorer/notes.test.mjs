// Notes in the explorer, as a real ranch of three nodes serves it. Each test has its own phext.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { POLICY, violations } from './browser.mjs';
import { until } from './ranch.mjs';
import { answer, open, PHONE, press, ranch, setUp, skip, tabTo, told } from './real.mjs';
import { VAULT } from './vault.mjs';

/** @typedef {import('playwright-core').Page} Page */

setUp(1);

/** @type {(p: string, address: string) => Promise<string>} */
const read = (p, address) => ranch.api(`read/${encodeURI(address)}?p=${p}`);
/** @param {string} p */
const list = async (p) => (await ranch.api(`list?p=${p}`)).split('\n').filter(Boolean).sort();
/** @type {(page: Page, address: string) => Promise<void>} */
const shows = (page, address) =>
  page.locator('footer bdi').getByText(address, { exact: true }).waitFor();
/** @type {(page: Page, name: string) => Promise<void>} */
async function follow(page, name) {
  await tabTo(page.locator('.text').getByRole('link', { name, exact: true }).first());
  await page.keyboard.press('Enter');
}

test('Markdown, links and backlinks, by keyboard', { skip }, async () => {
  const namesake = { 'Archive/Spring plan.md': 'Old.', 'Archive/Index.md': '[[Spring plan]]' };
  const named = { 'agent.1.1/notes.x.1/1.1.1': 'A named coordinate' };
  await ranch.write('read', { ...VAULT, ...namesake, ...named, '1.1.1/1.1.1/1.1.1': 'Origin' });
  const page = await open('#read/Home.md');
  const { keyboard } = page;
  const response = await page.request.get(ranch.url, { headers: { accept: 'text/html' } });
  assert.equal(response.headers()['content-security-policy'], POLICY);
  await follow(page, '1.1.1/1.1.1/1.1.1');
  await page.locator('pre').getByText('Origin').waitFor();
  await page.locator('.cell').first().waitFor();
  await follow(page, 'Home');
  await follow(page, 'herd');
  await shows(page, 'Animals/Herd.md');
  await follow(page, 'plan');
  await shows(page, 'Plans/Spring plan.md');

  const note = page.locator('.markdown');
  assert.deepEqual(await note.locator('dd .tag').allInnerTexts(), ['pasture', 'spring']);
  assert.equal(await note.getByRole('row').nth(1).innerText(), 'River field\t12.5\t14 April\t21');
  assert.equal(await note.locator('pre code').textContent(), 'ranch search "hay mill"\n');
  await page.locator('.backlinks').waitFor();
  // Archive/Index links to the other note of this name.
  const sources = await page.locator('.backlinks a').allInnerTexts();
  assert.deepEqual(sources.sort(), ['2026-03-09', 'Herd', 'Home', 'River field', 'Winter review']);
  assert.deepEqual(await violations(page), []);

  await tabTo(note.getByRole('checkbox', { name: /Mend the gate/ }));
  await keyboard.press('Space');
  const ticked = VAULT['Plans/Spring plan.md']?.replace('[ ] Mend', '[x] Mend');
  await until(async () => (await read('read', 'Plans/Spring plan.md')) === ticked);
  await keyboard.press('s');
  assert.equal(await page.locator('pre.source').textContent(), ticked);
  await keyboard.press('s');

  await note.locator('.missing').waitFor();
  await follow(page, 'Seed order');
  await press(page, 'Create this note');
  await keyboard.type('Oats for the [[Horses]].');
  await keyboard.press('Control+Enter');
  await note.getByText('Oats').waitFor();
  assert.equal(await read('read', 'Plans/Seed order.md'), 'Oats for the [[Horses]].');
  await follow(page, 'Horses');
  await shows(page, 'Animals/Horses.md');

  await page.locator('.tree').getByText('agent.1.1').click();
  await page.locator('.tree').getByText('notes.x.1').click();
  await page.locator('.tree [aria-level="3"]').click();
  await page.locator('pre').getByText('A named coordinate').waitFor();
});

test('one field opens notes by name and answers questions', { skip }, async () => {
  await ranch.write('find', VAULT);
  const page = await open('#find');
  const { keyboard } = page;
  await shows(page, 'Home.md');
  await keyboard.press('Control+k');
  await keyboard.type('long mea');
  await keyboard.press('Enter');
  await shows(page, 'Places/Long meadow.md');
  await keyboard.press('/');
  await keyboard.type('Where do we buy our hay?');
  await page.locator('.results li:first-child').getByText('from the mill').waitFor();
  await page.locator('.results .tag').first().waitFor();
  assert.deepEqual(await violations(page), []);
  // Texts with all words come first, and an open quote is no error.
  await keyboard.press('Control+a');
  await keyboard.type('"quinces');
  await page.locator('.results li:first-child').getByText('Apples').waitFor();
  await keyboard.press('Enter');
  await page.locator('.results a:focus').waitFor();
  await keyboard.press('Enter');
  await shows(page, 'Places/Old orchard.md');
});

test('create, rename, move, delete and bring back, by keyboard', { skip }, async () => {
  await ranch.write('files', VAULT);
  const label = '<b>Mara</b>';
  const body = JSON.stringify({ label });
  const key = JSON.parse(await ranch.api('admin/tenants/demo/keys', { method: 'POST', body }));
  const page = await open('#files/Animals/Herd.md', key.api_key);
  const { keyboard } = page;
  await shows(page, 'Animals/Herd.md');
  await keyboard.press('n');
  await answer(page, 'Horses');
  await page.getByText('Animals/Horses.md already exists.').waitFor();
  assert.deepEqual(await violations(page), []);
  await keyboard.press('Control+a');
  await answer(page, 'Hens');
  await page.locator('textarea:focus').waitFor();
  await keyboard.type('Nine hens.');
  await keyboard.press('Control+Enter');
  await page.locator('.text:focus').getByText('Nine hens.').waitFor();

  await keyboard.press('F2');
  await answer(page, 'Herd');
  await page.locator('dialog .bad').waitFor();
  await keyboard.press('Control+a');
  await answer(page, 'Geese');
  await shows(page, 'Animals/Geese.md');
  await keyboard.press('m');
  await answer(page, 'Birds');
  await shows(page, 'Birds/Geese.md');
  await press(page, 'History');
  const first = page.locator('.versions button').last();
  assert.match(await first.innerText(), RegExp(`as Animals/Hens.md, by ${label} .${key.key_id}`));
  assert.deepEqual(await violations(page), []);
  await press(page, 'Close');

  await keyboard.press('Delete');
  await answer(page, '');
  await told(page, 'Deleted Birds/Geese.md');
  await press(page, 'Undo');
  await page.locator('.text').getByText('Nine hens.').waitFor();

  const row = (/** @type {string} */ name) => page.getByRole('treeitem', { name });
  await tabTo(page.locator('.tree [tabindex="0"]'));
  await keyboard.press('Home');
  await keyboard.press('F2');
  await answer(page, '1');
  await told(page, 'Moved 2 notes to 1/');
  assert.equal(await read('files', '1/Horses.md'), VAULT['Animals/Horses.md']);

  // The folder 1/ is not library 1.
  await ranch.write('files', { '1.1.1/1.1.1/1.1.1': 'stays' });
  await row('1.1.1').waitFor();
  await page.locator('[data-key="1/"]').press('.');
  assert.deepEqual(await violations(page), []);
  await press(page, 'Delete');
  await page.locator('.preview').getByText('1/Herd.md').waitFor();
  await answer(page, '');
  await told(page, 'Deleted 2 notes.');
  assert.equal(await read('files', '1.1.1/1.1.1/1.1.1'), 'stays');
  await press(page, 'Deleted notes');
  await press(page, 'Restore 1/Herd.md');
  await page.getByText('Restored 1/Herd.md.').waitFor();
  assert.deepEqual(await violations(page), []);
  assert.equal(await read('files', '1/Herd.md'), VAULT['Animals/Herd.md']);
  await keyboard.press('Escape');

  await press(page, 'Actions for this phext');
  await press(page, 'Delete this phext');
  await answer(page, 'file');
  await page.getByText('The name is not files.').waitFor();
  await answer(page, 's');
  await told(page, /Deleted \d+ notes/);
  assert.deepEqual(await list('files'), []);
});

/** A picture of 2 by 1 pixels. */
const PNG = Buffer.from(
  'iVBORw0KGgoAAAANSUhEUgAAAAIAAAABCAIAAAB7QOjdAAAADUlEQVR4nGP4zwAE/wEHAAH/4iOeWQAAAABJRU5ErkJggg==',
  'base64',
);

test('a vault is shown as its author sees it, and no stored file runs', { skip }, async () => {
  const script = '<script>window.hit=1</script>';
  await ranch.write('vault', {
    ...VAULT,
    'Note.md': `---\nby: "[[Horses]]"\nplaces: ["Portland, Maine"]\ntags: [feed]\n---
![[map.png|40]] ![A drawing](art/x.svg) ![[Herd#Goats]] ![[Note]] ![[Facts#^one]] [[The facts]]

Hay[^a] costs $5 ($6 in May), and $a*b*c$ is its ==real **volume**==.^[Inline.] #feed/hay %%secret%%

H<sub onclick="x">2</sub>O

> [!tip]- More\n> Folded.\n\n[^a]: Baled.`,
    'Facts.md':
      '---\n  title: Facts: a list\n  aliases:\n  - The facts\n---\nFirst. ^one\n\nSecond. #feeder',
    'art/x.svg': `<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9">${script}</svg>`,
  });
  await ranch.api('files/art/map.png?p=vault', { method: 'PUT', body: PNG });
  await ranch.api('files/x.html?p=vault&media_type=text/html', { method: 'PUT', body: script });
  const page = await open('#vault/Note.md');
  const note = page.locator('.markdown');
  await note.getByText('both climb fences').waitFor();
  await note.getByText('First.', { exact: true }).waitFor();
  await note.locator('a[title="Facts.md"]', { hasText: 'The facts' }).waitFor();
  assert.equal((await note.getByAltText('map.png').boundingBox())?.width, 40);
  assert.match((await note.getByAltText('A drawing').getAttribute('src')) ?? '', /^data:/);
  const text = await note.innerText();
  assert.match(text, /Portland, Maine.*costs \$5 \(\$6 in May\).*Baled.*Inline/s);
  assert.doesNotMatch(text, /Juniper|Second|secret|Folded/);
  assert.equal(await note.locator('dd a[href$="Animals/Horses.md"]').innerText(), 'Horses');
  assert.equal(await note.locator('math').textContent(), 'a∗b∗c');
  assert.equal(await note.locator('sub').evaluate((it) => it.outerHTML), '<sub>2</sub>');
  assert.equal(await note.locator('mark').innerText(), 'real volume');
  assert.deepEqual(await violations(page), []);
  await note.getByText('More').click();
  await note.getByText('Folded.').waitFor();
  await note.getByRole('button', { name: 'Footnote 1' }).click();
  await note.locator('li:focus').getByText('Baled.').waitFor();
  await ranch.write('vault', { 'Animals/Herd.md': '## Goats\nThree now.' });
  await note.getByText('Three now.').waitFor();
  await follow(page, 'feed');
  await page.locator('.facts').getByText('1 result').waitFor();

  await page.goto(`${ranch.url}#vault/art/map.png`);
  await page.locator('.markdown').getByRole('button', { name: 'Download' }).waitFor();
  await page.locator('.markdown').getByAltText('map.png').waitFor();
  await page.goto(`${ranch.url}#vault/x.html`);
  const download = page.waitForEvent('download');
  await press(page, /^Download/);
  assert.equal(await readFile(await (await download).path(), 'utf8'), script);
  assert.equal(await page.evaluate(() => 'hit' in window), false);
});

test('notes with long titles have their backlinks', { skip }, async () => {
  const folder = `${'深'.repeat(80)}/`.repeat(3);
  const titles = ['how to keep a horse '.repeat(8), 'a '.repeat(125), '馬'.repeat(80)];
  for (const title of titles.map((it) => it.trim())) {
    const address = `${folder}${title}.md`;
    await ranch.write('long', { [address]: 'Hay', 'Index.md': `[[${title}]]` });
    const page = await open(`#long/${encodeURI(address)}`);
    await page.locator('.backlinks').getByText('Index').waitFor();
  }
});

test('a canvas lists the notes of its own vault, and is their backlink', { skip }, async () => {
  const box = { x: 0, y: 0, width: 9, height: 9 };
  const nodes = [
    { ...box, type: 'file', file: 'Topics/50% [a] & <b>.md', subpath: '#Feed' },
    { ...box, type: 'file', file: 'Topics/Horses.md', x: 100 },
    { ...box, type: 'text', text: '- [ ] Ask about [[Plan]]\n```', y: 1 },
    { ...box, type: 'link', url: 'javascript:alert(1)' },
    { ...box, type: 'group', label: 'Stable', x: 90, width: 50 },
  ];
  await ranch.write('canvas', {
    'home/.obsidian/app.json': '{}',
    'home/Map.canvas': JSON.stringify({ nodes }),
    'home/Broken.canvas': '{"nodes":',
    'home/Topics/50% [a] & <b>.md': '# Feed',
    'home/Topics/Horses.md': 'Ours.',
    'Topics/Horses.md': 'Theirs.',
    'work/Plan.md': 'Of another vault.',
  });
  const page = await open('#canvas/home/Map.canvas');
  const note = page.locator('.markdown');
  await note.locator('.missing').waitFor();
  const titles = await note
    .locator('a')
    .evaluateAll((all) => all.map((a) => a.getAttribute('title')));
  const missing = 'home/Plan.md does not exist yet';
  assert.deepEqual(titles, ['home/Topics/50% [a] & <b>.md', missing, 'home/Topics/Horses.md']);
  assert.deepEqual(await note.getByRole('heading').allInnerTexts(), ['Map.canvas', 'Stable']);
  assert.equal(await note.getByRole('checkbox').isDisabled(), true);
  await follow(page, 'Horses');
  await note.getByText('Ours.').waitFor();
  await page.locator('.backlinks').getByText('Map.canvas').waitFor();
  await page.goto(`${ranch.url}#canvas/home/Broken.canvas`);
  await page.locator('pre.source').getByText('{"nodes":').waitFor();
});

test('the editor completes names and stores a pasted picture', { skip }, async () => {
  const more = { 'Facts.md': '---\n{aliases: [Truths]}\n---', 'New.md': '.' };
  await ranch.write('paste', {
    ...VAULT,
    ...more,
    '.obsidian/app.json': '{"attachmentFolderPath":"art"}',
  });
  const page = await open('#paste/New.md');
  const { keyboard } = page;
  await press(page, 'Edit');
  for (const [typed, name] of [
    ['riv', 'River field'],
    ['truth', 'Truths'],
  ]) {
    await keyboard.type(`[[${typed}`);
    await page.getByRole('option', { name, selected: true }).waitFor();
    await keyboard.press('Enter');
  }
  await keyboard.type('[[');
  await page.getByRole('option').first().waitFor();
  assert.deepEqual(await violations(page), []);
  for (const key of ['Escape', 'Backspace', 'Backspace']) await keyboard.press(key);
  await page.locator('textarea').evaluate(
    (area, bytes) => {
      const clipboardData = new DataTransfer();
      clipboardData.items.add(
        new File([new Uint8Array(bytes)], 'image.png', { type: 'image/png' }),
      );
      area.dispatchEvent(new ClipboardEvent('paste', { clipboardData }));
    },
    [...PNG],
  );
  await told(page, 'Stored');
  await keyboard.press('Control+Enter');
  await page.locator('.markdown img').waitFor();
  const expected = /^\[\[River field]]\[\[Facts\|Truths]]!\[\[(Pasted image \d{14}\.png)]]\.$/;
  const [, name] = expected.exec(await read('paste', 'New.md')) ?? [];
  assert.ok((await list('paste')).includes(`art/${name}`));
});

test('a rename updates links, and a reader of the note is told where it went', {
  skip,
}, async () => {
  await ranch.write('links', VAULT);
  const body = JSON.stringify({ role: 'ro' });
  const key = JSON.parse(await ranch.api('admin/tenants/demo/keys', { method: 'POST', body }));
  const reader = await open('#links/Animals/Herd.md', key.api_key);
  await shows(reader, 'Animals/Herd.md');
  await reader.getByRole('button', { name: 'New note' }).waitFor({ state: 'hidden' });
  assert.equal(await reader.getByRole('button', { name: 'Edit' }).count(), 0);

  const page = await open('#links/Animals/Herd.md');
  await shows(page, 'Animals/Herd.md');
  await page.keyboard.press('F2');
  await answer(page, 'Flock');
  await told(page, 'and updated 3 links in 3 notes');
  assert.match(await read('links', 'Home.md'), /\(Animals\/Flock.md#goats\)/);
  await reader.locator('.note').getByRole('link', { name: 'Animals/Flock.md' }).waitFor();
  await page.getByRole('button', { name: 'Undo' }).click();
  await shows(page, 'Animals/Herd.md');
  assert.equal(await read('links', 'Home.md'), VAULT['Home.md']);

  await ranch.api(`admin/tenants/demo/keys/${key.key_id}`, { method: 'DELETE' });
  await reader.getByText('Your key has expired or was revoked.').waitFor();
});

test('a folder is put back after a preview', { skip }, async () => {
  await ranch.write('back', VAULT);
  const { results } = JSON.parse(await ranch.api('history/Journal/2026-03-09.md?p=back'));
  const changes = { 'Places/Hay store.md': 'Empty.', 'Places/New.md': 'x', 'Home.md': 'Stays.' };
  await ranch.write('back', changes);
  await ranch.api('delete/Places/Long%20meadow.md?p=back', { method: 'DELETE' });
  const page = await open('#back/Places/Hay store.md');
  await shows(page, 'Places/Hay store.md');
  await press(page, 'Places');
  await press(page, 'Put this folder back to…');
  await page.locator('dialog input:focus').waitFor();
  await page.keyboard.type('yesterday');
  await page.locator('dialog .bad').waitFor();
  await page.keyboard.press('Control+a');
  await page.keyboard.type(String(results[0].revision));
  await page.getByText('1 to bring back, 1 to revert, 1 to delete').waitFor();
  assert.deepEqual(await violations(page), []);
  assert.equal(await read('back', 'Places/Hay store.md'), 'Empty.');
  await answer(page, '');
  await told(page, 'Put 3 notes back.');
  await page.getByText('We buy hay').waitFor();
  assert.deepEqual(await list('back'), Object.keys(VAULT).sort());
  assert.equal(await read('back', 'Home.md'), 'Stays.');
});

test('files and folders are uploaded as people save them', { skip }, async (t) => {
  const folder = await mkdtemp(join(tmpdir(), 'upload-'));
  t.after(() => rm(folder, { recursive: true }));
  const files = {
    'Windows.md': '\ufeff# Tea\r\n',
    'deep/Süd.md': 'large '.repeat(200_000),
    'Old.md': 'theirs',
    'empty.md': '',
    'photo.jpg': Buffer.from([0xff, 0xd8]),
    '.git/config': 'secret',
    '.env': 'secret',
  };
  for (const [name, content] of Object.entries(files)) {
    await mkdir(join(folder, 'vault', name, '..'), { recursive: true });
    await writeFile(join(folder, 'vault', name), content);
  }
  await ranch.write('up', { 'vault/Old.md': 'mine' });
  const page = await open('#up');
  /** @type {(item: string, path: string) => Promise<void>} */
  const choose = async (item, path) => {
    await press(page, 'Upload');
    const chooser = page.waitForEvent('filechooser');
    await press(page, item);
    await (await chooser).setFiles(join(folder, path));
  };
  await choose('Upload a folder', 'vault');
  await answer(page, '');
  await page.getByText('Uploaded 4 of 5 files').waitFor();
  assert.match(await page.locator('.rows').innerText(), /Old.md\s+already exists/);
  const stored = Object.keys(files).filter((name) => !name.startsWith('.'));
  assert.deepEqual(await list('up'), stored.map((name) => `vault/${name}`).sort());
  assert.match(await ranch.api('list/vault/photo.jpg?p=up&long=true'), /\t2\t/);
  assert.equal(await read('up', 'vault/deep/Süd.md'), files['deep/Süd.md']);
  assert.match(await ranch.api('list/vault/Windows.md?p=up&long=true'), /\t10\t/);
  await page.keyboard.press('Escape');
  await choose('Upload files', 'vault/Old.md');
  await page.locator('dialog input:focus').waitFor();
  await page.keyboard.type('vault');
  await page.keyboard.press('Tab');
  await answer(page, ' ');
  await page.locator('.text').getByText('theirs').waitFor();
});

test('a large upload continues, and skips the parts of the last version', { skip }, async () => {
  const video = randomBytes(3 << 20);
  await ranch.write('parts', { 'a.md': 'a' });
  const page = await open('#parts');
  await page.evaluate(() => Object.defineProperty(crypto, 'subtle', { value: undefined }));
  let [sent, requests] = [0, 0];
  await page.route('**/api/v2/uploads/**', async (route) => {
    requests += 1;
    if (requests === 4) return route.abort();
    sent += route.request().postDataBuffer()?.length ?? 0;
    return route.continue();
  });
  /** @param {Buffer} buffer */
  const upload = async (buffer) => {
    sent = 0;
    await press(page, 'Upload');
    const chooser = page.waitForEvent('filechooser');
    await press(page, 'Upload files');
    await (await chooser).setFiles({ name: 'ride.bin', mimeType: 'video/mp4', buffer });
    await page.getByRole('checkbox', { name: 'Replace notes that exist' }).check();
    await page.locator('dialog').getByRole('button', { name: 'Upload' }).click();
    await page.locator('dialog').waitFor({ state: 'detached' });
    return sent;
  };
  assert.equal(await upload(video), video.length);
  const edited = Buffer.concat([
    video.subarray(0, 1 << 20),
    Buffer.from('hay'),
    video.subarray(1 << 20),
  ]);
  assert.ok((await upload(edited)) < 1 << 20);
  const headers = { authorization: `Bearer ${ranch.keys.demo}` };
  const stored = await fetch(`${ranch.url}api/v2/files/ride.bin?p=parts`, { headers });
  assert.ok(edited.equals(Buffer.from(await stored.arrayBuffer())));
  assert.equal(stored.headers.get('content-type'), 'video/mp4');
});

test('conflict copies are listed beside their notes', { skip }, async () => {
  const copy = 'Farm/Plan (conflict 2026-01-31 1a2b3c).md';
  const other = { 'War (conflict of 1812).md': 'History' };
  await ranch.write('conflict', { 'Farm/Plan.md': 'Buy hay', [copy]: 'Buy <b>oats', ...other });
  const page = await open('#conflict');
  await press(page, 'Actions for this phext');
  await press(page, 'Conflict copies');
  await page.locator('dialog .compared').waitFor();
  assert.deepEqual(await page.locator('dialog summary bdi').allInnerTexts(), [copy]);
  assert.deepEqual(await page.locator('dialog mark').allInnerTexts(), ['hay', '<b>oats']);
  assert.deepEqual(await violations(page), []);
  await page.getByRole('link', { name: 'Open the copy' }).click();
  await press(page, 'Compare with the note');
  await page.getByRole('link', { name: 'Open the note' }).click();
  await shows(page, 'Farm/Plan.md');
});

test('keys and data of Ranch are not uploaded', { skip }, async (t) => {
  const folder = await mkdtemp(join(tmpdir(), 'upload-'));
  t.after(() => rm(folder, { recursive: true }));
  const files = {
    'Plan.md': 'RANCH_KEY=pmb-v1-...',
    'Setup.md': `# Setup\npmb-v1-${'5a'.repeat(20)}`,
    'run/router.log': 'started',
    'run/node1/identity.toml': 'boot_nonce = "00"',
    'old/ranch-backup': 'ranch-backup 1',
    'old/index': 'chunks',
    '.ranchignore': 'Tax.md\nDiary/  # private\n!/Key.md\n!/Keys/',
    'Key.md': `ghp_${'0a1B'.repeat(9)}`,
    'Keys/a.md': `ghp_${'0a1B'.repeat(9)}`,
    '.git/info/exclude': '*.log',
    'Tax.md': 'private',
    'Diary/Monday.md': 'private',
    'build.log': 'private',
  };
  for (const [name, content] of Object.entries(files)) {
    await mkdir(join(folder, 'home', name, '..'), { recursive: true });
    await writeFile(join(folder, 'home', name), content);
  }
  await ranch.write('own', { 'a.md': 'a' });
  const page = await open('#own');
  await press(page, 'Upload');
  const chooser = page.waitForEvent('filechooser');
  await press(page, 'Upload a folder');
  await (await chooser).setFiles(join(folder, 'home'));
  await answer(page, '');
  await page.getByText('Uploaded 2 of 11 files').waitFor();
  const named = await page.locator('.rows').innerText();
  assert.match(named, /Setup.md\s+contains a key of Ranch in line 2/);
  assert.match(named, /home\/run\/\s+a data directory/);
  assert.match(named, /home\/old\/\s+a backup repository/);
  assert.match(named, /Tax.md\s+ignored by home\/.ranchignore:1:Tax.md/);
  assert.match(named, /Monday.md\s+“home\/.ranchignore:2:Diary\/ +# private” seems to mean it/);
  assert.deepEqual(await list('own'), ['a.md', 'home/Key.md', 'home/Plan.md']);
});

test('markup, scripts and remote images in notes and names stay text', { skip }, async () => {
  const name = '<img src=x onerror=alert(1)>';
  const text = `---\n${name}: ${name}\n---\n<script>window.hit=1</script>\n\n${name} *a*

[one](javascript:window.hit=1) [two](JaVa&#115;cript:1) [three](data:text/html,x) [four](//a.invalid)
<vbscript:x> ![remote](https://a.invalid/x.png) [safe](https://a.invalid/) [[${name}]]

[out](../../../admin/tenants)

\`\`\`"><b>\n${name}\n\`\`\`\n\n| ${name} |\n|-|\n| <iframe> |\n`;
  await ranch.write('markup', { [`${name}/${name}.md`]: text });
  const page = await open('#?view=none');
  /** @type {string[]} */
  const requests = [];
  page.on('request', (request) => requests.push(request.url()));
  await page.getByRole('link', { name: 'markup', exact: true }).click();
  await page.locator('.missing').waitFor();
  await page.getByText('<script>window.hit=1</script>').waitFor();
  const targets = await page
    .locator('.markdown a')
    .evaluateAll((all) => all.map((link) => link.getAttribute('href')?.replace(/\/%3C.*/, '')));
  const safe = ['https://a.invalid/x.png', 'https://a.invalid/', '#markup'];
  assert.deepEqual(targets, [...safe, '#markup/admin/tenants.md']);
  await page.keyboard.press('F2');
  await page.locator('dialog').waitFor();
  assert.equal(await page.locator(':is(main, dialog) :is(img, script, iframe)').count(), 0);
  assert.equal(await page.evaluate(() => 'hit' in window), false);
  await page.goto(`${ranch.url}#markup/../admin/keys`);
  await page.locator('.text').getByText('A path cannot contain').waitFor();
  assert.deepEqual(
    requests.filter((url) => !url.startsWith(ranch.url) || url.includes('v2/admin')),
    [],
  );
});

test('a note of 5 MB, and deeply nested Markdown', { skip }, async () => {
  const section = (/** @type {number} */ i) =>
    `## Day ${i}\n\n${'Fed the *herd* – all well. '.repeat(36)}\n\n- [ ] task ${i}\n\n`;
  const large = Array.from({ length: 5000 }, (_, i) => section(i)).join('');
  assert.ok(large.length > 5e6);
  await ranch.write('large', {
    'Large.md': large,
    'Quotes.md': `${'>'.repeat(20_000)} bottom`,
    'Lists.md': Array.from({ length: 200 }, (_, i) => `${'  '.repeat(i)}- level ${i}`).join('\n'),
    'Marks.md': `${'*a **b '.repeat(3000)}bottom${' b** a*'.repeat(3000)}\n\n${'['.repeat(90_000)}`,
  });
  const page = await open('#large/Large.md', ranch.keys.demo, PHONE);
  await page.getByRole('heading', { name: 'Day 0', exact: true }).waitFor();
  assert.ok((await page.locator('.markdown h2').count()) < 200);
  await page.locator('.rest').scrollIntoViewIfNeeded();
  await page.locator('[aria-label="task 70"]').check();
  await until(async () => (await read('large', 'Large.md')) !== large);
  assert.ok((await read('large', 'Large.md')) === large.replace('[ ] task 70\n', '[x] task 70\n'));
  await page.locator('.rest button').dispatchEvent('click');
  await page.locator('.rest:empty').waitFor({ state: 'attached', timeout: 120_000 });
  assert.equal(await page.locator('.markdown h2').count(), 5000);
  for (const [name, end] of Object.entries({
    Quotes: 'bottom',
    Lists: 'level 199',
    Marks: 'bottom',
  })) {
    await page.goto(`${ranch.url}#large/${name}.md`);
    await shows(page, `${name}.md`);
    assert.ok((await page.locator('.markdown').innerText()).includes(end), name);
    assert.ok(await page.locator('.text').evaluate((box) => box.scrollWidth <= box.clientWidth));
  }
});

test('a phone shows the text at once, in its direction, with large buttons', { skip }, async () => {
  const long = `${'Unbroken'.repeat(25)}.md`;
  const arabic = 'Ranch مرحبا بكم في المزرعة اليوم';
  await ranch.write('phone', { ...VAULT, [long]: `${arabic}\n\nhay ${'x'.repeat(300)}` });
  const page = await open(`#phone/${long}`, ranch.keys.demo, { ...PHONE, colorScheme: 'dark' });
  const paragraphs = page.locator('.markdown p');
  await paragraphs.first().waitFor();
  const directions = await paragraphs.evaluateAll((all) =>
    all.map((p) => getComputedStyle(p).direction),
  );
  assert.deepEqual(directions, ['rtl', 'ltr']);
  assert.ok(((await page.locator('.markdown').boundingBox())?.y ?? 844) < 130);
  const heights = await page
    .locator('button:visible')
    .evaluateAll((all) => all.map((button) => button.getBoundingClientRect().height));
  assert.ok(Math.min(...heights) >= 44, String(heights));
  await page.getByRole('button', { name: 'Contents' }).tap();
  await page.getByRole('treeitem', { name: 'Plans' }).tap();
  await page.getByRole('treeitem', { name: 'Spring plan' }).tap();
  await page.locator('.backlinks').waitFor();
  assert.deepEqual(await violations(page), []);
  await page.getByRole('searchbox').fill('unbroken');
  await page.locator('.results a').first().waitFor();
  assert.deepEqual(await violations(page), []);
});

test('an edit keeps the expiry of a note', { skip }, async () => {
  await ranch.api('write/claim?p=expiry&ttl_s=7200', { method: 'PUT', body: 'mine' });
  const page = await open('#expiry/claim');
  await page.getByText('expires in 2 h').waitFor();
  await page.keyboard.press('e');
  await page.keyboard.type('still ');
  await page.keyboard.press('Control+Enter');
  await page.locator('pre').getByText('still mine').waitFor();
  await page.getByText('expires in 2 h').waitFor();
});

test('a rename applies once if the leader dies and the response is lost', { skip }, async () => {
  await ranch.write('failover', VAULT);
  const page = await open('#failover/Home.md');
  await shows(page, 'Home.md');
  let attempts = 0;
  await page.route(/v2\/move.*progress/, async (route) => {
    attempts += 1;
    if (attempts > 1) return route.continue();
    await route.fetch();
    await ranch.killLeader();
    await route.abort();
  });
  await page.keyboard.press('F2');
  await answer(page, 'Start');
  await told(page, 'Moved Home.md to Start.md');
  await shows(page, 'Start.md');
  assert.ok(attempts > 1);
  assert.equal(await read('failover', 'Start.md'), VAULT['Home.md']);
});

test('no typed text is lost when the leader is killed during an edit', { skip }, async () => {
  await ranch.write('farm', { '2.1.1/1.1.1/1.1.1': 'Second library' });
  const page = await open('#farm/2.1.1/1.1.1/1.1.1');
  const text = page.locator('.text pre');
  await text.getByText('Second library').waitFor();
  await page.keyboard.press('e');
  await page.keyboard.type('Typed before. ');
  // The first save must outlast the typing, because it would otherwise close the editor.
  let isKilled = false;
  await page.route(/\/api\/v2\/write\//, async (route) => {
    await until(async () => isKilled);
    await route.continue();
  });
  await page.keyboard.press('Control+Enter');
  await page.keyboard.type('Typed while it was saved. ');
  await page.keyboard.press('Control+Enter');
  await ranch.killLeader();
  isKilled = true;
  await text.getByText('Typed while it was saved.').waitFor();
  const expected = 'Typed before. Typed while it was saved. Second library';
  assert.equal(await text.innerText(), expected);
  assert.equal(await ranch.api('read/2.1.1/1.1.1/1.1.1?p=farm'), expected);
  // Both saves applied once.
  const { results } = JSON.parse(await ranch.api('history/2.1.1/1.1.1/1.1.1?p=farm'));
  assert.equal(results.length, 3);
});
