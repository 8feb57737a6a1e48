// Starts Debian's Chromium or Firefox, and opens and checks pages.

import { execSync } from 'node:child_process';
import { readFile } from 'node:fs/promises';
import { chromium, firefox } from 'playwright-core';

export const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; " +
  "media-src blob:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const FILES = new URL('../../router/explorer/', import.meta.url);

/** @param {...string} names */
const onPath = (...names) =>
  execSync(names.map((name) => `command -v ${name}`).join(' || '), { encoding: 'utf8' }).trim();

/** Drives an unpatched Firefox through WebDriver BiDi. */
async function launchFirefox() {
  const browser = await firefox.launch({
    channel: 'moz-firefox',
    executablePath: process.env.FIREFOX ?? onPath('firefox-esr', 'firefox'),
    firefoxUserPrefs: { 'network.dns.disabled': true },
  });
  // Playwright sets the colour scheme of each context, with a command that Firefox 153 lacks. It has
  // no option against that. The tests that run in Firefox choose no scheme.
  const session = /** @type {any} */ (browser)._connection.toImpl(browser)._browserSession;
  const send = session.send.bind(session);
  session.send = async (/** @type {string} */ method, /** @type {unknown} */ params) =>
    method === 'emulation.setMediaFeaturesOverride' ? {} : send(method, params);
  return browser;
}

/**
 * The browser in $CHROMIUM or $FIREFOX, or one on the PATH. Neither resolves names beyond loopback.
 * Chromium's headless shell takes half the processor time.
 */
export function launch() {
  if (process.env.EXPLORER_BROWSER === 'firefox') return launchFirefox();
  return chromium.launch({
    executablePath: process.env.CHROMIUM ?? onPath('chromium-headless-shell', 'chromium'),
    args: [
      '--disable-gpu',
      '--disable-quic',
      '--disable-background-networking',
      '--disable-component-update',
      '--disable-sync',
      '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost',
    ],
  });
}

const AXE = await readFile(new URL('node_modules/axe-core/axe.min.js', import.meta.url), 'utf8');
/** Long enough for a loaded machine. */
export const TIMEOUT_MS = 40_000;

/**
 * A window of 1,440 by 900 pixels. With $EXPLORER_CHECKOUT, its pages get the files of this checkout
 * in place of those in the binary, so that a change needs no build.
 * @param {import('playwright-core').Browser} browser
 * @param {string[]} errors receives errors, and breaches of the content security policy
 * @param {import('playwright-core').BrowserContextOptions} [options]
 */
export async function newContext(browser, errors, options = {}) {
  const viewport = { width: 1440, height: 900 };
  const context = await browser.newContext({
    viewport,
    reducedMotion: 'reduce',
    locale: 'en-US',
    timezoneId: 'UTC',
    ...options,
  });
  context.setDefaultTimeout(TIMEOUT_MS);
  context.on('weberror', (error) => errors.push(String(error.error().stack)));
  context.on('console', (message) => {
    if (!message.text().startsWith('Failed to load resource')) errors.push(message.text());
  });
  if (process.env.EXPLORER_CHECKOUT) {
    await context.route(/^https?:\/\/[^/]+\/(\w+\.\w+)?$/, (route) => {
      const name = new URL(route.request().url()).pathname.slice(1) || 'index.html';
      const headers = { 'content-security-policy': POLICY };
      return route.fulfill({ path: new URL(name, FILES).pathname, headers });
    });
  }
  return context;
}

/**
 * @param {import('playwright-core').Page} page
 * @param {string} key
 */
export async function signIn(page, key) {
  await page.fill('#key', key);
  await page.keyboard.press('Enter');
  await page.locator('dialog.key').waitFor({ state: 'detached' });
}

/** The narrowest phone, and the narrowest window that gets the desktop layout, in pixels. */
const NARROW_WIDTHS = [320, 721];
/**
 * Text that is wider than in any system font. Monospace fonts have almost the same width on all
 * machines, so the result does not depend on the installed fonts. Each date is longer than the
 * longest real one.
 */
const WIDE_TEXT = `* { font-family: monospace !important; letter-spacing: 0.1em !important }
  time::after { content: ' 2026-12-31' }`;

/**
 * The boxes whose content is wider than they are.
 * @param {import('playwright-core').Page} page
 * @param {string} [css] applies during the measurement
 */
const overflows = (page, css = '') =>
  page.evaluate((rules) => {
    const sheet = new CSSStyleSheet();
    sheet.replaceSync(rules);
    document.adoptedStyleSheets = [sheet];
    const boxes = 'html, main, main > section, header, footer, .card, .text, dialog';
    const found = [...document.querySelectorAll(boxes)]
      .filter((box) => box.scrollWidth > box.clientWidth + 1)
      .map((box) => `too wide: ${box.tagName} ${box.className}`);
    document.adoptedStyleSheets = [];
    return found;
  }, css);

/**
 * What axe reports, and whether anything is too wide, even with wide text in a narrow window.
 * @param {import('playwright-core').Page} page
 * @returns {Promise<string[]>}
 */
export async function violations(page) {
  // Injected by the debugger, so the content security policy stays as it is.
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(AXE);
  const found = await page.evaluate(async () => {
    const { axe } = /** @type {any} */ (window);
    const { violations: all } = await axe.run(document, { resultTypes: ['violations'] });
    return all.map(
      (/** @type {any} */ one) => `${one.id}: ${one.nodes[0].html} ${one.nodes[0].failureSummary}`,
    );
  });
  found.push(...(await overflows(page)));
  const size = page.viewportSize() ?? { width: 1440, height: 900 };
  for (const width of [...NARROW_WIDTHS, size.width]) {
    await page.setViewportSize({ ...size, width });
    const wide = await overflows(page, WIDE_TEXT);
    found.push(...wide.map((box) => `${box}, with wide text at ${width} px`));
  }
  return found;
}
