// Every method under every condition of a bad network, through the relay of `ranch-chaos`.
//
// A method must return and change what it does without a fault. Or it must fail, name the cause,
// change nothing, and succeed when it is repeated.

import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Ranch, type Settings } from 'ranch-client';
import { type Relay, withRelay } from './relay.js';

/** Rules under which each method must succeed. The relay ends an outage after a moment. */
const PASSING = [
  'latency=20',
  'cut-request=2 first-attempts',
  'cut-response=2 first-attempts',
  'drop-response first-attempts',
  'stall once',
  'bad-gateway first-attempts',
  'too-many-requests once',
  'unreachable',
  'crash first-change',
];
/** Rules under which a method fails, with the cause in its error. */
const FAILING = {
  unreachable: /cannot connect/,
  'bad-gateway': /HTTP 502/,
  'too-many-requests': /HTTP 429/,
  redirect: /redirects to "https:/,
  'login-page': /login page/,
  'not-found': /not from Ranch/,
  'body-limit=2': /accept larger bodies/,
};
const OUTAGE_MS = 500;

/** What a row needs: clients behind the relay, and things that exist. */
interface Case {
  ranch: Ranch;
  admin: Ranch;
  name: string;
  first: number;
  keyId: string;
  /** The key of `ranch`, unless it is the default one. */
  ownKey?: string;
  /** Reads all that the row may change. */
  state(): Promise<unknown>;
}

async function all<T, U>(items: AsyncIterable<T>, map: (item: T) => U, max = 10_000): Promise<U[]> {
  const found: U[] = [];
  for await (const item of items) if (found.push(map(item)) === max) break;
  return found;
}

const pathOf = (item: { path: string }) => item.path;

const ROWS: Record<string, (it: Case) => Promise<unknown>> = {
  read: async ({ ranch }) => [(await ranch.read('a'))?.text, await ranch.read('none')],
  readFile: async ({ ranch }) => (await ranch.readFile('a'))?.data,
  write: async (it) => (await it.ranch.write('new', 'hay', { ifRevision: 0 })) > it.first,
  writeFile: async (it) => (await it.ranch.writeFile('new', Uint8Array.of(255, 0, 1))) > it.first,
  upload: async (it) =>
    (await it.ranch.upload('new', new Uint8Array(500_000).fill(255))) > it.first,
  download: async ({ ranch }) => new Response((await ranch.download('a'))?.body).text(),
  append: async (it) => (await it.ranch.append('a', 'hay')) > it.first,
  touch: async ({ ranch }) => [await ranch.touch('a', 600), await ranch.touch('none', 600)],
  lock: ({ ranch }) => ranch.lock('lock', (lock) => lock.signal.aborted, { ttlS: 60, waitS: 0 }),
  edit: async (it) => (await it.ranch.edit('a', (text) => `${text}!`)) > it.first,
  merge: async (it) => (await it.ranch.merge('a', 'one', it.first)).text,
  delete: async ({ ranch }) => [await ranch.delete('a'), await ranch.delete('none')],
  list: ({ ranch }) => all(ranch.list(), pathOf),
  listFolder: ({ ranch }) => ranch.listFolder(),
  snapshot: async ({ ranch }) =>
    (await ranch.snapshot('', { texts: true })).entries.map((it) => it.text),
  batch: async ({ ranch }) => (await ranch.batch([{ op: 'append', path: 'a', text: '!' }])).length,
  search: ({ ranch }) => all(ranch.search('two'), pathOf),
  watch: ({ ranch }) => all(ranch.watch('', { since: 0 }), pathOf, 2),
  history: ({ ranch }) => all(ranch.history('a'), (version) => version.size),
  restore: async (it) => (await it.ranch.restore('a', it.first)) > it.first,
  move: async ({ ranch }) => (await ranch.move('dir/', 'new/')).scrolls,
  copy: async ({ ranch }) => (await ranch.copy('dir/', 'new/')).created,
  deleteAll: async ({ ranch }) => (await ranch.deleteAll('dir/')).deleted,
  restoreAll: async (it) => (await it.ranch.restoreAll('*', it.first)).scrolls,
  operations: async (it) => (await it.ranch.operations()).filter((one) => one.phext === it.name),
  wait: ({ ranch }) => ranch.wait('0'.repeat(32)),
  cancel: ({ ranch }) => ranch.cancel('0'.repeat(32)),
  usage: async ({ ranch }) => Boolean((await ranch.usage()).used),
  eraseHistory: ({ ranch }) => ranch.eraseHistory('a'),
  eraseVersions: async ({ ranch }) => (await ranch.eraseVersions('a')).scrolls,
  diff: (it) => all(it.ranch.diff('', it.first), pathOf),
  phexts: async (it) => (await all(it.ranch.phexts(), (phext) => phext.name)).includes(it.name),
  addKey: async ({ admin, name }) => {
    const key = await admin.addKey('demo', { label: name });
    return [
      key.label === name,
      (await new Ranch({ key: key.secret, phext: name }).read('a'))?.text,
    ];
  },
  keys: async (it) => (await it.admin.keys('demo')).some((key) => key.id === it.keyId),
  revokeKey: async ({ admin, keyId }) => [
    await admin.revokeKey('demo', keyId),
    await admin.revokeKey('demo', 'k-0'),
  ],
  addChildKey: async ({ ranch, name }) => (await ranch.addChildKey(name)).label === name,
  childKeys: async ({ ranch, keyId }) => (await ranch.childKeys()).map((key) => key.id === keyId),
  revokeChildKey: async ({ ranch, keyId }) => [
    await ranch.revokeChildKey(keyId),
    await ranch.revokeChildKey('k-0'),
  ],
};

