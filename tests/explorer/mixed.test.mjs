// A seeded mix of editing, navigation, sign-ins, other writers, and slow or lost responses. Two
// tenants have notes of the same names. Each typed word must end up in the note in which it was
// typed, or still be on offer there, and must never appear anywhere else.
//
// In the end, the page must equal a freshly loaded one, apart from these drafts. The seed decides
// the steps, but not their timing.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { signIn } from './browser.mjs';
import { assertFresh } from './fresh.mjs';
import { Owner } from './owners.mjs';
import { until } from './ranch.mjs';
import { generator, SEEDS } from './random.mjs';
import { open, setUp, skip } from './real.mjs';

/** @typedef {import('playwright-core').Page} Page */

const STEPS = 90;
const NOTES = ['a', 'b', 'c'];
/** The longest delay of a response, and the longest pause between two steps, in milliseconds. */
const [DELAY_MS_MAX, PAUSE_MS_MAX] = [250, 60];

setUp(1, { nodes: 1 });

/** The words in a text. A word names its tenant and its note. @param {string} text */
const wordsIn = (text) => [...text.matchAll(/owner\d+_[a-z]_\d+/g)].map(([word]) => word);

/**
 * Clicks a control if a person could. Nothing waits for one, because the steps are meant to race.
 * @type {(page: Page, selector: string, text?: string) => Promise<void>}
 */
const tryClick = (page, selector, text = '') =>
  page.evaluate(
    ([selector, text]) => {
      const within = document.querySelector('dialog[open]') ?? document;
      const all = /** @type {HTMLElement[]} */ ([...within.querySelectorAll(selector)]);
      all.find((one) => one.checkVisibility() && one.textContent.includes(text))?.click();
    },
    /** @type {[string, string]} */ ([selector, text]),
  );

class Run {
  /** @type {string[]} */
  typed = [];
  /** @type {string[]} */
  steps = [];
  isFaulty = true;
  /** The present addresses of renamed notes, by tenant and note. @type {Map<string, string>} */
  #addresses = new Map();

  /**
   * @param {number} seed
   * @param {Page} page
   * @param {Owner[]} owners the first one is signed in
   * @param {{ api_key: string, key_id: string }} key
   */
  constructor(seed, page, owners, key) {
    this.random = generator(seed);
    this.network = generator(-seed);
    this.page = page;
    this.owners = owners;
    this.owner = /** @type {Owner} */ (owners[0]);
    this.key = key;
  }

  /** @template T @param {T[]} all */
  pick(all) {
    return /** @type {T} */ (all[this.random(all.length)]);
  }

  /** @param {string} note */
  address(note) {
    return this.#addresses.get(`${this.owner.id} ${note}`) ?? `${note}.md`;
  }

  /** @param {import('playwright-core').Route} route */
  async disturb(route) {
    const fault = this.isFaulty ? this.network(10) : 9;
    const isWrite = route.request().method() === 'PUT';
    if (fault > 4 || (fault < 2 && !isWrite && this.network(4))) return route.continue();
    if (fault === 0) return route.abort();
    const response = await route.fetch();
    if (fault === 1) return route.abort();
    await sleep(this.network(DELAY_MS_MAX));
    return route.fulfill({ response });
  }

  go() {
    return this.page.evaluate(
      (hash) => {
        location.hash = hash;
      },
      `#p/${this.address(this.pick(NOTES))}`,
    );
  }

  async type() {
    await tryClick(this.page, '.conflict button', 'Edit both together');
    await tryClick(this.page, '.tools button', 'Edit');
    const word = await this.page.evaluate(
      ([tenant, number]) => {
        const area = document.querySelector('.editor textarea');
        if (!(area instanceof HTMLTextAreaElement) || area.readOnly || area.hidden) return '';
        // The note that the page's header names.
        const word = `${tenant}_${document.querySelector('.position bdi')?.textContent[0]}_${number}`;
        area.value += `${word}\n`;
        area.dispatchEvent(new Event('input'));
        return word;
      },
      [this.owner.id, this.steps.length],
    );
    if (word) this.typed.push(word);
  }

  save() {
    return tryClick(this.page, '.editor .primary');
  }

  cancelRequest() {
    return tryClick(
      this.page,
      '.editor:has([role=status]:last-child:not(:empty, .bad)) button, .notices button',
      'Cancel',
    );
  }

  tick() {
    return tryClick(this.page, '.markdown input');
  }

  async reload() {
    await this.page.reload();
  }

  /** Another writer changes the top of a note. */
  async prepend() {
    const path = `${this.address(this.pick(NOTES))}?p=p`;
    const [{ revision }] = JSON.parse(await this.owner.api(`history/${path}&limit=1`)).results;
    const text = `Line ${this.steps.length}\n\n${await this.owner.api(`read/${path}&at=${revision}`)}`;
    await this.owner.api(`write/${path}&merge_base=${revision}`, 'PUT', text).catch((error) => {
      assert.match(error.message, /: 412 /);
    });
  }

