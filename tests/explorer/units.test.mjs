// What the explorer computes, without a browser.

import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';
import {
  ancestors,
  compare,
  coordinate,
  links,
  numbers,
  originalOf,
} from '../../router/explorer/address.js';
import { readable } from '../../router/explorer/backlinks.js';
import { p99, Traffic } from '../../router/explorer/charts.js';
import { Client } from '../../router/explorer/client.js';
import { Contents } from '../../router/explorer/contents.js';
import { changes } from '../../router/explorer/diff.js';
import { excerpt, withoutComments } from '../../router/explorer/excerpt.js';
import { pieces } from '../../router/explorer/markdown.js';
import { Names } from '../../router/explorer/names.js';
import { cut } from '../../router/explorer/parts.js';
import { propertyValue } from '../../router/explorer/properties.js';
import { Region } from '../../router/explorer/region.js';
import { format, parse } from '../../router/explorer/route.js';
import { Secrets } from '../../router/explorer/secrets.js';
import { sha256 } from '../../router/explorer/sha256.js';
import { events } from '../../router/explorer/watch.js';
import { Hasher } from '../../router/explorer/xxh3.js';

const FILES = new URL('../../router/explorer/', import.meta.url);
const BYTES_MAX = 300_000;

test('the files that every visitor loads stay small', async () => {
  const names = new Set(['index.html']);
  let total = 0;
  for (const name of names) {
    const text = await readFile(new URL(name, FILES), 'utf8');
    total += Buffer.byteLength(text);
    const loaded = text.matchAll(/(?: from '\.\/| href="| src=")([\w.]+)/g);
    for (const [, other = ''] of loaded) names.add(other);
  }
  assert.ok(names.has('media.js') && !names.has('cluster.js'));
  assert.ok(total <= BYTES_MAX, `${total} bytes`);
});

test('an excerpt of a backlink reads as the rendered line', () => {
  for (const [line, expected] of Object.entries({
    '- [ ] Buy [[§Hay]] today': 'Buy Hay today',
    '> 1. [x] **Cut** [[§Hay#June|the hay]]': 'Cut the hay',
    '## See ![[§map.png|300]]': 'See map.png',
    '![The gate](§art/gate.png) and ![](art/x.png)': 'The gate and x.png',
    '[![Badge](b.svg)](§Hay.md) in a[1]': 'Badge in a[1]',
    '[[§Hay#June]] and [[Oa': 'Hay › June and Oa',
  })) {
    const [before = '', after = ''] = line.split('§');
    assert.equal(readable(before, after), expected);
  }
});

test('only tags and aliases are split into items', () => {
  assert.deepEqual(propertyValue(['tags', 'a, b c']), ['a', 'b', 'c']);
  assert.deepEqual(propertyValue(['Alias', 'A b, c']), ['A b', 'c']);
  assert.deepEqual(propertyValue(['aliases', ['2, 3', '']]), ['2, 3']);
  assert.equal(propertyValue(['place', 'Portland, Maine']), 'Portland, Maine');
});

test('comments are hidden, and an embed shows one section or block', () => {
  const code = ['p', ['code', '%%']];
  const nodes = [['p', 'a %%b%% c %%'], ['ul', ['li', 'd']], ['p', '%%'], code, ['p', '5%%']];
  assert.deepEqual(withoutComments(nodes), [['p', 'a  c '], code, ['p', '5%%']]);
  const heading = (/** @type {number} */ level) => ['heading', { level }, `Level ${level}`];
  const [item, quote] = [
    ['li', 'x ^item'],
    ['blockquote', ['p', 'y']],
  ];
  const note = [heading(2), ['ul', ['li', 'w'], item], heading(3), quote, ['p', '^q'], heading(1)];
  assert.deepEqual(excerpt('level 2')(note), note.slice(0, 5));
  assert.deepEqual(excerpt('^item')(note), [['ul', item]]);
  assert.deepEqual(excerpt('^q')(note), [quote]);
  assert.deepEqual(excerpt('Other')(note), []);
});

test('coordinates are read as the server reads them', () => {
  assert.deepEqual(coordinate('7.11.13;3.8.5/1.12.1'), [7, 11, 13, 3, 8, 5, 1, 12, 1]);
  assert.deepEqual(coordinate(' 01.1.1/1.1.1/1.1.4294967295 ')?.slice(-1), [4_294_967_295]);
  for (const wrong of ['1.1.1', '0.1.1/1.1.1/1.1.1', '1.1.1/1.1.1/1.1.4294967296', 'notes/todo']) {
    assert.equal(coordinate(wrong), null, wrong);
  }
  assert.deepEqual(numbers('2.7.1'), [2, 7, 1]);
  assert.deepEqual(ancestors('1.1.2/3.5.8/9.1.2'), ['', '1.1.2', '1.1.2/3.5.8']);
  assert.deepEqual(ancestors('notes/2026/todo'), ['', 'notes/', 'notes/2026/']);
  const sorted = ['1.1.2/1.1.1/1.1.1', '1.1.10/1.1.1/1.1.1', 'a', 'b/c'];
  assert.deepEqual([...sorted].reverse().sort(compare), sorted);
});

test('coordinates, known paths and addresses of the web become links', () => {
  const known = new Set(['notes/', 'README.md']);
  const found = (/** @type {string} */ text) =>
    links(text, known).flatMap(({ text: words, address, url }) => (address || url ? [words] : []));
  const text =
    'See (1.1.1/2.3.5/8.13.21), notes/todo. and/or README.md: https://example.org/notes/x.';
  assert.deepEqual(found(text), [
    '1.1.1/2.3.5/8.13.21',
    'notes/todo',
    'README.md',
    'https://example.org/notes/x',
  ]);
  assert.deepEqual(
    found('1.1.1/1.1.1/1.1.1.1 1.1.1/1.1.1/1.1.1/2 0.1.1/1.1.1/1.1.1 v1.1.1/1.1.1/1.1.1 notes'),
    [],
  );
  assert.deepEqual(found('见1.1.1/1.1.1/1.1.1。'), ['1.1.1/1.1.1/1.1.1']);
  assert.equal(
    links(text, known)
      .map((part) => part.text)
      .join(''),
    text,
  );
});

test('links are found in linear time', () => {
  const size = 1 << 20;
  const known = new Set(['notes/']);
  const start = process.cpuUsage();
  for (const part of [
    '.',
    '1',
    '1.',
    '1.1.1/',
    '1.1.1/1.1.1/1.1.1.',
    'http://',
    'a/',
    '(',
    'notes/.',
  ]) {
    links(`${part.repeat(size / part.length)}x`, known);
  }
  const took = process.cpuUsage(start).user / 1000;
  assert.ok(took < 5000, `${took} ms`);
});

test('a route survives the address bar', () => {
  const routes = [
    { view: 'phext', p: 'notes', address: '7.11.13/3.8.5/1.12.1', params: {} },
    {
      view: 'phext',
      p: 'what? 100% #1',
      address: 'a b/ö?/#',
      params: { tenant: 'will', find: 'x\ny&z' },
    },
    { view: 'search', p: '', address: '', params: { q: 'hay & "oats"' } },
    { view: 'start', p: '', address: '', params: {} },
  ];
  for (const route of routes) {
    const url = new URL(format(/** @type {any} */ (route)), 'http://localhost/');
    assert.deepEqual(parse(url.hash), route);
  }
  assert.equal(parse('#notes/1.1.1;1.1.1;1.1.1').address, '1.1.1/1.1.1/1.1.1');
  for (const hash of ['#notes/a;b/c', '#notes/a%3Bb/c']) assert.equal(parse(hash).address, 'a;b/c');
  assert.equal(parse('#50%').p, '50%');
});

test('differences lead from one text to the other, and are few', () => {
  let seed = 7;
  const random = (/** @type {number} */ below) => {
    seed = (Math.imul(seed, 1_103_515_245) + 12_345) >>> 0;
    return (seed >>> 8) % below;
  };
  for (let round = 0; round < 300; round += 1) {
    const a = Array.from({ length: random(12) }, () => 'abcd'.charAt(random(4)));
    const b = a.filter(() => random(4)).flatMap((x) => (random(5) ? [x] : [x, 'e']));
    const result = [];
    let done = 0;
    for (const { a0, a1, b0, b1 } of changes(a, b)) {
      assert.ok(a1 > a0 || b1 > b0);
      result.push(...a.slice(done, a0), ...b.slice(b0, b1));
      done = a1;
    }
    assert.deepEqual([...result, ...a.slice(done)], b);
  }
  assert.deepEqual(changes(['a', 'b', 'c', 'd'], ['a', 'x', 'c', 'd', 'e']), [
    { a0: 1, a1: 2, b0: 1, b1: 2 },
    { a0: 4, a1: 4, b0: 4, b1: 5 },
  ]);
});

test('events are found wherever the stream is cut', async () => {
  const text = ': hello\n\nevent: change\r\nid: 7\r\ndata: {"a":\ndata: "ö"}\n\ndata: 2\n\n';
  const bytes = new TextEncoder().encode(text);
  for (let size = 1; size < 9; size += 1) {
    const parts = Array.from({ length: Math.ceil(bytes.length / size) }, (_, i) =>
      bytes.slice(i * size, (i + 1) * size),
    );
    const found = [];
    for await (const event of events(new Blob(parts).stream(), () => {})) found.push(event);
    assert.deepEqual(found, [
      { name: 'change', data: '{"a":\n"ö"}', id: '7' },
      { name: 'message', data: '2', id: '7' },
    ]);
  }
});

/**
 * A client that returns or throws these responses, in order.
 * @param {unknown[]} responses
 * @returns {any}
 */
function scripted(...responses) {
  const next = async () => {
    const response = responses.shift() ?? new Error('unexpected request');
    if (response instanceof Error) throw response;
    return response;
  };
  return { request: next, json: next };
}

const BUSY = new Error('busy');
/** The responses of the search, the batch and the Markdown parser that find an alias. */
const ALIAS = [
  { results: [{ coordinate: 'Facts.md' }] },
  { results: [{ text: '---\naliases: Truths\n---\n' }] },
  { properties: [['aliases', ['Truths']]] },
];

test('an alias is found after any failed request, and only an answer is remembered', async () => {
  for (const failing of ALIAS.keys()) {
    const names = new Names(scripted(...ALIAS.slice(0, failing), BUSY, ...ALIAS), 'notes');
    const learn = () => names.learnAliases(['Truths', 'Nothing']);
    await assert.rejects(learn(), BUSY);
    assert.deepEqual([await learn(), await learn()], [true, false]);
    assert.equal(names.follow('Truths', 'Home.md').address, 'Facts.md');
  }
});

test('a pending or incomplete search does not hide an alias', async () => {
  const incomplete = { results: [], complete: false, next: 'rest' };
  const names = new Names(scripted(new Promise(() => {}), incomplete, ...ALIAS), 'notes');
  names.learnAliases(['Truths']);
  assert.ok(await names.learnAliases(['Truths']));
});

test('a path and a title are requested again after a failure', async () => {
  const names = new Names(scripted(BUSY, new Response('a/Herd.md')), 'notes');
  await assert.rejects(names.lookUp('Herd'), BUSY);
  await names.lookUp('Herd');
  assert.equal(names.resolve('Herd', 'Home.md').address, 'a/Herd.md');

  const contents = new Contents(scripted(BUSY, { results: [{ text: 'Hay' }] }), 'notes', () => {});
  const group = '1.1.1/1.1.1/1.1.1';
  const load = () => contents.loadTitles([{ group, scrolls: 1, bytes: 3 }]);
  await assert.rejects(load(), BUSY);
  await load();
  assert.equal(contents.titles.get(group), 'Hay');
});

test('a few requests find the neighbours in a cube of any size and shape', async () => {
  /** @type {Record<string, (i: number, side: number) => number[]>} */
  const shapes = {
    block: (i, side) =>
      [i / side / side, (i / side) % side, i % side].map((n) => 1 + Math.floor(n)),
    row: (i) => [1, 1, i + 1],
    sparse: (i) => [1 + i * 4000, 1 + ((i * 7919) % 1000), 4_294_967_295],
  };
  for (const [shape, placeOf] of Object.entries(shapes)) {
    for (const side of [20, 47, 100]) {
      const size = side ** 3;
      const group = (/** @type {number} */ i) => placeOf(i, side).join('.');
      let requests = 0;
      /** @type {(path: string, options: any) => Promise<unknown>} */
      const json = async (_, { params: { after, limit } }) => {
        requests += 1;
        let [low, high] = [0, after ? size : 0];
        while (low < high) {
          const middle = (low + high) >> 1;
          if (compare(group(middle), after) > 0) high = middle;
          else low = middle + 1;
        }
        const length = Math.min(limit, size - low);
        const results = Array.from({ length }, (_, i) => ({ group: group(low + i) }));
        return { results, next: low + length < size ? 'more' : null };
      };
      for (const i of [0, (size >> 1) + 123, size - 1]) {
        requests = 0;
        const region = new Region(/** @type {any} */ ({ json }), 'large', []);
        const { cells } = await region.around(placeOf(i, side), new AbortController().signal);
        const found = new Set(cells.map((cell) => cell.group));
        const steps = shape === 'block' ? [0, 1, side, side * side] : [0, 1];
        const near = steps.flatMap((n) => [i - n, i + n]).filter((n) => n >= 0 && n < size);
        const what = `${shape} of ${size}, at ${i}, ${requests} requests`;
        assert.deepEqual(
          near.map(group).filter((one) => !found.has(one)),
          [],
          what,
        );
        assert.ok(requests <= 15, what);
      }
    }
  }
});

test('links lead to the same notes as in a move', async () => {
  const shared = new URL(
    '../../crates/text/markdown/tests/notes/resolutions.json',
    import.meta.url,
  );
  const { paths, links: cases } = JSON.parse(await readFile(shared, 'utf8'));
  const request = async () => new Response(paths.join('\n'));
  const names = new Names({ request, json: request }, 'notes');
  await names.load();
  for (const [target, from, expected] of cases) {
    const { address, exists } = names.resolve(target, from);
    assert.equal(exists ? address : null, expected, target);
  }
  const spelled = ['c/d/Süd.md', 'a/b/Mill.md', 'Hay.md'].map((to) => names.spell(to, 'a/x.md'));
  assert.deepEqual(spelled, ['Süd', 'a/b/Mill', '/Hay']);
  const inVault = ['work/deep/Fence.md', 'work/deep/er/Plan.md', 'home/far/away/Fence.md'];
  assert.deepEqual(
    inVault.map((to) => names.spell(to, 'work/x.md')),
    ['Fence', 'deep/er/Plan', '/home/far/away/Fence'],
  );
  assert.equal(names.fromRoot('Plan.md', 'work/deep/er/x.canvas'), 'work/Plan.md');
  assert.equal(names.fromRoot('b/Mill.md', 'a/b/x.canvas'), 'a/b/Mill.md');
  for (const [target, from, address, exists] of /** @type {const} */ ([
    ['todo', '1.1.1/1.1.1/1.1.1', 'todo', true],
    ['', 'a/x.md', 'a/x.md', true],
    ['1.1.1;1.1.1;1.1.2', 'x.md', '1.1.1/1.1.1/1.1.2', true],
    ['./Mill.md', 'a/x.md', 'a/Mill.md', false],
    ['Barn', 'a/x.md', 'a/Barn.md', false],
    ['e/Barn', 'a/x.md', 'e/Barn.md', false],
    ['e/Barn', 'work/a/x.md', 'work/e/Barn.md', false],
  ])) {
    assert.deepEqual(names.resolve(target, from), { address, exists }, target);
  }
});

test('the pieces of a long note cover it, and keep code blocks apart from prose', () => {
  const code = `\`\`\`\n${'# code\n\n'.repeat(20_000)}\`\`\`\n`;
  for (const text of [`${'prose\n\n'.repeat(9000)}${code}\nend`, `x${'😀'.repeat(70_000)}`]) {
    let done = 0;
    for (const piece of pieces(text)) {
      assert.equal(piece.text.slice(done - piece.start), text.slice(done, piece.end));
      assert.ok(piece.text.isWellFormed() && piece.text.length < 61_000);
      assert.doesNotMatch(piece.text.split('```')[0] ?? '', /# code/);
      done = piece.end;
    }
    assert.equal(done, text.length);
  }
});

test('rates add up the routers behind one address, and keep peaks', () => {
  assert.equal(p99([0.01, 0.02], [0, 100, 0])?.toFixed(1), '19.9');
  assert.equal(p99([0.01], [0, 0]), null);
  const traffic = new Traffic();
  /** @type {(router: number, seconds: number, total: number) => void} */
  const add = (router, seconds, total) => {
    const errors = { client_errors: 0, server_errors: 0 };
    const requests = {
      router,
      uptime_s: seconds,
      total,
      bounds_s: [1],
      counts: [total, 0],
      ...errors,
    };
    traffic.add(/** @type {any} */ ({ requests, resources: {} }), seconds * 1000);
  };
  add(1, 0, 9000);
  add(2, 2, 0);
  add(1, 4, 9400);
  add(2, 6, 40);
  assert.deepEqual(
    traffic.points.map((point) => point.requests),
    [100, 110],
  );
  for (let i = 0; i < 2000; i += 1) add(1, 8 + 2 * i, i < 500 ? 9400 : 19_400);
  assert.deepEqual([traffic.points.length, traffic.points[0]?.time], [600, 4000]);
  assert.equal(Math.max(...traffic.points.map((point) => point.requests)), 5000);
});

test('secrets are recognized as by the commands', async () => {
  /** @type {(url: URL) => Promise<any>} */
  const json = async (url) => JSON.parse(await readFile(url, 'utf8'));
  const secrets = new Secrets(await json(new URL('secrets.json', FILES)), 'horse-battery-staple');
  const examples = await json(new URL('secrets.json', import.meta.url));
  examples.push(['a.md', 'Use\nhorse-battery-staple.', 'a key of Ranch in line 2']);
  for (const [name, short, found] of examples) {
    const text = short.replaceAll('{8}', '0a1b2c3d').replaceAll('{32}', '0a1b2c3d'.repeat(4));
    const windows = `\ufeff${text.replaceAll('\n', '\r\n')}`;
    const utf16 = () => Buffer.from(windows, 'utf16le');
    for (const bytes of [Buffer.from(text), Buffer.from(windows), utf16(), utf16().swap16()]) {
      const reason = secrets.inFile(`folder/${name}`, new Uint8Array(bytes).buffer);
      assert.equal(reason, found ? `contains ${found}` : '', name);
    }
  }
  const shiftJis = Buffer.from('Email,\x83p\x83X\x83\x8f\x81[\x83h\nann,hay', 'latin1');
  assert.match(secrets.inFile('a.csv', new Uint8Array(shiftJis).buffer), /a list of passwords/);
});

test('each kind of credential is found in each context', async () => {
  /** @type {(url: URL) => Promise<any>} */
  const json = async (url) => JSON.parse(await readFile(url, 'utf8'));
  const secrets = new Secrets(await json(new URL('secrets.json', FILES)), '');
  // crates/apps/sync/tests/sync/credentials.rs describes this file.
  const data = await json(new URL('credentials.json', import.meta.url));
  let state = 1;
  /** @type {(all: ArrayLike<any>) => any} */
  const pick = (all) => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return all[(state >>> 8) % all.length];
  };
  /** @type {(pieces: (string | [string, number])[]) => string} */
  const build = (pieces) =>
    pieces
      .flatMap((it) =>
        typeof it === 'string'
          ? it
          : Array.from({ length: it[1] }, () => pick(data.alphabets[it[0]])),
      )
      .join('');
  /** @type {(name: string, text: string) => boolean} */
  const isFound = (name, text) => {
    const windows = `\ufeff${text.replaceAll('\n', '\r\n')}`;
    const bytes = pick([Buffer.from(text), Buffer.from(windows), Buffer.from(windows, 'utf16le')]);
    return secrets.inFile(name, new Uint8Array(bytes).buffer) !== '';
  };
  /** @type {string[]} */
  const wrong = [];
  for (const place of data.places) {
    for (const escapes of data.escapes) {
      for (const kind of [['an ordinary sentence about hay'], ...data.kinds]) {
        const lines = place.replace('@', () => build(kind)).split('\n');
        const margin = pick(data.margins);
        const plain = `Notes\n${margin}${lines.join(`\n${margin}`)}`;
        const text = [...plain].map((it) => escapes[it] ?? it).join('');
        if (isFound(pick(data.names), text) !== kind.length > 1) wrong.push(text);
      }
    }
  }
  for (const [names, pieces] of data.files) {
    for (const name of names) {
      const copies = data.copies.map((/** @type {string} */ it) => it.replace('@', name));
      wrong.push(...copies.filter((/** @type {string} */ it) => !isFound(it, build(pieces))));
    }
  }
  assert.deepEqual(wrong, []);
});

test('files are cut at the golden positions of proto/src/parts.rs', async () => {
  let state = 1;
  const noise = Uint8Array.from({ length: 400_000 }, () => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return state >>> 24;
  });
  const lengths = (await cut(new Blob([noise]))).map(({ start, end }) => end - start);
  assert.deepEqual(lengths, [84_832, 56_512, 47_292, 37_670, 127_552, 46_142]);
});

test('SHA-256 without crypto.subtle equals that of Node.js', () => {
  for (const bytes of [0, 55, 56, 64, 100_000].map((length) => randomBytes(length))) {
    assert.deepEqual(Buffer.from(sha256(bytes)), createHash('sha256').update(bytes).digest());
  }
});

test('XXH3-128 equals that of the reference implementation', async () => {
  const vectors = new URL('../../clients/typescript/tests/hashes.json', import.meta.url);
  for (const [size, expected] of Object.entries(JSON.parse(await readFile(vectors, 'utf8')))) {
    const length = Number(size);
    const bytes = Uint8Array.from({ length }, (_, i) => (i * i + 200) % 251);
    const [first, second] = [bytes.subarray(0, length >> 2), bytes.subarray(length >> 2)];
    assert.equal(new Hasher().update(first).update(second).digest(), expected, size);
  }
});

test('a secret is found across the pieces of a large file', async () => {
  const secrets = new Secrets(
    JSON.parse(await readFile(new URL('secrets.json', FILES), 'utf8')),
    '',
  );
  for (const lines of [(1 << 20) - 2, 1_100_000]) {
    const file = new Blob(['hay\n'.repeat(lines), `pmb-v1-${'5a'.repeat(20)}`]);
    assert.equal(
      await secrets.inBlob('a.md', file),
      `contains a key of Ranch in line ${lines + 1}`,
    );
  }
});

test('a conflict copy names its note', () => {
  assert.equal(originalOf('a/Plan (conflict 2026-01-31 1a2b3c).md'), 'a/Plan.md');
  assert.equal(originalOf('Todo (conflict 2026-01-31 1a2b3c 2)'), 'Todo');
  assert.equal(originalOf('War (conflict of 1812).md'), '');
});

test('a change is not repeated after the machine has slept', async (t) => {
  Object.assign(globalThis, { document: { baseURI: 'http://127.0.0.1/' } });
  t.after(() => Reflect.deleteProperty(globalThis, 'document'));
  const { mock } = t.mock.method(globalThis, 'fetch', () => Promise.reject(new TypeError('lost')));
  const began = Date.now();
  t.mock.method(Date, 'now', () => began + mock.callCount() * 3_600_000);
  await assert.rejects(new Client().act('DELETE', 'delete/a'), /may have been made/);
  assert.equal(mock.callCount(), 1);
});