/** Returns the key of a new tenant. */
async function addTenant(name: string): Promise<string> {
  const response = await fetch(`${process.env.RANCH_URL}/api/v2/admin/tenants/add`, {
    method: 'POST',
    headers: { Authorization: `Bearer ${process.env.RANCH_ADMIN_KEY}` },
    body: JSON.stringify({ tenant_id: name }),
  });
  return (await response.json()).api_key;
}

async function prepare(row: string, settings: Settings): Promise<Case> {
  const [name, key] = [`network-${randomUUID()}`, process.env.RANCH_ADMIN_KEY];
  // A tenant may create only 100 child keys an hour.
  const [tenant, ownKey] = /child/i.test(row) ? [name, await addTenant(name)] : ['demo'];
  const own = { key: ownKey, phext: name };
  const [direct, directAdmin] = [new Ranch(own), new Ranch({ key })];
  const first = await direct.write('a', 'one');
  await direct.batch([
    { op: 'append', path: 'a', text: ' two' },
    { op: 'append', path: 'dir/b', text: 'three' },
  ]);
  const hasKeys = /key/i.test(row);
  const add = () =>
    ownKey ? direct.addChildKey(name) : directAdmin.addKey(tenant, { label: name });
  const keyId = hasKeys ? (await add()).id : '';
  const state = async () => {
    const scrolls = await all(direct.list(), async ({ path, size, ttlS }) => {
      return [path, size, Boolean(ttlS), await all(direct.history(path), (it) => it.op)];
    });
    const keys = hasKeys ? await directAdmin.keys(tenant) : [];
    return [await Promise.all(scrolls), keys.filter((it) => it.label === name).length];
  };
  const [ranch, admin] = [new Ranch({ ...settings, ...own }), new Ranch({ ...settings, key })];
  return { ranch, admin, name, first, keyId, ownKey, state };
}

/** The result and the state of each row without a fault. */
const expected: Record<string, unknown> = {};
for (const [row, call] of Object.entries(ROWS)) {
  const it = await prepare(row, {});
  expected[row] = [await call(it), await it.state()];
}

type Call = (it: Case) => Promise<unknown>;

async function checkRows(check: (row: string, call: Call, relay: Relay) => Promise<void>) {
  const runs = Object.entries(ROWS).map(([row, call]) =>
    withRelay((relay) => check(row, call, relay)).catch((error) => `${row}: ${error}`),
  );
  assert.deepEqual((await Promise.all(runs)).filter(Boolean), []);
}

