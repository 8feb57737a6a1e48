// Keys with a scope, in a real ranch.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { OutOfScopeError, Ranch, type Rule } from 'ranch-client';

const admin = new Ranch({ key: process.env.RANCH_ADMIN_KEY });

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = [];
  for await (const item of items) found.push(item);
  return found;
}

test('a key is limited to its scope', async () => {
  const phext = `typescript-${crypto.randomUUID()}`;
  const ranch = new Ranch({ phext });
  for (const path of ['agents/bob/plan', 'shared/rules']) await ranch.write(path, 'hay');
  const scope: Rule[] = [
    { pattern: 'agents/anna/', phext },
    { pattern: 'shared/', phext, role: 'ro' },
  ];
  const key = await admin.addKey('demo', { scope, label: 'anna' });
  assert.deepEqual([key.erasesHistory, key.managesKeys], [false, false]);
  const anna = new Ranch({ key: key.secret, phext });
  await anna.write('agents/anna/plan', 'oats');
  const paths = (await all(anna.list())).map((entry) => entry.path);
  assert.deepEqual(paths, ['agents/anna/plan', 'shared/rules']);
  await assert.rejects(anna.read('agents/bob/plan'), OutOfScopeError);
  await assert.rejects(anna.write('shared/rules', 'x'), OutOfScopeError);
  await assert.rejects(anna.eraseHistory('agents/anna/plan'), /may not erase/);
  const [version] = await all(ranch.history('agents/anna/plan'));
  assert.deepEqual([version?.keyId, version?.keyLabel], [key.id, 'anna']);
  assert.deepEqual((await admin.keys('demo')).find((one) => one.id === key.id)?.scope, scope);
  assert.equal(await admin.revokeKey('demo', key.id), true);
  assert.equal(await admin.revokeKey('demo', key.id), false);
});

test('an empty scope is not the whole tenant', async () => {
  for (const scope of [[], [{}], [{ pattern: '' }]]) {
    await assert.rejects(admin.addKey('demo', { scope }), /is empty/);
  }
});

test('child keys need no admin key', async () => {
  const phext = `typescript-${crypto.randomUUID()}`;
  const owner = new Ranch({ phext });
  const shared = { pattern: 'shared/' };
  const scope = [{ pattern: 'a/' }, { ...shared, phext: '*' }];
  const options = { scope, managesKeys: true, idempotencyKey: phext };
  const child = await owner.addChildKey(phext, options);
  assert.deepEqual(await owner.addChildKey(phext, options), child);
  assert.deepEqual(child.scope, [{ pattern: 'a/', phext }, shared]);
  await assert.rejects(owner.addChildKey('empty', { scope: [{}] }), /is empty/);
  const agent = new Ranch({ key: child.secret, phext });
  await agent.write('a/b', 'hay');
  await assert.rejects(agent.write('b', 'hay'), OutOfScopeError);
  const { secret, ...reader } = await agent.addChildKey(`${phext}-reader`, { role: 'ro' });
  assert.deepEqual([reader.parent, reader.managesKeys, child.managesKeys], [child.id, false, true]);
  assert.deepEqual(await agent.childKeys(), [reader]);
  assert.equal((await new Ranch({ key: secret, phext }).snapshot()).entries.length, 1);
  for (const mistake of [phext, child.secret]) {
    await assert.rejects(owner.revokeChildKey(mistake), /nothing was revoked/);
  }
  assert.equal(await owner.revokeChildKey('none'), false);
  assert.equal(await owner.revokeChildKey(child.id), true);
  assert.equal(await owner.revokeChildKey(reader.id), false);
});
