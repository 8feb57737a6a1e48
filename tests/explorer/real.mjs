// What the tests with a real ranch share. $RANCH_BINARY names the binary.

import assert from 'node:assert/strict';
import { after, afterEach, before } from 'node:test';
import { launch, newContext, signIn } from './browser.mjs';
import { Ranch } from './ranch.mjs';

/** @typedef {import('playwright-core').Page} Page */

export const binary = process.env.RANCH_BINARY;
export const skip = !binary && 'no $RANCH_BINARY';
export const PHONE = { viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true };

/** @type {Ranch} */
export let ranch;
/** @type {import('playwright-core').Browser} */
let browser;
/** @type {string[]} */
const errors = [];

/**
 * Starts a ranch and a browser for the tests of a file. A test fails if its pages report errors.
 * @param {number} shards
 * @param {import('./ranch.mjs').Layout} [options]
 */
export function setUp(shards, options) {
  before(async () => {
    if (!binary) return;
    // One after the other, so that `after` ends the first if the second fails.
    ranch = await Ranch.start(binary, shards, options);
    browser = await launch();
  });
  afterEach(async () => {
    for (const context of browser?.contexts() ?? []) await context.close();
    assert.deepEqual(errors.splice(0), []);
  });
  after(async () => {
    await browser?.close();
    await ranch?.stop();
  });
}

/**
 * @param {string} url
 * @param {import('playwright-core').BrowserContextOptions} [options]
 */
export async function newPage(url, options) {
  const page = await (await newContext(browser, errors, options)).newPage();
  await page.goto(url);
  return page;
}

/**
 * @param {string} hash
 * @param {string} [key]
 * @param {import('playwright-core').BrowserContextOptions} [options]
 */
export async function open(hash, key = ranch.keys.demo, options = {}) {
  const page = await newPage(ranch.url + hash, options);
  await signIn(page, key);
  return page;
}

/**
 * Clicks a button of the open dialog, or else of the page.
 * @param {Page} page
 * @param {string | RegExp} name
 */
export async function click(page, name) {
  const within = page.locator('dialog[open], body:not(:has(dialog[open]))').last();
  await within.getByRole('button', { name, exact: true }).first().click();
}

/**
 * Presses Tab until a control has the focus.
 * @param {import('playwright-core').Locator} control
 */
export async function tabTo(control) {
  await control.waitFor();
  const isAhead = await control.evaluate(
    (element) => element.compareDocumentPosition(document.activeElement ?? element) & 2,
  );
  for (let presses = 0; presses < 100; presses += 1) {
    if (await control.evaluate((element) => element === document.activeElement)) return;
    await control.page().keyboard.press(isAhead ? 'Tab' : 'Shift+Tab');
  }
  assert.fail(`the keyboard does not reach ${control}`);
}

/**
 * Activates a button by keyboard.
 * @param {Page} page
 * @param {string | RegExp} name
 */
export async function press(page, name) {
  const dialog = page.locator('dialog[open]');
  const within = (await dialog.count()) ? dialog : page;
  await tabTo(within.getByRole('button', { name, exact: true }));
  await page.keyboard.press('Enter');
}

/**
 * Types into the field of a dialog that has the focus, and submits the dialog when it is ready.
 * @param {Page} page
 * @param {string} text
 */
export async function answer(page, text) {
  await page.locator('dialog form :focus').waitFor();
  await page.keyboard.type(text);
  await page.locator('dialog .bar button:first-child:not([aria-disabled])').waitFor();
  await page.keyboard.press('Enter');
}

/**
 * Waits for a message about an action, and for its dialog to close.
 * @param {Page} page
 * @param {string | RegExp} text
 */
export async function told(page, text) {
  await page.locator('.message').getByText(text).waitFor();
  await page.locator('dialog').waitFor({ state: 'detached' });
}
