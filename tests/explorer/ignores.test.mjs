// The ignore rules of an upload. crates/apps/sync/tests/sync/typos.rs checks the same examples.

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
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

test('copies, temporary files and `!` rules mean what they mean to a sync', async () => {
  for (const [rules, held, uploaded] of examples.folders) await check(rules, held, uploaded);
});

test('only a rule that names a file releases its credentials', async () => {
  for (const [rule, path, isReleased] of examples.credentials) {
    const named = new Set();
    /** @type {Upload[]} */
    const files = [
      ['vault/.ranchignore', new File([rule], '')],
      [`vault/${path}`, new File([], '')],
    ];
    await ignored(files, table, false, named);
    assert.equal(named.has(`vault/${path}`), isReleased, rule);
  }
});

test('random rules list what git lists', async (t) => {
  const folder = await mkdtemp(join(tmpdir(), 'ranch-rules-'));
  t.after(() => rm(folder, { recursive: true }));
  const options = { cwd: folder, env: { PATH: process.env.PATH, GIT_CONFIG_NOSYSTEM: '1' } };
  execFileSync('git', ['init', '-q'], options);
  /** @type {{ parts: string[], names: string[] }} */
  const { parts, names } = examples.random;
  const paths = [...names, ...names.map((it) => `d/${it}`), ...names.map((it) => `é/d/${it}`)];
  let seed = 1;
  const below = (/** @type {number} */ end) => {
    seed = (seed * 48271) % 2147483647;
    return seed % end;
  };
  const part = () => parts[below(parts.length)];
  const rule = () => ['', '', '!'][below(3)] + Array.from({ length: 1 + below(3) }, part).join('');
  for (let round = 0; round < Number(process.env.RANCH_RULE_FILES ?? 100); round += 1) {
    const rules = Array.from({ length: 1 + below(4) }, rule).join('\n');
    // Before release 2.52, git lets such stars match slashes, against its manual.
    if (/[^/*\n!]\*\*+\//.test(rules)) continue;
    await writeFile(join(folder, '.gitignore'), rules);
    const words = ['check-ignore', '--stdin', '-z'];
    const { stdout } = spawnSync('git', words, { ...options, input: paths.join('\0') });
    const listed = new Set(stdout.toString().split('\0'));
    /** @type {Upload[]} */
    const files = ['.gitignore', '.git/config', ...paths].map((it) => [it, new File([rules], '')]);
    const reasons = await ignored(files, table, false);
    for (const path of paths) {
      const reason = reasons.get(path) ?? '';
      const isListed = listed.has(path) ? !!reason : reason.startsWith('ignored by');
      assert.equal(isListed, listed.has(path), `${JSON.stringify(rules)}: ${path}`);
    }
  }
});
