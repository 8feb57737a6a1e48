// The explorer in a real browser, with a one-node ranch behind a relay.

import assert from 'node:assert/strict';
import { readFile, stat } from 'node:fs/promises';
import { test } from 'node:test';
import { signIn, violations } from './browser.mjs';
import { Ranch, until } from './ranch.mjs';
import { binary, newPage, ranch, skip } from './real.mjs';
import {
  addMillion,
  api,
  get,
  open,
  read,
  relay,
  setUpTenants,
  skipSignIn,
  tenant,
  write,
} from './tenant.mjs';

/** @typedef {import('playwright-core').Page} Page */

const ORIGIN = '1.1.1/1.1.1/1.1.1';

setUpTenants();

/** @param {Page} page */
const hash = (page) => decodeURIComponent(new URL(page.url()).hash);

/**
 * Waits until the address bar shows a place.
 * @param {Page} page
 * @param {string} place
 */
const at = (page, place) => page.waitForURL((url) => decodeURIComponent(url.hash) === place);

/** @param {Page} page */
const text = (page) => page.locator('.text pre');

test('from the key to search, link, edit and conflict by keyboard alone', { skip }, async () => {
  const page = await open();
  const { keyboard } = page;
  await page.locator('dialog.key').waitFor();
  await keyboard.type(tenant.api_key);
  await keyboard.press('Enter');
  await page.locator('.phexts a').first().waitFor();
  await keyboard.type('winter october');
  await page.locator('.results a').first().waitFor();
  await keyboard.press('Enter');
  await page.locator('.results a:focus').waitFor();
  await keyboard.press('Enter');
  await text(page).getByText('Snow on the first of October').waitFor();
  await page.locator('.text:focus').waitFor();
  await keyboard.press('Tab');
  await keyboard.press('Enter');
  await at(page, '#almanac/2.3.1/1.2.1/1.1.1');
  await text(page).getByText('Three springs').waitFor();

  await keyboard.press('e');
  await keyboard.type('Written first.\n');
  // Both change the last line, so the router cannot merge the edits.
  await keyboard.press('Control+End');
  await keyboard.press('ArrowLeft');
  await keyboard.type(' Not once.');
  await write(
    'almanac',
    '2.3.1/1.2.1/1.1.1',
    'Where the water comes from\n\nThree springs feed the river field. Two froze.\n',
  );
  await keyboard.press('Control+Enter');
  await page.locator('.conflict .changed').first().waitFor();
  assert.match(await page.locator('.compared').innerText(), /Two froze[\s\S]*never froze/);
  await keyboard.press('Tab');
  await keyboard.press('Enter'); // Edit both together
  await keyboard.press('Control+Enter');
  await text(page).getByText('Written first').waitFor();
  const saved = await read('almanac', '2.3.1/1.2.1/1.1.1');
  assert.match(saved, /Written first.*<<<<<<< theirs.*Two froze.*=======.*never froze/s);
});

test('a reload and a new tab stay signed in until the user signs out', { skip }, async () => {
  const page = await open();
  const context = page.context();
  await signIn(page, tenant.api_key);
  await page.reload();
  await page.locator('.phexts a').first().waitFor();
  const tab = await context.newPage();
  await tab.goto(`${relay.url}#almanac/notes/todo`);
  await text(tab).getByText('buy hay').waitFor();
  assert.equal(await tab.locator('dialog').count(), 0);

  const inPage = await tab.evaluate(() => [document.documentElement.outerHTML, history.state]);
  const places = JSON.stringify([inPage, tab.url(), relay.requests, await context.storageState()]);
  assert.ok(
    !places.includes(tenant.api_key.slice(7)),
    'the key is in a URL, cookie or localStorage',
  );

  await tab.getByRole('button', { name: 'Sign out' }).press('Enter');
  for (const each of [tab, page]) {
    await each.locator('dialog.key').waitFor();
    const session = await each.evaluate(() => JSON.stringify({ ...sessionStorage }));
    assert.ok(!session.includes(tenant.api_key.slice(7)));
  }
  await signIn(page, tenant.api_key);
  await page.close();
  await tab.reload();
  await tab.locator('dialog.key').waitFor();
});

