// Signs in to the ranch at $RANCH_URL with OAuth: with both versions of the official SDK for
// TypeScript, and in the `authorization` scenarios of the conformance tests. The key in $RANCH_KEY
// gives the consent.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { reservePort } from '../explorer/ports.mjs';
import { command } from './program.mjs';

const require = createRequire(join(process.cwd(), 'package.json'));
const SDKS = {
  1: {
    ...require('@modelcontextprotocol/sdk/client/index.js'),
    ...require('@modelcontextprotocol/sdk/client/auth.js'),
    ...require('@modelcontextprotocol/sdk/client/streamableHttp.js'),
  },
  2: require('@modelcontextprotocol/client'),
};
const url = process.env.RANCH_URL;
const CALLBACK = 'http://127.0.0.1/callback';

/** Fills in the consent page, and returns the URL to which it redirects. */
async function consent(page, answers = {}) {
  const body = new URLSearchParams({ key: process.env.RANCH_KEY, ...answers });
  const response = await fetch(page, { method: 'POST', body, redirect: 'manual' });
  assert.equal(response.status, 303, await response.text());
  return new URL(response.headers.get('location'));
}

/** Signs in with an SDK. Returns the connected client, and what it has stored. */
async function signIn(sdk, fetch) {
  const stored = {};
  const authProvider = {
    redirectUrl: CALLBACK,
    clientMetadata: { client_name: 'TypeScript', redirect_uris: [CALLBACK] },
    redirectToAuthorization: (page) => Object.assign(stored, { page }),
    clientInformation: () => stored.client,
    saveClientInformation: (client) => Object.assign(stored, { client }),
    codeVerifier: () => stored.verifier,
    saveCodeVerifier: (verifier) => Object.assign(stored, { verifier }),
    discoveryState: () => stored.discovery,
    saveDiscoveryState: (discovery) => Object.assign(stored, { discovery }),
    tokens: () => stored.tokens,
    saveTokens: (tokens) => Object.assign(stored, { tokens }),
  };
  // With this header of proxies, a request without a key does not reach the open tenant.
  const options = { authProvider, fetch, requestInit: { headers: { via: '1.1 proxy' } } };
  const transport = () => new sdk.StreamableHTTPClientTransport(new URL(`${url}/mcp`), options);
  const newClient = () => new sdk.Client({ name: 'test', version: '1' });

  const first = transport();
  await assert.rejects(newClient().connect(first), sdk.UnauthorizedError);
  const back = await consent(stored.page, { phext: 'oauth', folder: 'ts', access: 'write' });
  await first.finishAuth(sdk === SDKS[1] ? back.searchParams.get('code') : back.searchParams);
  const client = newClient();
  await client.connect(transport());
  return { stored, client };
}

async function mayWrite(client, coordinate) {
  const values = { phext: 'oauth', coordinate, text: 'hay' };
  return !(await client.callTool({ name: 'write_scroll', arguments: values })).isError;
}

for (const [version, sdk] of Object.entries(SDKS)) {
  test(`SDK ${version} signs in, and makes parallel calls after its token has expired`, async (t) => {
    const presented = [];
    const refusals = [];
    const { stored, client } = await signIn(sdk, async (to, request) => {
      if (`${to}`.endsWith('/token')) presented.push(request.body.get('refresh_token'));
      const response = fetch(to, request);
      // With any server, SDK 1 fails a call whose 401 arrives after the refresh of another call.
      if (new Headers(request?.headers).get('authorization') === 'Bearer expired') {
        refusals.push(response);
        await response;
        await Promise.all(refusals);
      }
      return response;
    });
    t.after(() => client.close());
    assert.equal(await mayWrite(client, 'todo'), false);

    const old = stored.tokens;
    // The server answers this token as it answers an expired one.
    stored.tokens = { ...old, access_token: 'expired' };
    const calls = Array.from({ length: 20 }, (_, number) => mayWrite(client, `ts/${number}`));
    assert.deepEqual(await Promise.all(calls), Array(20).fill(true));
    assert.ok(presented.filter((token) => token === old.refresh_token).length > 1);
    assert.notEqual(stored.tokens.refresh_token, old.refresh_token);

    // As if the response to the refresh had been lost.
    stored.tokens = { ...old, access_token: 'expired' };
    assert.equal(await mayWrite(client, 'ts/todo'), true);
  });
}

test('the conformance scenarios pass', async () => {
  const port = await reservePort();
  const options = ['--url', url, '--client-id', 'conformance', '--resource', `${url}/mcp`];
  const run = spawn(process.execPath, [...command, 'authorization', ...options, '--port', port], {
    stdio: ['ignore', 'pipe', 'inherit'],
    timeout: 60_000,
  });
  const closed = once(run, 'close');
  const lines = [];
  let page;
  for await (const line of createInterface({ input: run.stdout })) {
    lines.push(line);
    if (line.startsWith(`${url}/oauth/authorize?`)) page = line;
    // The program prints the page before it listens for the redirect.
    if (page && lines.some((it) => it.startsWith('Callback server started'))) {
      await (await fetch(await consent(page))).text();
      page = undefined;
    }
  }
  const output = lines.join('\n');
  assert.deepEqual(await closed, [0, null], output);
  assert.match(output, /Total: 3 passed, 0 failed/);
});