  async rename() {
    const note = this.pick(NOTES);
    const to = `${note}${this.steps.length}.md`;
    await this.owner.api(`move?p=p&from=${this.address(note)}&to=${to}`, 'POST');
    this.#addresses.set(`${this.owner.id} ${note}`, to);
  }

  async revoke() {
    await this.owner.revoke(this.key);
    await until(async () => {
      await this.go();
      return this.page.locator('dialog.key').isVisible();
    });
    const others = this.owners.filter((owner) => owner !== this.owner);
    await this.#signIn(this.pick([...this.owners, ...others]));
  }

  async change(owner = this.pick(this.owners)) {
    await this.page.getByRole('button', { name: 'Settings' }).click();
    await this.page.getByRole('button', { name: 'Use another key' }).click();
    await this.#signIn(owner);
  }

  /** @param {Owner} owner */
  async #signIn(owner) {
    [this.owner, this.key] = [owner, await owner.newKey()];
    await signIn(this.page, this.key.api_key);
    await this.page.waitForLoadState();
    await this.go();
  }

  /** Compares each note that has no draft with a fresh page. */
  async compare() {
    for (const note of NOTES) {
      await this.page.evaluate((hash) => location.assign(hash), `#p/${this.address(note)}`);
      await this.page
        .locator('.position bdi')
        .getByText(RegExp(`^${note}`))
        .waitFor();
      if (!(await this.page.locator('.editor').count())) await assertFresh(this.page);
    }
  }

  /** The words on the page, which must all be the present tenant's. */
  async shownWords() {
    const text = await this.page.evaluate(() => {
      const areas = [...document.querySelectorAll('textarea')].map((area) => area.value);
      return [document.body.textContent, ...areas].join('\n');
    });
    const words = wordsIn(text);
    for (const word of words) assert.ok(word.startsWith(`${this.owner.id}_`), `${word} is shown`);
    return words;
  }

  /** The words that a tenant has stored, or gets offered after signing in. @param {Owner} owner */
  async keptWords(owner) {
    await this.change(owner);
    await this.page.locator('.leave:visible').waitFor();
    await this.page.getByRole('button', { name: 'Settings' }).click();
    await this.page.getByRole('button', { name: 'Use another key' }).click();
    await this.page.locator('dialog.key').waitFor();
    const offered = await this.page
      .getByLabel('Unsaved text of')
      .evaluateAll((all) =>
        all.map((area) => [area.ariaLabel?.split(' / ')[1], Reflect.get(area, 'value')]),
      );
    await this.page.keyboard.press('Escape');
    const stored = Object.entries(await owner.texts());
    const names = stored.map(([address]) => address).sort();
    assert.deepEqual(
      names,
      NOTES.map((note) => this.address(note)),
    );
    return [...stored, ...offered].flatMap(([address, text]) => {
      const own = `${owner.id}_${address[0]}_`;
      for (const word of wordsIn(text)) assert.ok(word.startsWith(own), `${word} is in ${address}`);
      return wordsIn(text);
    });
  }
}

const WEIGHTS = /** @type {const} */ ([
  ['type', 11],
  ['save', 7],
  ['go', 5],
  ['tick', 2],
  ['prepend', 2],
  ['rename', 1],
  ['cancelRequest', 1],
  ['reload', 1],
  ['revoke', 2],
  ['change', 1],
]);

for (const seed of SEEDS) {
  test(`each typed word is stored in its note or is on offer: seed ${seed}`, {
    skip,
  }, async (t) => {
    const [ann, bob] = [await Owner.with({ 'a.md': '.' }), await Owner.with({ 'a.md': '.' })];
    for (const owner of [ann, bob]) {
      const text = (/** @type {string} */ note) => `- [ ] ${owner.id}_${note}_0\n\nThe end\n\n`;
      await owner.write(Object.fromEntries(NOTES.map((note) => [`${note}.md`, text(note)])));
    }
    const key = await ann.newKey();
    const page = await open('#p/a.md', key.api_key);
    await page.locator('.markdown').waitFor();
    const run = new Run(seed, page, [ann, bob], key);
    page.on('dialog', (dialog) => dialog.accept());
    // A request may outlive its page.
    await page.route(/v2\/(?!watch|identity)/, (route) => run.disturb(route).catch(() => {}));
    const choices = WEIGHTS.flatMap(([step, weight]) => Array.from({ length: weight }, () => step));
    try {
      while (run.steps.length < STEPS) {
        const step = run.pick(choices);
        run.steps.push(step);
        await run[step]();
        await run.shownWords();
        await sleep(run.random(PAUSE_MS_MAX));
      }
      run.isFaulty = false;
      await run.compare();
      const kept = [...(await run.keptWords(ann)), ...(await run.keptWords(bob))];
      assert.deepEqual(
        run.typed.filter((word) => !kept.includes(word)),
        [],
      );
      t.diagnostic(`${run.typed.length} words`);
    } catch (error) {
      t.diagnostic(run.steps.map((step, i) => `${i + 1}:${step}`).join(' '));
      throw error;
    }
  });
}