test('every method is in the table', () => {
  const methods = Object.getOwnPropertyNames(Ranch.prototype);
  // `close` sends no request.
  assert.deepEqual(new Set(methods), new Set(['constructor', 'close', ...Object.keys(ROWS)]));
});

for (const rule of PASSING) {
  test(`the job is done once: ${rule}`, () =>
    checkRows(async (row, call, relay) => {
      const isStalled = rule.startsWith('stall');
      // A watch always allows 35 s of silence.
      if (isStalled && row === 'watch') return;
      const it = await prepare(row, { url: relay.url, timeout: isStalled ? 1_000 : 60_000 });
      await relay.set(rule);
      const isOutage = /^(unreachable|crash)/.test(rule);
      const healing = isOutage && sleep(OUTAGE_MS).then(() => relay.set('none'));
      const [result] = await Promise.all([call(it), healing]);
      assert.deepEqual([result, await it.state()], expected[row]);
    }));
}

for (const [rule, cause] of Object.entries(FAILING)) {
  test(`the error names the cause: ${rule}`, () =>
    checkRows(async (row, call, relay) => {
      const it = await prepare(row, { url: relay.url, patience: 0 });
      const before = await it.state();
      await relay.set(rule);
      let result = await call(it).catch((error: unknown) => error);
      const hits = await relay.set('none');
      if (result instanceof Error) {
        assert.match(result.message, cause);
        assert.deepEqual(await it.state(), before);
        const [ranch, admin] = [
          { key: it.ownKey, phext: it.name },
          { key: process.env.RANCH_ADMIN_KEY },
        ];
        const url = relay.url;
        result = await call({
          ...it,
          ranch: new Ranch({ ...ranch, url }),
          admin: new Ranch({ ...admin, url }),
        });
      } else assert.deepEqual([rule, hits], ['body-limit=2', 0]);
      assert.deepEqual([result, await it.state()], expected[row]);
    }));
}

test('a failed write says what was changed', () =>
  withRelay(async (relay) => {
    const ranch = new Ranch({ url: relay.url, phext: randomUUID(), patience: 0 });
    for (const [rule, effect] of [
      ['unreachable', /nothing was changed/],
      ['login-page', /nothing was changed/],
      ['drop-response', /the change may have been made/],
    ] as const) {
      await relay.set(rule);
      await assert.rejects(ranch.write('a', 'hay'), effect);
    }
  }));

test('a wrong URL is no missing scroll', async () => {
  for (const suffix of ['/api/v2', '/mcp']) {
    const ranch = new Ranch({ url: process.env.RANCH_URL + suffix });
    await assert.rejects(ranch.read('a'), /without \/api\/v2 or \/mcp/);
    await assert.rejects(ranch.watch().next(), /without \/api\/v2 or \/mcp/);
  }
});

test('a large Blob keeps its type, and a stored web page is a result', async () => {
  const [ranch, page] = [
    new Ranch({ phext: randomUUID() }),
    Buffer.alloc(100_000, '<\xff', 'latin1'),
  ];
  await ranch.writeFile('a', new Blob([page], { type: 'text/html' }));
  const file = await ranch.readFile('a');
  assert.deepEqual([file?.mediaType, file?.data.length], ['text/html', page.length]);
  await assert.rejects(new Ranch({ key: 'wrong' }).writeFile('a', page), /HTTP 401/);
});

// Each transfer takes 7 s. The buffers extend the silence that an upload may have to 5 s.
test('slow transfers outlast the timeout', async () => {
  const [data, phext] = [randomBytes(21 << 20), randomUUID()];
  const direct = new Ranch({ phext });
  await direct.writeFile('stored', data);
  const slowly = <T>(call: (ranch: Ranch) => Promise<T>) =>
    withRelay(async (relay) => {
      await relay.set(`rate=${3 << 20}`);
      return call(new Ranch({ url: relay.url, phext, timeout: 1_000, patience: 10_000 }));
    });
  const [, file] = await Promise.all([
    slowly((ranch) => ranch.writeFile('a', data)),
    slowly((ranch) => ranch.readFile('stored')),
  ]);
  assert.ok(file && data.equals(file.data));
  assert.equal((await direct.deleteAll('*')).size, 2 * data.length);
});
