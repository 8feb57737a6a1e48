// Takes the pictures for the README from a real ranch: `RANCH_BINARY=FILE node pictures.mjs`.

import { fileURLToPath } from 'node:url';
import { launch, newContext, signIn } from './browser.mjs';
import { Ranch } from './ranch.mjs';
import { almanac } from './sample.mjs';
import { VAULT } from './vault.mjs';

/** Time for which the charts of the console fill, in milliseconds. */
const LOAD_MS = 40_000;

const folder = process.argv[2] ?? fileURLToPath(new URL('../../docs/pictures', import.meta.url));
const binary = process.env.RANCH_BINARY ?? 'ranch';
const [ranch, browser] = await Promise.all([Ranch.start(binary, 12), launch()]);

/**
 * @param {string} name
 * @param {string} key
 * @param {string} hash
 * @param {(page: import('playwright-core').Page) => Promise<unknown>} prepare
 */
async function picture(name, key, hash, prepare) {
  const context = await newContext(browser, [], { deviceScaleFactor: 1.25 });
  const page = await context.newPage();
  await page.goto(ranch.url + hash);
  await signIn(page, key);
  await prepare(page);
  await page.mouse.click(250, 20);
  for (const colorScheme of /** @type {const} */ (['light', 'dark'])) {
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: `${folder}/${name}-${colorScheme}.png` });
  }
  await context.close();
}

try {
  await ranch.write('notes', VAULT);
  await ranch.write('almanac', Object.fromEntries(almanac()));
  await picture('explorer', ranch.keys.demo, '#notes/Plans/Spring plan.md', async (page) => {
    for (const name of ['Animals', 'Places']) await page.getByRole('treeitem', { name }).click();
    await page.getByRole('treeitem', { name: 'Old orchard' }).waitFor();
    await page.locator('.backlinks').waitFor();
  });
  await picture('cubes', ranch.keys.demo, '#almanac/1.5.2/3.7.3/9.1.1?zoom=1', (page) =>
    page.locator('.excerpt pre').waitFor(),
  );
  await ranch.command('backup', ranch.file('backups'));
  await picture('console', ranch.keys.admin, '', async () => {
    const end = Date.now() + LOAD_MS;
    while (Date.now() < end) {
      await ranch.write('log', { 'today/last': String(Date.now()) });
      await Promise.all(Array.from({ length: 4 }, () => ranch.api('read/Home.md?p=notes')));
      await new Promise((resolve) => setTimeout(resolve, 40 + 30 * Math.sin(Date.now() / 4000)));
    }
  });
} finally {
  await browser.close();
  await ranch.stop();
}
