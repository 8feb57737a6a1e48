// Lets the shared tests call the TypeScript library. libraries.py has the other end.
//
// Arguments: the library, and the descriptor of a pipe with the results of callbacks. Each line of
// input is a request, and each line of output a response or a callback. `$` tags what JSON lacks.

import { readSync, writeSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { inspect } from 'node:util';

const library = await import(process.argv[2]);
const RESULTS = Number(process.argv[3]);
const [realNow, realSetTimeout] = [Date.now, setTimeout];
/** @type {Map<number, any>} The clients, iterators and locks that the test holds. */
const objects = new Map();
let lastId = 0;

/** @param {object} object */
function keep(object) {
  objects.set(++lastId, object);
  return lastId;
}

/** @param {object} message */
function send(message) {
  const line = Buffer.from(`${JSON.stringify(message)}\n`);
  for (let sent = 0; sent < line.length;) sent += writeSync(1, line, sent);
}

/** @type {(value: any) => unknown} */
function encode(value) {
  if (value === undefined) return { $: 'undefined' };
  if (value instanceof Date) return { $: 'date', ms: value.getTime() };
  if (value instanceof Uint8Array) return { $: 'bytes', base64: value.toBase64() };
  if (Array.isArray(value)) return value.map(encode);
  if (value === null || typeof value !== 'object') return value;
  if (Symbol.asyncIterator in value) return { $: 'iterator', id: keep(value) };
  return Object.fromEntries(Object.entries(value).map(([name, it]) => [name, encode(it)]));
}

/** @type {(name: string, value: any) => unknown} */
function decode(_, value) {
  if (value?.$ === 'undefined') return undefined;
  if (value?.$ === 'date') return new Date(value.ms);
  if (value?.$ === 'bytes') return Uint8Array.fromBase64(value.base64);
  if (value?.$ !== 'callback') return value;
  const call = (/** @type {unknown[]} */ ...values) => callBack(value.id, values);
  return value.is_async ? async (/** @type {string} */ text) => call(text) : call;
}

/**
 * Blocks until the test's function has returned, because the library awaits few callbacks.
 * @type {(id: number, values: unknown[]) => unknown}
 */
function callBack(id, values) {
  send({ callback: id, values: encode(values) });
  let line = '';
  for (const piece = Buffer.alloc(1 << 16); !line.endsWith('\n');) {
    const length = readSync(RESULTS, piece);
    if (!length) process.exit(1);
    line += piece.toString('ascii', 0, length);
  }
  const { result, raised } = JSON.parse(line);
  if (raised) throw Object.assign(new Error('the test has raised an error'), { raised });
  return result ?? undefined;
}

/** @type {Record<string, (...given: any[]) => unknown>} */
const operations = {
  connect(settings, variables) {
    for (const name of Object.keys(process.env)) delete process.env[name];
    Object.assign(process.env, variables);
    return keep(new library.Ranch(settings));
  },
  methods: () => Object.getOwnPropertyNames(library.Ranch.prototype),
  function: (name, ...given) => library[name](...given),
  call: (id, name, ...given) => objects.get(id)[name](...given),
  dispose: (id) => objects.get(id)[Symbol.dispose](),
  inspect: (id) => inspect(objects.get(id), { depth: 9 }),
  async download(id, ...given) {
    const download = await objects.get(id).download(...given);
    return download && { ...download, body: await new Response(download.body).bytes() };
  },
  /** Responds when the work begins. The work lasts until `unlock`. */
  async lock(id, path, options) {
    const [begun, work] = [Promise.withResolvers(), Promise.withResolvers()];
    const start = (/** @type {object} */ lock) => {
      begun.resolve(lock);
      return work.promise;
    };
    const ended = objects.get(id).lock(path, start, options);
    const lock = await Promise.race([begun.promise, ended]);
    return [keep({ lock, work, ended }), lock.token];
  },
  held: (id) => !objects.get(id).lock.signal.aborted,
  unlock(id, result, raised) {
    const { work, ended } = objects.get(id);
    if (raised) work.reject({ raised });
    else work.resolve(result);
    return ended;
  },
  advanceClock(seconds) {
    Date.now = () => realNow() + seconds * 1_000;
  },
  shortenTimers(fromMs, toMs) {
    globalThis.setTimeout = (run, ms, ...values) =>
      realSetTimeout(run, ms > fromMs && ms < toMs ? 50 : ms, ...values);
  },
  /** Ends what the last test has left. */
  reset() {
    [Date.now, globalThis.setTimeout] = [realNow, realSetTimeout];
    for (const object of objects.values()) object.close?.() ?? object.return?.();
    objects.clear();
  },
};

/** @param {any} error */
function describe(error) {
  const { name, message, raised, status, kind, field, failed, revision, outcomeUnknown } = error;
  const isOwn = error instanceof library.RanchError && error instanceof library[name];
  const problem = isOwn ? { status, type: kind, field, failed, revision, outcomeUnknown } : null;
  return { name, message, raised, problem, shown: inspect(error, { depth: 9 }) };
}

for await (const line of createInterface({ input: process.stdin })) {
  const { id, operation, given } = JSON.parse(line, decode);
  Promise.try(operations[operation], ...given).then(
    (result) => send({ id, result: encode(result ?? null) }),
    (error) => send({ id, error: describe(error) }),
  );
}
process.exit();
