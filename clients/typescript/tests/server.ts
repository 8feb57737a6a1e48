// A scripted server, for responses that a real cluster cannot produce on demand.

import assert from 'node:assert/strict';
import { createServer, type IncomingHttpHeaders, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';

export interface Reply {
  status?: number;
  body?: string | Buffer;
  headers?: Record<string, string>;
  /** Keeps the connection open after the body. */
  stays?: boolean;
}

export interface Received {
  method: string;
  path: string;
  params: Record<string, string>;
  headers: IncomingHttpHeaders;
  body: string;
}

export function json(content: unknown, status = 200): Reply {
  const type = status < 400 ? 'application/json' : 'application/problem+json';
  return { status, body: JSON.stringify(content), headers: { 'Content-Type': type } };
}

/** Server-sent events, after which the connection closes. */
export function events(...items: [string, { revision: number }][]): Reply {
  const texts = items.map(
    ([name, data]) => `event: ${name}\nid: ${data.revision}\ndata: ${JSON.stringify(data)}\n\n`,
  );
  return { body: texts.join(''), headers: { 'Content-Type': 'text/event-stream' } };
}

/** Gives each reply once, in order, and returns the requests. */
export async function serve(
  replies: Reply[],
  test: (url: string, received: Received[]) => Promise<void>,
): Promise<Received[]> {
  const received: Received[] = [];
  const left = [...replies];
  const respond: RequestListener = async (request, response) => {
    const pieces: Buffer[] = [];
    for await (const piece of request) pieces.push(piece);
    const url = new URL(request.url ?? '', 'http://localhost');
    received.push({
      method: request.method ?? '',
      path: url.pathname,
      params: Object.fromEntries(url.searchParams),
      headers: request.headers,
      body: Buffer.concat(pieces).toString(),
    });
    const reply = left.shift() ?? { status: 500, body: 'no reply is left' };
    response.writeHead(reply.status ?? 200, { Connection: 'close', ...reply.headers });
    if (reply.stays) response.write(reply.body ?? '');
    else response.end(reply.body);
  };
  const server = createServer(respond);
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  try {
    const { port } = server.address() as AddressInfo;
    await test(`http://127.0.0.1:${port}`, received);
  } finally {
    server.closeAllConnections();
    server.close();
  }
  assert.equal(left.length, 0, 'all replies were asked for');
  return received;
}
