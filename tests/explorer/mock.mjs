// A server with the API of a router, for one page and one test at a time. It keeps everything in
// memory, serves the explorer as the router will, and fails when told to.

import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { compare, numbers } from '../../router/explorer/address.js';

export const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; " +
  "media-src blob:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
export const FILES = new URL('../../router/explorer/', import.meta.url);
/** @type {Record<string, string>} */
const TYPES = {
  html: 'text/html; charset=utf-8',
  js: 'text/javascript',
  json: 'application/json',
  css: 'text/css',
  svg: 'image/svg+xml',
};

/** @typedef {import('node:http').IncomingMessage} Request */
/** @typedef {import('node:http').ServerResponse} Response */
/** @typedef {{ revision: number, op: string, text: string, modified: string }} Version */
/** @typedef {{ length: number, address: (index: number) => string, size: (from: number, to: number) => number }} Index */

class Problem extends Error {
  /**
   * @param {number} status
   * @param {string} detail
   * @param {Record<string, any>} [more]
   */
  constructor(status, detail, more = {}) {
    super(detail);
    this.status = status;
    this.more = more;
  }
}

/** The scrolls of one phext, with all their versions, newest last. */
class Phext {
  /** @type {Map<string, Version[]>} */
  versions = new Map();
  /** @type {string[] | null} */
  #order = null;

  get order() {
    const there = [...this.versions].filter(([, all]) => all.at(-1)?.op !== 'delete');
    this.#order ??= there.map(([address]) => address).sort(compare);
    return this.#order;
  }

  /** @param {string} address */
  newest(address) {
    const version = this.versions.get(address)?.at(-1);
    return version?.op === 'delete' ? undefined : version;
  }

  /**
   * @param {string} address
   * @param {Version} version
   */
  add(address, version) {
    this.versions.set(address, [...(this.versions.get(address) ?? []), version]);
    this.#order = null;
  }

  /** @returns {Index} */
  get index() {
    const { order } = this;
    const size = (/** @type {string} */ address) =>
      Buffer.byteLength(this.newest(address)?.text ?? '');
    return {
      length: order.length,
      address: (i) => order[i] ?? '',
      size: (from, to) => order.slice(from, to).reduce((sum, address) => sum + size(address), 0),
    };
  }
}

/**
 * The group of an address below a prefix: so many arms, or the next folder.
 * @param {string} address
 * @param {string} prefix
 * @param {number} components
 */
function groupOf(address, prefix, components) {
  if (numbers(address))
    return address
      .split('/')
      .slice(0, components / 3)
      .join('/');
  const slash = address.indexOf('/', prefix.length);
  return slash < 0 ? address : address.slice(0, slash + 1);
}

/**
 * @param {string} address
 * @param {string} prefix
 */
const isBelow = (address, prefix) =>
  prefix === '' ||
  address === prefix ||
  address.startsWith(prefix.endsWith('/') ? prefix : `${prefix}/`);

/**
 * Counts by seeking from group to group, as the nodes do.
 * @param {Index} index
 * @param {string} prefix
 * @param {number} components
 * @param {string} after the group to continue behind, or ''
 * @param {number} limit
 */
function groups(index, prefix, components, after, limit) {
  const seek = (
    /** @type {number} */ from,
    /** @type {(address: string) => boolean} */ isBehind,
  ) => {
    let [low, high] = [from, index.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (isBehind(index.address(middle))) high = middle;
      else low = middle + 1;
    }
    return low;
  };
  const results = [];
  let i = seek(0, (address) =>
    after
      ? compare(groupOf(address, prefix, components), after) > 0
      : prefix === '' || compare(address, prefix) >= 0,
  );
  while (i < index.length && isBelow(index.address(i), prefix) && results.length < limit) {
    const group = groupOf(index.address(i), prefix, components);
    const end = seek(i, (address) => groupOf(address, prefix, components) !== group);
    const folder = group.endsWith('/') ? { folder: true } : {};
    results.push({ group, ...folder, scrolls: end - i, bytes: index.size(i, end) });
    i = end;
  }
  return results;
}

export class Mock {
  #create = () => createServer((request, response) => this.#answer(request, response));
  #server = this.#create();
  #port = 0;
  #revision = 0;
  /** @type {Map<string, Phext>} */
  phexts = new Map();
  /** @type {Map<string, import('./sample.mjs').Million>} */
  large = new Map();
  /** @type {Set<{ p: string, response: Response }>} */
  #watchers = new Set();
  /** @type {Map<string, [number, string]>} */
  #answered = new Map();
  /** Every request as METHOD URL. @type {string[]} */
  requests = [];
  /** What a request is answered with instead; 'drop' closes the connection. @type {(request: Request) => [number, string, Record<string, string>?] | 'drop' | null} */
  fault = () => null;
  keys = {
    rw: 'pmb-v1-0123456789abcdef0123456789abcdef',
  };
  isOpen = false;

