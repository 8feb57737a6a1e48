// An HTTP relay between the browser and a router. It records requests, and injects faults.

import { once } from 'node:events';
import { createServer, request as send } from 'node:http';
import { pipeline } from 'node:stream';
import { reservePort } from './ports.mjs';

/** @typedef {import('node:http').IncomingMessage} Request */
/** @typedef {(request: Request) => [number, string, Record<string, string>?] | null} Intercept */

export class Relay {
  #server = createServer((request, response) => this.#forward(request, response));
  #router;
  #port = 0;
  /** Every request as METHOD URL. @type {string[]} */
  requests = [];
  /** Returns a status, body and headers to respond with, or null to forward. @type {Intercept} */
  intercept = () => null;
  /** The key for requests that have none, so that a page need not sign in. */
  key = '';

  /** @param {string} router its URL */
  constructor(router) {
    this.#router = router;
  }

  get url() {
    return `http://127.0.0.1:${this.#port}/`;
  }

  /** After `stop`, it listens on the same port again. */
  async start() {
    this.#port ||= await reservePort();
    await once(this.#server.listen(this.#port, '127.0.0.1'), 'listening');
  }

  async stop() {
    const stopped = new Promise((resolve) => this.#server.close(resolve));
    this.#server.closeAllConnections();
    await stopped;
  }

  /**
   * @param {Request} request
   * @param {import('node:http').ServerResponse} response
   */
  #forward(request, response) {
    const { method, url: path } = request;
    this.requests.push(`${method} ${path}`);
    const canned = this.intercept(request);
    if (canned) {
      response.writeHead(canned[0], { 'content-type': 'text/plain', ...canned[2] }).end(canned[1]);
      return;
    }
    const headers = { ...request.headers };
    if (this.key) headers.authorization ??= `Bearer ${this.key}`;
    const forwarded = send(this.#router, { method, path, headers, agent: false }, (answer) => {
      response.writeHead(answer.statusCode ?? 502, answer.headers).flushHeaders();
      pipeline(answer, response, () => {});
    });
    forwarded.on('error', () => response.destroy());
    response.on('close', () => forwarded.destroy());
    request.pipe(forwarded);
  }
}
