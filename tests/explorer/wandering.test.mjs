// A seeded mix of a person's actions and another writer's changes, with slow responses. After any
// sequence, the page must equal a freshly loaded one.

import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { assertFresh } from './fresh.mjs';
import { Owner } from './owners.mjs';
import { generator, SEEDS } from './random.mjs';
import { click, open, setUp, skip } from './real.mjs';

/** @typedef {import('playwright-core').Page} Page */

const [ROUNDS, STEPS] = [6, 6];
const TITLES = ['Hay', 'Oats', 'Rye', 'Salt'];
const FOLDERS = ['', 'barn/', 'barn/loft/', 'mill/'];
/** The longest delay of a response, in milliseconds. */
const DELAY_MS_MAX = 150;

setUp(1, { nodes: 1 });

class Walk {
  /** @type {string[]} */
  steps = [];

  /** @param {number} seed @param {Page} page @param {Owner} owner */
  constructor(seed, page, owner) {
    this.random = generator(seed);
    this.page = page;
    this.owner = owner;
  }

  /** @template T @param {readonly T[]} all */
  pick(all) {
    return /** @type {T} */ (all[this.random(all.length)]);
  }

  /** Few addresses exist, so that the steps meet each other. */
  get address() {
    return `${this.pick(FOLDERS)}${this.pick(TITLES)}.md`;
  }

  get text() {
    const alias = this.random(4) ? '' : '---\naliases: [Feed]\n---\n';
    const embed = this.random(4) ? '' : '!';
    return `${alias}- [ ] Step ${this.steps.length}: ${embed}[[${this.pick(TITLES)}]] [[Feed]]\n`;
  }

  async existing() {
    const all = (await this.owner.api('list?p=p')).split('\n').filter((it) => it.endsWith('.md'));
    return this.pick(all) ?? this.address;
  }

  /** The address on the screen, or else any note's. */
  async target() {
    const [, shown] = /#p\/([^?]+\.md)/.exec(this.page.url()) ?? [];
    return shown && this.random(2) ? shown : this.existing();
  }

  /** Goes to a note that exists, and waits for its text. */
  async visit() {
    const address = await this.target();
    await this.owner.write(
      address in (await this.owner.texts()) ? { 'log.md': '.' } : { [address]: this.text },
    );
    await this.page.evaluate((hash) => location.assign(hash), `#p/${address}`);
    await this.leaveEditor();
    await this.page
      .locator('footer')
      .filter({ hasText: RegExp(`^${address}.*revision`) })
      .waitFor();
  }

  async leaveEditor() {
    // Another writer's change may close it first.
    await this.page.evaluate(() =>
      /** @type {HTMLElement | null} */ (document.querySelector('.editor [title=Esc]'))?.click(),
    );
  }

  /** Submits the dialog, and leaves it if it refuses. @param {Record<string, string>} [values] */
  async submit(values = {}) {
    const dialog = this.page.locator('dialog:not(.menu)');
    await dialog.waitFor();
    for (const [label, value] of Object.entries(values))
      await dialog.getByLabel(label, { exact: true }).fill(value);
    const [ready, refused] = [
      'form > .bar button:not([aria-disabled], [type])',
      '[role=alert].bad',
    ];
    await dialog
      .locator(`${ready}, ${refused}, form > .bar [hidden]`)
      .waitFor({ state: 'attached' });
    if (await dialog.locator(ready).count()) {
      await dialog.locator(ready).click();
      await this.page.locator(`body:not(:has(dialog)), dialog ${refused}`).first().waitFor();
    }
    const isDone = !(await dialog.count());
    if (!isDone) await this.page.keyboard.press('Escape');
    await dialog.waitFor({ state: 'detached' });
    return isDone;
  }

  /** @param {string} key */
  async press(key) {
    await this.visit();
    await this.page.locator('.text').press(key);
  }

  async type() {
    await this.page.locator('.editor textarea').fill(this.text);
    await click(this.page, 'Save');
    await this.page.locator('.editor').waitFor({ state: 'detached' });
  }

  async edit() {
    await this.press('e');
    await this.type();
  }

  async forgetEditor() {
    await this.press('e');
  }

  async create() {
    await this.press('n');
    if (await this.submit({ Name: this.pick(TITLES), Folder: this.pick(FOLDERS) }))
      await this.type();
  }

