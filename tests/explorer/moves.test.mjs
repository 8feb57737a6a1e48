// An unsaved text finds its own note, whatever has happened to the note's name. Needs no browser.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { movedAway } from '../../router/explorer/moves.js';

/** @typedef {[coordinate: string, op: string, cause?: string]} Step */

/** @type {(from: string, to: string, cause?: string) => Step[]} */
const move = (from, to, cause = 'move') => [
  [to, 'write', cause],
  [from, 'delete', cause],
];

/** What became of the note that had the address `a` at revision 1. @param {Step[]} steps */
function fateAfter(steps) {
  const changes = steps.map(([coordinate, op, cause], i) => ({
    p: 'p',
    coordinate,
    op,
    cause,
    revision: i + 2,
  }));
  /** @type {(path: string, options: { params: { from: number } }) => Promise<object>} */
  const json = async (path, { params }) =>
    path === 'watch'
      ? { changes: changes.filter((it) => it.revision > params.from) }
      : { results: changes.filter((it) => path === `history/${it.coordinate}`).reverse() };
  const client = /** @type {any} */ ({ json });
  return movedAway(client, { tenant: '', p: 'p', address: 'a' }, 1);
}

/** @type {[name: string, steps: Step[], expected: string | undefined][]} */
const CASES = [
  ['an edit', [['a', 'write']], undefined],
  ['two moves', [...move('a', 'b'), ...move('b', 'c')], 'c'],
  ['a move and its reverse', [...move('a', 'b'), ...move('b', 'a')], 'a'],
  ['a move and its undo', [...move('a', 'b'), ...move('b', 'a', 'restore')], 'a'],
  ['another note that takes its name', [...move('a', 'b'), ...move('c', 'a')], 'b'],
  ['a successor that moves too', [...move('a', 'b'), ['a', 'write'], ...move('a', 'c')], 'b'],
  ['a move to a name that was just freed', [...move('b', 'c'), ...move('a', 'b')], 'b'],
  [
    'a deletion, and a move of its successor',
    [['a', 'delete'], ['a', 'write'], ...move('a', 'b')],
    'a',
  ],
];

for (const [name, steps, expected] of CASES) {
  test(`a note is found after ${name}`, async () => {
    assert.equal((await fateAfter(steps))?.to?.address, expected);
  });
}

test('a new note with the name of a deleted one is another note', async () => {
  const replaced = await fateAfter([...move('a', 'b'), ['b', 'delete'], ['b', 'write']]);
  assert.deepEqual([replaced?.to?.address, replaced?.isDeleted], ['b', true]);
  const restored = await fateAfter([
    ['a', 'delete'],
    ['a', 'write', 'restore'],
  ]);
  assert.equal(restored, null);
});
