// Errors and warnings name a dead or invalid proxy, and never show its credentials.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { Ranch } from 'ranch-client';
import { serve } from './server.js';

// Only a proxy would look this name up.
const SETTINGS = { url: 'https://ranch.invalid', key: 'key', patience: 0 };
const LOGIN = 'wrangler:oatmeal';
const CREDENTIALS = /wrangler|oatmeal/;

// Each test file has its own process.
for (const name of ['https_proxy', 'no_proxy', 'NO_PROXY']) delete process.env[name];

test('a dead proxy is named', async () => {
  let closed = '';
  await serve([], async (url) => {
    closed = new URL(url).host;
  });
  process.env.HTTPS_PROXY = `http://${LOGIN}@${closed}`;
  await assert.rejects(new Ranch(SETTINGS).read('a'), (error: Error) => {
    assert.doesNotMatch(inspect(error, { depth: 9 }), CREDENTIALS);
    return error.message.includes(`through the proxy ${closed}; see HTTPS_PROXY`);
  });
});

test('an invalid proxy causes one warning that names its variable', (t) => {
  const { mock } = t.mock.method(process, 'emitWarning', () => {});
  for (const [name, server] of [
    ['HTTPS_PROXY', '@127.0.0.1:port'],
    ['HTTPS_PROXY', '@127.0.0.1:65536'],
    ['https_proxy', ''],
  ] as const) {
    mock.resetCalls();
    process.env[name] = `http://${LOGIN}${server}`;
    new Ranch(SETTINGS);
    new Ranch(SETTINGS);
    delete process.env[name];
    assert.equal(mock.callCount(), 1);
    const warning = String(mock.calls[0]?.arguments[0]);
    assert.ok(warning.includes(`invalid proxy in ${name}`));
    assert.doesNotMatch(warning, CREDENTIALS);
  }
});
