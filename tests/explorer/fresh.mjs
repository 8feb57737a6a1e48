// Compares a page with one that is freshly loaded at the same address.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { TIMEOUT_MS } from './browser.mjs';

/** @typedef {import('playwright-core').Page} Page */

/** Time for which the fresh page must stay as it is before it counts as loaded, in milliseconds. */
const QUIET_MS = 400;

/**
 * What a page shows of the tenant. It omits times, which pass, and what only one tab has: messages,
 * the focus, and its choice of open folders.
 * @param {Page} page
 */
const sight = (page) =>
  page.evaluate(() => {
    const folded = document.querySelectorAll('.tree .named[aria-expanded=false]');
    for (const row of folded) row.dispatchEvent(new Event('click'));
    /** @param {Node} node @returns {string} */
    const words = (node) => {
      if (node instanceof HTMLTextAreaElement) return node.value;
      if (node instanceof HTMLInputElement) return node.checked ? '[x]' : '[ ]';
      if (!(node instanceof HTMLElement)) return node.nodeValue ?? '';
      if (node.matches('time, [hidden]')) return '';
      const target = node instanceof HTMLAnchorElement ? `(${node.className} ${node.hash})` : '';
      return `${[...node.childNodes].map(words).join('')}${target} `;
    };
    const panels = `.tree > *, .path, .tools, .document, .aside, footer, .editor, .text > .note,
      .summary, .phexts, .changes li, .search li, dialog li, dialog .note`;
    const all = [...document.querySelectorAll(panels)];
    return [location.hash, ...all.map((panel) => words(panel).replace(/\s+/g, ' '))];
  });

/**
 * Waits until a page shows the same as a new tab, or an unsaved text, which only it has.
 * @param {Page} page
 * @param {(fresh: Page) => Promise<unknown>} [prepare] opens the same dialog in the new tab
 */
export async function assertFresh(page, prepare) {
  const fresh = await page.context().newPage();
  try {
    await fresh.goto(page.url());
    await fresh.locator('.live[data-state=live]').waitFor();
    await prepare?.(fresh);
    const deadline = Date.now() + TIMEOUT_MS;
    while (!(await page.locator('body:has(.unsaved:not([hidden])) .editor').count())) {
      const before = await sight(fresh);
      await sleep(QUIET_MS);
      const [expected, shown] = [await sight(fresh), await sight(page)];
      const isLoaded =
        isDeepStrictEqual(before, expected) && !/Searching|Loading/.test(`${expected}`);
      if (isLoaded && isDeepStrictEqual(shown, expected)) return;
      if (Date.now() > deadline)
        return assert.deepEqual(shown, isLoaded ? expected : 'a loaded page');
    }
  } finally {
    await fresh.close();
  }
}