  get url() {
    return `http://127.0.0.1:${this.#port}/`;
  }

  async start() {
    await new Promise((resolve) =>
      this.#server.listen(this.#port, '127.0.0.1', () => resolve(null)),
    );
    const address = this.#server.address();
    if (address && typeof address === 'object') this.#port = address.port;
  }

  /** Listens again at the same address, with the same scrolls. */
  async restart() {
    this.#server = this.#create();
    await this.start();
  }

  async stop() {
    const stopped = new Promise((resolve) => this.#server.close(resolve));
    this.#server.closeAllConnections();
    await stopped;
  }

  /**
   * @param {string} p
   * @param {string} address
   * @param {string} text an empty one deletes
   * @param {{ op?: string, modified?: string }} [more]
   */
  write(p, address, text, { op = 'write', modified = new Date().toISOString() } = {}) {
    this.#revision += 1;
    const revision = this.#revision;
    const phext = this.phexts.get(p) ?? new Phext();
    this.phexts.set(p, phext);
    phext.add(address, { revision, op: text ? op : 'delete', text, modified });
    for (const watcher of this.#watchers) this.#tell(watcher, p, address);
    return revision;
  }

  /**
   * @param {{ p: string, response: Response }} watcher
   * @param {string} p
   * @param {string} address
   */
  #tell(watcher, p, address) {
    const version = this.phexts.get(p)?.versions.get(address)?.at(-1);
    if (!version || (watcher.p && watcher.p !== p)) return;
    const { revision, op, text, modified } = version;
    const size = Buffer.byteLength(text);
    const change = {
      revision,
      op: op === 'delete' ? op : 'write',
      p,
      coordinate: address,
      bytes: size,
      modified,
    };
    watcher.response.write(`event: change\nid: ${revision}\ndata: ${JSON.stringify(change)}\n\n`);
  }

  /**
   * @param {Request} request
   * @param {Response} response
   */
  async #answer(request, response) {
    const url = new URL(request.url ?? '/', this.url);
    this.requests.push(`${request.method} ${request.url}`);
    const fault = this.fault(request);
    if (fault === 'drop') return request.destroy();
    try {
      if (!url.pathname.startsWith('/api/')) return await this.#file(url.pathname, response);
      if (fault) {
        response.writeHead(fault[0], { 'content-type': 'text/plain', ...fault[2] });
        return response.end(fault[1]);
      }
      const chunks = [];
      for await (const chunk of request) chunks.push(chunk);
      const body = Buffer.concat(chunks).toString();
      this.#api(request, url, body, response);
    } catch (error) {
      const { status, message, more } =
        error instanceof Problem ? error : new Problem(500, String(error));
      const isJson = request.headers.accept?.includes('json');
      const type = isJson ? 'application/problem+json' : 'text/plain';
      response.writeHead(status, { 'content-type': type });
      response.end(isJson ? JSON.stringify({ status, detail: message, ...more }) : `${message}\n`);
    }
  }

