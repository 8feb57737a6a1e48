// The ignore rules of an upload. crates/apps/sync/tests/sync/typos.rs checks the same examples.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';
import { ignored } from '../../router/explorer/ignores.js';

const json = async (/** @type {string} */ path) =>
  JSON.parse(await readFile(new URL(path, import.meta.url), 'utf8'));
const table = await json('../../router/explorer/typos.json');
const examples = await json('ignores.json');

/**
 * Checks which files of the folder `vault` are held back, and returns the reasons.
 * @param {Record<string, string | Buffer<ArrayBuffer>>} rules
 * @param {string[]} held
 * @param {string[]} uploaded
 */
async function check(rules, held, uploaded) {
  const paths = [...held, ...uploaded];
  /** @type {Upload[]} */
  const files = [...paths, ...Object.keys(rules)].map((path) => [
    `vault/${path}`,
    /** @type {File} */ (new Blob([rules[path] ?? ''])),
  ]);
  const reasons = await ignored(files, table, false);
  const found = paths.filter((path) => reasons.has(`vault/${path}`));
  assert.deepEqual(found, held, JSON.stringify(rules));
  return held.map((path) => reasons.get(`vault/${path}`) ?? '');
}

test('a mistyped rule is named, and a valid one has the meaning that git gives it', async () => {
  for (const name of ['.ranchignore', '.gitignore', '.git/info/exclude']) {
    for (const [rules, held, uploaded] of examples.mistyped) {
      const cited = `“vault/${name}:${rules.split('\n').length}:`;
      for (const reason of await check({ [name]: rules }, held, uploaded))
        assert.ok(reason.startsWith(cited), reason);
    }
    for (const [rules, held, uploaded] of examples.valid) {
      for (const reason of await check({ [name]: rules }, held, uploaded))
        assert.match(reason, /^ignored by/);
    }
  }
});

test('a misnamed file holds back what it lists in its folder', async () => {
  for (const name of examples.misnamed) {
    const [reason] = await check({ [`d/${name}`]: '*.md\n!b.md' }, ['d/a.md'], ['d/b.md', 'a.md']);
    assert.match(reason ?? '', /needs the name \.(ranch|git)ignore$/);
  }
});

test('only git lets an inner file take a rule back, and it may ignore case', async () => {
  await check({ '.gitignore': '*.md', 'd/.gitignore': '!a.md' }, ['a.md'], ['d/a.md']);
  await check({ '.ranchignore': '*.md', 'd/.ranchignore': '!a.md' }, ['d/a.md'], []);
  const overruled = { '.gitignore': '*.md', '.ranchignore': '"b.md"\n!/a.md\n!/b.md' };
  await check(overruled, ['c.md'], ['a.md', 'b.md']);
  const config = '[core]\n\tignorecase = true\n';
  await check({ '.gitignore': '*.md', '.git/config': config }, ['a.md', 'B.MD'], []);
  await check({ '.gitignore': 'core', '.git/config': '' }, [], ['Core/a.c']);
});

test('rules may be saved as on Windows or an old Mac', async () => {
  for (const text of ['\ufeffa.md\r\nSüd/\r\n', 'a.md\rSüd/\r']) {
    for (const bytes of [Buffer.from(text), Buffer.from(text, 'utf16le')])
      await check({ '.ranchignore': bytes }, ['a.md'], ['b.md']);
  }
  await check({ '.ranchignore': 'Süd/' }, ['Su\u0308d/a.md'], []);
});