test('panes are resized and folded, and stay so', { skip }, async () => {
  skipSignIn();
  const page = await open(`#almanac/${ORIGIN}`);
  const contents = page.getByRole('navigation', { name: 'Contents' });
  const width = async () => (await contents.boundingBox())?.width ?? 0;
  const title = page.locator('.tree .title').getByText('North pasture: footbridge');
  assert.ok(await title.evaluate((box) => box.scrollHeight <= box.clientHeight + 1));
  const before = await width();
  const handle = page.getByRole('separator', { name: 'Width of the contents' });
  await handle.press('ArrowRight');
  assert.equal(await width(), before + 24);
  await handle.dragTo(page.locator('.text'), { targetPosition: { x: 100, y: 100 } });
  assert.equal(await width(), before + 124);
  await page.getByRole('button', { name: 'Cubes' }).press('Enter');
  await page.reload();
  await title.waitFor();
  assert.deepEqual([await width(), await page.locator('.map').isVisible()], [before + 124, false]);
  await page.keyboard.press('b');
  await contents.waitFor({ state: 'hidden' });
});

test('a wrong key is refused, an open tenant needs none', { skip }, async (t) => {
  const page = await open();
  await page.fill('#key', 'pmb-v1-wrong');
  await page.keyboard.press('Enter');
  await page.getByText('This key is unknown, has expired or was revoked.').waitFor();
  const openRanch = await Ranch.start(binary ?? '', 1, { nodes: 1, isOpen: true });
  t.after(() => openRanch.stop());
  await openRanch.write('letters', { [ORIGIN]: 'Dear neighbours' });
  const other = await newPage(openRanch.url);
  await other.locator('.phexts a').first().waitFor();
  assert.equal(await other.locator('dialog').count(), 0);
  assert.ok(await other.evaluate(() => document.activeElement?.matches('[type=search]')));
});