  async rename() {
    await this.press('F2');
    await this.submit({ Name: this.pick(TITLES) });
  }

  async move() {
    await this.press('m');
    await this.submit({ Folder: this.pick(FOLDERS) });
  }

  async delete() {
    await this.press('Delete');
    await this.submit();
  }

  async deleteFolder() {
    await this.visit();
    await this.page.locator('.path .word').last().click();
    const item = this.page.locator('.menu').getByRole('button', { name: 'Delete', exact: true });
    if (await item.count()) await item.click().then(() => this.submit());
    else await this.page.keyboard.press('Escape');
  }

  async tick() {
    await this.visit();
    await this.page.evaluate(() =>
      /** @type {HTMLElement | null} */ (document.querySelector('.markdown input'))?.click(),
    );
  }

  async restore() {
    await this.visit();
    /** @param {Page} page */
    const list = async (page) => {
      await click(page, 'Deleted notes');
      await page.locator('dialog :is(.rows, .note)').waitFor();
    };
    await list(this.page);
    const buttons = this.page.locator('dialog .rows button');
    if (await buttons.count()) {
      await buttons.nth(this.random(await buttons.count())).click();
      await this.page
        .locator('dialog')
        .getByText(/^Restored/)
        .waitFor();
      await assertFresh(this.page, list);
    }
    await click(this.page, 'Close');
  }

  async undo() {
    await this.start();
    const button = this.page.locator('.changes button').nth(this.random(3));
    await button.click();
    await this.submit();
  }

  async start() {
    await this.page.evaluate(() => location.assign('#'));
  }

  async search() {
    await this.page.evaluate((hash) => location.assign(hash), `#?q=${this.pick(TITLES)}&p=p`);
  }

  async theyWrite() {
    await this.owner.write({ [this.random(2) ? this.address : await this.target()]: this.text });
  }

  async theyDelete() {
    const address = this.random(4) ? await this.target() : `${this.pick(FOLDERS.slice(1))}`;
    await this.#attempt(`delete/${address}?p=p&recursive=true`, 'DELETE');
  }

  async theyMove() {
    const move = `from=${await this.target()}&to=${this.address}&update_links=${!this.random(2)}`;
    await this.#attempt(`move?p=p&${move}`, 'POST');
  }

  /** The source may be missing, or the target taken. @param {string} path @param {string} method */
  async #attempt(path, method) {
    await this.owner.api(path, method).catch((error) => {
      if (!/: 40[049] /.test(error.message)) throw error;
    });
  }
}

const OWN = /** @type {const} */ ([
  'edit',
  'forgetEditor',
  'create',
  'rename',
  'move',
  'delete',
  'deleteFolder',
  'tick',
  'restore',
  'undo',
  'start',
  'search',
]);
const THEIRS = /** @type {const} */ (['theyWrite', 'theyWrite', 'theyDelete', 'theyMove']);

for (const seed of SEEDS) {
  test(`after any steps, the page equals a fresh one: seed ${seed}`, { skip }, async (t) => {
    const notes = { 'Hay.md': '[[Oats]]', 'barn/Oats.md': '[[Rye]]', 'mill/Rye.md': '[[Hay]]' };
    const owner = await Owner.with({ ...notes, 'log.md': '.' });
    const page = await open('#p/Hay.md', owner.key);
    const [walk, network] = [new Walk(seed, page, owner), generator(-seed)];
    // A response that is read early and delivered late may be older than the change feed.
    await page.route(/v2\/(?!watch)/, async (route) => {
      if (network(3)) return route.continue();
      const late = route.fetch().then((response) => sleep(network(DELAY_MS_MAX), response));
      // A request may outlive its page.
      return late.then((response) => route.fulfill({ response })).catch(() => {});
    });
    try {
      for (let round = 0; round < ROUNDS; round += 1) {
        // The other writer comes last, because navigation would hide a panel that misses a change.
        const theirs = walk.random(STEPS / 2);
        for (let left = STEPS; left > 0; left -= 1) {
          const step = left > theirs ? walk.pick(OWN) : walk.pick(THEIRS);
          walk.steps.push(step);
          await walk[step]();
        }
        await walk.leaveEditor();
        walk.steps.push('|');
        await assertFresh(page);
      }
    } catch (error) {
      t.diagnostic(walk.steps.join(' '));
      throw error;
    }
  });
}