  /**
   * @param {string} path
   * @param {Response} response
   */
  async #file(path, response) {
    const name = path === '/' ? 'index.html' : path.slice(1);
    const type = TYPES[name.split('.').pop() ?? ''];
    const text =
      /^[\w.]+$/.test(name) && type && (await readFile(new URL(name, FILES)).catch(() => null));
    if (!text) throw new Problem(404, 'Not Found');
    response.writeHead(200, {
      'content-type': type,
      'content-security-policy': POLICY,
      'x-content-type-options': 'nosniff',
      'referrer-policy': 'no-referrer',
      'cache-control': 'no-cache',
    });
    response.end(text);
  }

  /**
   * @param {Request} request
   * @param {URL} url
   * @param {string} body
   * @param {Response} response
   */
  #api(request, url, body, response) {
    const [, word = '', rest = ''] = /^\/api\/v2\/([^/]+)\/?(.*)$/.exec(url.pathname) ?? [];
    const key = request.headers.authorization?.replace(/^Bearer /i, '');
    const query = Object.fromEntries(url.searchParams);
    if (!(key ? Object.values(this.keys).includes(key) : this.isOpen)) {
      response.writeHead(401, { 'content-type': 'text/plain' });
      return response.end('Unauthorized');
    }
    const address = decodeURIComponent(rest);
    const json = (/** @type {unknown} */ value) => {
      response.writeHead(200, { 'content-type': 'application/json' });
      response.end(JSON.stringify(value));
    };
    const text = (/** @type {string} */ words, /** @type {Record<string, any>} */ headers = {}) => {
      response.writeHead(200, { 'content-type': 'text/plain; charset=utf-8', ...headers });
      response.end(words);
    };
    const allowed = /** @type {Record<string, string>} */ ({
      phexts: 'limit after long',
      list: 'p group limit after long',
      search: 'q re case in p limit after order match prefix',
      watch: 'in p from texts every wait',
      history: 'p limit after',
      read: 'p at',
      files: 'p at',
      permissions: 'p c',
      write: 'p',
      restore: 'p at',
      batch: '',
    })[word];
    if (allowed === undefined) throw new Problem(404, 'Not Found');
    const unknown = Object.keys(query).find(
      (name) => name !== 'tenant' && !allowed.split(' ').includes(name),
    );
    if (unknown) throw new Problem(400, `unknown parameter "${unknown}"`, { field: unknown });
    const { p = 'main' } = query;
    if (word === 'phexts') return json({ results: this.#phexts(), next: null });
    if (word === 'list' && !request.headers.accept?.includes('json')) {
      const paths = this.phexts.get(p)?.order.filter((one) => !numbers(one)) ?? [];
      return text(paths.map((one) => `${one}\n`).join(''));
    }
    if (word === 'list') return json(this.#list(p, address, query));
    if (word === 'search') return json(this.#search(query));
    if (word === 'watch') return this.#watch(query, response);
    if (word === 'history') return json(this.#history(p, address));
    if (word === 'permissions') return json({ write: true, scoped: false });
    if (word === 'read' || word === 'files') return this.#read(p, address, query, text);
    if (word === 'write') return this.#write(request, p, address, body, text);
    if (word === 'restore') {
      const old = this.phexts
        .get(p)
        ?.versions.get(address)
        ?.find((v) => v.revision === Number(query.at));
      if (!old) throw new Problem(404, `no scroll at ${address}`);
      const revision = this.write(p, address, old.text);
      return text(`Restored ${Buffer.byteLength(old.text)} bytes\n`, {
        'x-ranch-revision': revision,
      });
    }
    return json(this.#batch(JSON.parse(body)));
  }

  #phexts() {
    const small = [...this.phexts].map(([p, phext]) => {
      const newest = [...phext.versions.values()].flatMap((all) => all.at(-1) ?? []);
      const last = newest.reduce((a, b) => (a.revision > b.revision ? a : b));
      const { length, size } = phext.index;
      return {
        p,
        scrolls: length,
        bytes: size(0, length),
        revision: last.revision,
        modified: last.modified,
      };
    });
    const large = [...this.large].map(([p, { length, bytes }]) => {
      return {
        p,
        scrolls: length,
        bytes: length * bytes,
        revision: 1,
        modified: '2026-01-02T03:04:05Z',
      };
    });
    return [...small, ...large]
      .filter(({ scrolls }) => scrolls)
      .sort((a, b) => (a.p < b.p ? -1 : 1));
  }

  /**
   * @param {string} p
   * @param {string} prefix
   * @param {Record<string, string>} query
   */
  #list(p, prefix, { group = '', limit = '1000', after = '' }) {
    if (!['', '3', '6', '9'].includes(group))
      throw new Problem(400, 'group must be 3, 6 or 9', { field: 'group' });
    const large = this.large.get(p);
    const index = large
      ? {
          length: large.length,
          address: (/** @type {number} */ i) => large.address(i),
          size: (/** @type {number} */ a, /** @type {number} */ b) => (b - a) * large.bytes,
        }
      : (this.phexts.get(p) ?? new Phext()).index;
    if (!group) {
      // Enough for the first scroll, which is all that the explorer asks for.
      let i = 0;
      while (i < index.length && !isBelow(index.address(i), prefix)) i += 1;
      return { results: i < index.length ? [{ coordinate: index.address(i) }] : [], next: null };
    }
    const found = groups(index, prefix, Number(group), after, Number(limit) + 1);
    const results = found.slice(0, Number(limit));
    return { results, next: found.length > results.length ? results.at(-1)?.group : null };
  }

  /**
   * @param {string} p
   * @param {string} address
   * @param {Record<string, string>} query
   * @param {(words: string, headers: Record<string, any>) => void} text
   */
  #read(p, address, { at }, text) {
    const large = this.large.get(p);
    if (large) return text(large.text(address), { etag: '"1"' });
    const phext = this.phexts.get(p);
    const version = at
      ? phext?.versions.get(address)?.findLast((one) => one.revision <= Number(at))
      : phext?.newest(address);
    if (!version || version.op === 'delete') throw new Problem(404, `no scroll at ${address}`);
    text(version.text, {
      etag: `"${version.revision}"`,
      'last-modified': new Date(version.modified).toUTCString(),
      'content-length': Buffer.byteLength(version.text),
    });
  }

  /**
   * @param {Request} request
   * @param {string} p
   * @param {string} address
   * @param {string} body
   * @param {(words: string, headers: Record<string, any>) => void} text
   */
  #write({ method, headers, url }, p, address, body, text) {
    if (method !== 'PUT' && method !== 'POST') throw new Problem(405, 'write takes PUT and POST');
    if (url?.includes('merge_base=')) throw new Problem(412, 'the changes conflict');
    const once = String(headers['idempotency-key'] ?? '');
    const before = this.#answered.get(once);
    if (once && before) return text(before[1], { 'x-ranch-revision': before[0] });
    const present = this.phexts.get(p)?.newest(address)?.revision ?? 0;
    const wanted = headers['if-match'] ? Number(headers['if-match'].replace(/"/g, '')) : undefined;
    if (
      (headers['if-none-match'] === '*' && present) ||
      (wanted !== undefined && wanted !== present)
    ) {
      throw new Problem(412, `the scroll is at revision ${present}, not the one asked for`);
    }
    const revision = this.write(p, address, body);
    const answer = `Updated ${Buffer.byteLength(body)} bytes\n`;
    if (once) this.#answered.set(once, [revision, answer]);
    text(answer, { 'x-ranch-revision': revision });
  }

  /**
   * @param {string} p
   * @param {string} address
   */
  #history(p, address) {
    const all = this.phexts.get(p)?.versions.get(address) ?? [];
    const results = all.map(({ text, ...version }) => ({
      ...version,
      bytes: Buffer.byteLength(text),
    }));
    return { results: results.reverse(), next: null };
  }

  /** @param {{ ops: { op: string, p: string, c: string }[] }} batch */
  #batch({ ops }) {
    const results = ops.map(({ op, p, c }) => {
      if (op !== 'read') throw new Problem(400, `the mock does not ${op} in a batch`);
      const large = this.large.get(p);
      const version = this.phexts.get(p)?.newest(c);
      const text = large ? large.text(c) : version?.text;
      if (text === undefined) return { status: 404, revision: 0, error: `no scroll at ${c}` };
      return { status: 200, revision: version?.revision ?? 1, text };
    });
    return { results };
  }

  /** @param {Record<string, string>} query */
  #search({ q = '', re = '', p = '', limit = '20', after = '', order = 'rank', ...rest }) {
    const flags = rest.case === 'true' ? 'gu' : 'giu';
    const quote = (/** @type {string} */ word) => word.replace(/[\\^$.*+?()[\]{}|/-]/g, '\\$&');
    /** @type {RegExp[]} */
    let wanted;
    try {
      const words = [...q.matchAll(/"([^"]+)"|(\S+)/g)].map(([, phrase, word = '']) =>
        phrase
          ? quote(phrase)
          : `(?<!\\p{L})${quote(word.replace(/\*$/, ''))}${word.endsWith('*') ? '\\p{L}*' : '(?!\\p{L})'}`,
      );
      wanted = (re ? [re] : words).map((source) => new RegExp(source, flags));
    } catch {
      throw new Problem(400, `malformed regular expression "${re}"`, { field: 're' });
    }
    const found = [...this.phexts].flatMap(([name, phext]) => {
      if (p && p !== name) return [];
      return phext.order.flatMap((address) => {
        const version = phext.newest(address);
        const matches = wanted.map((one) => [...(version?.text ?? '').matchAll(one)]);
        const [first] = matches[0] ?? [];
        if (!version || !first || matches.some((all) => !all.length)) return [];
        const { text, revision } = version;
        const end = first.index + first[0].length;
        const parts = [
          text.slice(Math.max(0, first.index - 60), first.index),
          first[0],
          text.slice(end, end + 90),
        ];
        return {
          p: name,
          coordinate: address,
          score: matches.flat().length,
          revision,
          offset: first.index,
          parts,
        };
      });
    });
    if (order === 'rank') found.sort((a, b) => b.score - a.score);
    if (order === 'newest') found.sort((a, b) => b.revision - a.revision);
    const start = Number(after);
    const end = start + Number(limit);
    const next = end < found.length ? String(end) : null;
    return { results: found.slice(start, end), next, revision: this.#revision, complete: true };
  }

  /**
   * @param {Record<string, string>} query
   * @param {Response} response
   */
  #watch({ p = '', from }, response) {
    response.writeHead(200, { 'content-type': 'text/event-stream' });
    const watcher = { p, response };
    const since = from === undefined ? this.#revision : Number(from);
    const changed = [...this.phexts].flatMap(([name, phext]) =>
      [...phext.versions].map(([address, all]) => ({
        name,
        address,
        revision: all.at(-1)?.revision ?? 0,
      })),
    );
    const late = changed
      .filter(({ revision }) => revision > since)
      .sort((a, b) => a.revision - b.revision);
    for (const { name, address } of late) this.#tell(watcher, name, address);
    response.write(`event: ready\ndata: {"revision":${this.#revision}}\n\n`);
    this.#watchers.add(watcher);
    response.on('close', () => this.#watchers.delete(watcher));
  }
}