test('the keys of phext users', { skip }, async () => {
  skipSignIn();
  const page = await open(`#almanac/${ORIGIN}`);
  const { keyboard } = page;
  await text(page).waitFor();
  await keyboard.press('j');
  await at(page, '#almanac/1.1.1/1.1.1/1.1.2');
  await keyboard.press('k');
  await at(page, `#almanac/${ORIGIN}`);
  // A key that repeats faster than the server answers loses no step.
  for (let i = 0; i < 5; i += 1) await keyboard.press('j');
  await at(page, '#almanac/1.1.1/1.1.1/1.4.7');
  await keyboard.press('1');
  await keyboard.press('l');
  await page.waitForURL(/#almanac\/2\./);
  await keyboard.press('h');
  await page.waitForURL(/#almanac\/1\./);
  await keyboard.press('g');
  await keyboard.type('7.11.13;3.8.5;1.12.1');
  await keyboard.press('Enter');
  await at(page, '#almanac/7.11.13/3.8.5/1.12.1');
  await keyboard.press('[');
  await page.waitForURL(/#almanac\/1\./);
  await keyboard.press(']');
  await at(page, '#almanac/7.11.13/3.8.5/1.12.1');
  await keyboard.press('g');
  await keyboard.type('notes/todo');
  await keyboard.press('Enter');
  await at(page, '#almanac/notes/todo');
  await text(page).getByText('buy hay').waitFor();
  await keyboard.press('?');
  await page.getByText('Choose a dimension').waitFor();
});

test('clicks and the wheel in the cubes, and arrow keys in the tree', { skip }, async () => {
  skipSignIn();
  const page = await open('#almanac/2.3.1/1.2.1/1.1.1');
  await page.locator('.arm0 .cell').first().waitFor();
  const other = page.locator('.arm0 .cell:not(.here)').first();
  const group = await other.getAttribute('data-group');
  await other.locator('.top').click();
  await page.waitForURL((url) => url.hash.startsWith(`#almanac/${group}/`));
  await page.locator('.cube.arm0').hover();
  await page.mouse.wheel(0, 100);
  await page.waitForURL(/#almanac\/3\./);
  await page.locator('.tree [aria-selected=true]').focus();
  const before = hash(page);
  await page.keyboard.press('ArrowLeft');
  await page.keyboard.press('ArrowLeft');
  await page.keyboard.press('ArrowUp');
  await page.keyboard.press('Enter');
  await page.waitForURL((url) => decodeURIComponent(url.hash) !== before);
  assert.equal(await page.locator('.tree :focus').getAttribute('aria-level'), '1');
});

test('a phone: taps, swipes, and the contents on request', { skip }, async () => {
  skipSignIn();
  const page = await open(`#almanac/${ORIGIN}`, {
    viewport: { width: 360, height: 740 },
    isMobile: true,
    hasTouch: true,
  });
  await page.getByRole('button', { name: 'Contents' }).tap();
  await page.locator('.tree').getByText('How to write an entry').tap();
  await text(page).getByText('Say what you saw').waitFor();
  assert.ok(await page.locator('.position').isVisible());
  const before = hash(page);
  await page.getByRole('button', { name: 'Contents' }).tap();
  await page.locator('.arm2 .cell:not(.here) .top').first().tap();
  await page.waitForURL((url) => decodeURIComponent(url.hash) !== before);
  // To the left: the next chapter. This comes last, because a tap would only stop its fling.
  const touch = await page.context().newCDPSession(page);
  const send = (/** @type {'touchStart' | 'touchMove' | 'touchEnd'} */ type, x = 0) =>
    touch.send('Input.dispatchTouchEvent', { type, touchPoints: x ? [{ x, y: 200 }] : [] });
  await send('touchStart', 250);
  for (const x of [220, 180, 120]) await send('touchMove', x);
  await send('touchEnd');
  await page.waitForURL(/#almanac\/1\.1\.1\/1\.1\.1\/2\./);
});

test('markup in texts, names and results is shown as text', { skip }, async () => {
  skipSignIn();
  const markup =
    '<img src=x onerror="window.hit=1"><script>window.hit=1</script><b id=injected>hay</b>';
  await write(markup.replaceAll('/', '|'), markup, markup);
  await write('plain', ORIGIN, `${markup}\njavascript:window.hit=1`);
  const page = await open();
  await page.locator('.phexts a').first().waitFor();
  await page.locator('.changes li[data-revision]').first().waitFor();
  const injected = page.locator('#injected, img[src=x], a[href^=javascript]');
  assert.equal(await injected.count(), 0);
  for (const [place, shown] of Object.entries({
    [`#${encodeURIComponent(markup.replaceAll('/', '|'))}`]: text(page).getByText('onerror'),
    '#?q=injected': page.locator('.results .snippet').getByText('<script>').first(),
    '#plain': text(page).getByText('javascript:'),
  })) {
    await page.goto(relay.url + place);
    await shown.waitFor();
    assert.equal(await injected.count(), 0, place);
  }
  assert.equal(await text(page).innerText(), `${markup}\njavascript:window.hit=1`);
  assert.equal(await page.evaluate(() => /** @type {any} */ (window).hit), undefined);
});

test('a late response does not lead back to a phext that the user has left', { skip }, async () => {
  skipSignIn();
  const page = await open();
  await page.locator('.phexts a').first().waitFor();
  /** @type {(route: import('playwright-core').Route) => void} */
  let hold = () => {};
  const held = new Promise((resolve) => {
    hold = resolve;
  });
  await page.route(/list\?p=letters&limit=1$/, hold);
  await page.goto(`${relay.url}#letters`);
  const route = await held;
  await page.goto(`${relay.url}#?q=hay`);
  await page.getByText('First 30 results').waitFor();
  await route.continue();
  await (await route.request().response()).finished();
  await page.getByText('More results').click();
  await page.locator('.results li').nth(30).waitFor();
  assert.equal(hash(page), '#?q=hay');
});

test('no typed text is lost while writes fail', { skip }, async () => {
  skipSignIn();
  const page = await open('#almanac/notes/todo');
  const { keyboard } = page;
  await text(page).waitFor();
  await keyboard.press('e');
  await keyboard.type('first ');
  let isKept = true;
  relay.intercept = ({ method }) =>
    method === 'PUT' ? [503, 'no leader; outcome: unknown', { 'retry-after': '1' }] : null;
  await keyboard.press('Control+Enter');
  await page.getByText('Saving … No leader').waitFor();
  await keyboard.type('second ');
  // Reading on meanwhile changes nothing.
  await page.locator('.tree .arm0').first().click();
  await text(page).waitFor();
  isKept &&= (await page.locator('.unsaved').innerText()) === '1 unsaved';
  await page.locator('.unsaved').click();
  isKept &&= (await page.locator('textarea').inputValue()).startsWith('first second buy hay');
  assert.ok(isKept);
  // An answer that is lost after the write was applied: the write must not apply twice.
  relay.intercept = () => null;
  await relay.stop();
  await page.getByText('The server does not answer.').waitFor();
  await keyboard.press('Control+Enter');
  await relay.start();
  await text(page).getByText('first second buy hay').waitFor();
  const { results } = await get('history/notes/todo?p=almanac');
  const versions = [];
  for (const { revision } of results)
    versions.unshift(await api(`read/notes/todo?p=almanac&at=${revision}`));
  assert.deepEqual(
    versions.map((version) => version.slice(0, 12)),
    ['buy hay\nmend', 'first buy ha', 'first second'],
  );
  assert.equal(await page.locator('.unsaved').isVisible(), false);
});

test('every view appears by itself when the server answers again', { skip }, async () => {
  skipSignIn();
  const places = ['', `#almanac/${ORIGIN}`, '#almanac', '#?q=hay'];
  relay.intercept = ({ url }) => (url?.includes('/api/') ? [503, 'no leader'] : null);
  const pages = await Promise.all(places.map((place) => open(place)));
  for (const page of pages) await page.getByText('No leader.').first().waitFor();
  relay.intercept = () => null;
  const [start, phext, first, search] = /** @type {[Page, Page, Page, Page]} */ (pages);
  await start.locator('.phexts a').first().waitFor();
  await search.locator('.results a').first().waitFor();
  for (const page of [phext, first]) {
    await text(page).waitFor();
    await page.locator('.cell').first().waitFor();
  }
});

test('a key that expires during an edit costs no text', { skip }, async () => {
  const page = await open('#almanac/notes/todo');
  await page.fill('#key', tenant.api_key);
  await page.keyboard.press('Enter');
  await text(page).waitFor();
  await page.keyboard.press('e');
  await page.keyboard.type('call Mara\n');
  // Any earlier, a request in the background could open the dialog, which would take the keystroke.
  const keys = `admin/tenants/${tenant.tenant_id}/keys`;
  const [old] = JSON.parse(await ranch.api(keys)).keys;
  const { api_key: newKey } = JSON.parse(
    await ranch.api(keys, { method: 'POST', body: '{"role":"rw"}' }),
  );
  await page.route(
    /\/api\/v2\/write\//,
    async (route) => {
      await ranch.api(`${keys}/${old.key_id}`, { method: 'DELETE' });
      await until(() =>
        api('phexts').then(
          () => false,
          (error) => /: 401 /.test(error.message),
        ),
      );
      await route.continue();
    },
    { times: 1 },
  );
  const refused = page.waitForResponse(/\/api\/v2\/write\//);
  await page.keyboard.press('Control+Enter');
  assert.equal((await refused).status(), 401);
  await page.locator('dialog.key').waitFor();
  tenant.api_key = newKey;
  await page.keyboard.type(newKey);
  await page.keyboard.press('Enter');
  await text(page).getByText('call Mara').waitFor();
  assert.match(await read('almanac', 'notes/todo'), /^call Mara\nbuy hay/);
});

test('an edit keeps line breaks and a byte order mark', { skip }, async () => {
  skipSignIn();
  await write('plain', ORIGIN, '\ufeffone\r\ntwo\r\n');
  const page = await open(`#plain/${ORIGIN}`);
  await text(page).waitFor();
  await page.keyboard.press('e');
  await page.keyboard.press('Control+End');
  await page.keyboard.type('three\n');
  await page.keyboard.press('Control+Enter');
  await text(page).getByText('three').waitFor();
  const saved = await read('plain', ORIGIN);
  assert.equal(saved, '\ufeffone\r\ntwo\r\nthree\r\n');
});

test('a new phext begins with its first scroll', { skip }, async () => {
  skipSignIn();
  const page = await open();
  await page.getByRole('button', { name: 'New phext' }).click();
  await page.keyboard.type('diary');
  await page.keyboard.press('Enter');
  await at(page, `#diary/${ORIGIN}`);
  await page.getByText('There is no scroll here.').waitFor();
  await page.keyboard.press('e');
  await page.keyboard.type('Dear diary');
  await page.keyboard.press('Control+Enter');
  await page.locator('.tree .title').getByText('Dear diary').waitFor();
  await page.getByRole('link', { name: 'Ranch' }).click();
  await page.getByRole('link', { name: 'diary', exact: true }).waitFor();
});

test('earlier versions come back, also of a deleted scroll', { skip }, async () => {
  skipSignIn();
  await write('plain', ORIGIN, 'the first text');
  await write('plain', ORIGIN, 'another text');
  await api(`delete/${ORIGIN}?p=plain`, { method: 'DELETE' });
  const page = await open(`#plain/${ORIGIN}`);
  await page.getByText('There is no scroll here.').waitFor();
  await page.getByRole('button', { name: 'History' }).click();
  await page.getByRole('slider').press('Home');
  await text(page).getByText('the first text').waitFor();
  const download = page.waitForEvent('download');
  await page.getByRole('button', { name: 'More actions' }).click();
  await page.getByRole('button', { name: 'Download' }).click();
  assert.equal(await readFile(await (await download).path(), 'utf8'), 'the first text');
  await page.getByRole('button', { name: 'Restore' }).click();
  await page.getByText('Restored revision').waitFor();
  assert.equal(await read('plain', ORIGIN), 'the first text');
});

test('changes by others appear at once', { skip }, async () => {
  skipSignIn();
  const page = await open();
  await page.locator('.live[data-state=live]').waitFor();
  await write('letters', 'from/mara', 'Hello');
  await page.locator('.changes li').first().getByText('from/mara').waitFor();
  // The list changes while it has the keyboard focus.
  await page.locator('.changes a').nth(1).focus();
  await write('letters', 'from/tom', 'Hello');
  await page.locator('.changes li').first().getByText('from/tom').waitFor();
  assert.ok(
    await page
      .locator('.changes a')
      .nth(2)
      .evaluate((link) => link === document.activeElement),
  );
  await page.goto(`${relay.url}#almanac/notes/todo`);
  await text(page).getByText('buy hay').waitFor();
  await write('almanac', 'notes/todo', 'buy oats');
  await text(page).getByText('buy oats').waitFor();
  // Only the groups that changed are counted again.
  relay.requests.length = 0;
  await write('almanac', 'notes/lambs', 'Forty-one');
  await write('almanac', '9.1.1/1.1.1/1.1.1', 'A ninth library');
  const tree = page.locator('.tree');
  await tree.getByText('lambs').waitFor();
  assert.match(await tree.getByRole('treeitem', { name: /^notes/ }).innerText(), /3$/);
  await tree.getByText('9.1.1').waitFor();
  assert.ok(!relay.requests.some((request) => /list\?.*group=/.test(request)));
});

test('the first view of 1,000,000 scrolls takes less than a second', { skip }, async () => {
  await addMillion();
  skipSignIn();
  const page = await open();
  await page.locator('.phexts a').first().waitFor();
  // Processor time, because other tests share the machine. The relay runs in this process.
  const session = await page.context().newCDPSession(page);
  await session.send('Performance.enable', { timeDomain: 'threadTicks' });
  const usedMs = async () => {
    const { metrics } = await session.send('Performance.getMetrics');
    const tasks = metrics.find(({ name }) => name === 'TaskDuration');
    return 1000 * (tasks?.value ?? Number.NaN) + process.cpuUsage().user / 1000;
  };
  const start = await usedMs();
  await page.evaluate(async () => {
    location.hash = '#million';
    while (!document.querySelector('.cell')) await new Promise((resolve) => setTimeout(resolve, 5));
  });
  const took = (await usedMs()) - start;
  assert.ok(took < 1000, `${took} ms`);
  await page.getByText('1,000,000 scrolls').waitFor();
});

test('of a text of 64 MiB only the beginning is shown, and all of it can be saved', {
  skip,
}, async () => {
  const size = 64 << 20;
  await write('plain', ORIGIN, 'Forty-two. '.repeat(size / 11 + 1).slice(0, size));
  const page = await open(`#plain/${ORIGIN}`);
  await page.fill('#key', tenant.api_key);
  await page.keyboard.press('Enter');
  await page.getByText('These are the first 1.0 MB of 67 MB.').waitFor();
  assert.ok((await text(page).innerText()).length < 2 << 20);
  const download = page.waitForEvent('download');
  await page.getByRole('button', { name: 'Download all of it' }).click();
  assert.equal((await stat(await (await download).path())).size, size);
});

for (const [colorScheme, width] of /** @type {['light' | 'dark', number][]} */ ([
  ['light', 1440],
  ['dark', 1440],
  ['light', 360],
])) {
  test(`no accessibility violations: ${colorScheme}, ${width} px`, { skip }, async () => {
    await write('w'.repeat(60), `${'w'.repeat(60)}.md`, 'Old.');
    const page = await open('', {
      colorScheme,
      viewport: { width, height: 800 },
      locale: 'de-DE',
      timezoneId: 'Pacific/Kiritimati',
    });
    // A month later, times are shown as dates, which are wider.
    await page.clock.setSystemTime(Date.now() + 30 * 86_400_000);
    const json = await get('phexts');
    json.results.push({ ...json.results[0], p: 'million', scrolls: 1e6, bytes: 34e6 });
    await page.route('**/phexts?limit=300', (route) => route.fulfill({ json }));
    const check = async (/** @type {string} */ view) =>
      assert.deepEqual(await violations(page), [], view);
    await page.locator('dialog.key').waitFor();
    await check('key');
    await signIn(page, tenant.api_key);
    await page.locator('.changes li[data-revision]').first().waitFor();
    await check('start');
    await page.goto(`${relay.url}#?q=fence`);
    await page.locator('.results a').first().waitFor();
    await check('search');
    await page.goto(`${relay.url}#almanac/${ORIGIN}`);
    await page.locator('.tree .title').first().waitFor({ state: 'attached' });
    await check('phext');
    await page.getByRole('button', { name: 'History' }).click();
    await page.getByRole('slider').waitFor();
    await check('history');
    await page.getByRole('button', { name: 'Close' }).click();
    await page.getByRole('button', { name: 'Edit' }).click();
    await page.locator('textarea').pressSequentially('Mine. ');
    await check('editor');
    await write('almanac', ORIGIN, 'Theirs.');
    await page.getByRole('button', { name: 'Save' }).click();
    await page.locator('.conflict .changed').first().waitFor();
    await check('conflict');
    await page.keyboard.press('?');
    await page.locator('dialog.help').waitFor();
    await check('help');
  });
}

test('a search by meaning shows similarities, and can demand a minimum', { skip }, async () => {
  const page = await open();
  const hit = { p: 'almanac', coordinate: ORIGIN, parts: ['A tractor'], similarity: 0.7149 };
  await page.route('**/search?*', (route) => {
    const query = new URL(route.request().url()).searchParams;
    const isDemanded = query.get('min_similarity') === '0.8' && query.get('match') === 'any';
    const meaning = { used: true, pending: 0 };
    return route.fulfill({ json: { results: isDemanded ? [] : [hit], next: null, meaning } });
  });
  await page.locator('dialog.key').waitFor();
  await page.keyboard.type(tenant.api_key);
  await page.keyboard.press('Enter');
  await page.locator('.phexts a').first().waitFor();
  await page.keyboard.type('vehicle');
  await page.getByText('similarity 0.71').waitFor();
  assert.deepEqual(await violations(page), []);
  await page.getByLabel('Similarity at least').fill('0.8');
  await page.keyboard.press('Enter');
  await page.getByText('No text is that similar').waitFor();
});
