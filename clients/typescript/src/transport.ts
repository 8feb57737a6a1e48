// Sends requests, and repeats them while the server cannot be reached or asks to come back later.

import { holdConnection } from './browser.js';
import { compressed } from './compression.js';
import type { Connection } from './connection.js';
import { type Answer, isWebPage, RanchError, refusal, UnavailableError } from './errors.js';
import { HASH, hashOf } from './hashes.js';
import { hex } from './parts.js';
import { type Route, Routers } from './routers.js';
import { type Body, type BodyOptions, prepared, upload } from './upload.js';
import { Watchdog } from './watchdog.js';
import { Hasher } from './xxh3.js';

const PAUSE_MS_MIN = 100;
const PAUSE_MS_MAX = 3_000;
/** Limits a requested pause to a day, because a timer of over 24 days fires immediately. */
const RETRY_AFTER_MS_MAX = 86_400_000;
/** The server remembers idempotency keys for at least 10 minutes. */
export const PATIENCE_MS_MAX = 540_000;
// Refusals that may pass: slow body, limits on calls, proxies without a backend, no leader.
const TEMPORARY = new Set([408, 429, 502, 503, 504, 520, 521, 522, 523, 524]);
const DISK_FULL = 507;
const TOO_MANY_REQUESTS = 429;
/** The longest time that a router lets a watch stay silent. */
const HEARTBEAT_MS = 10_000;
// Failures before anything was sent.
const NOT_SENT =
  /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|EHOSTUNREACH|ENETUNREACH|UND_ERR_CONNECT|ERR_PROXY)/;
const BAD_CERTIFICATE = /CERT|SIGNATURE/;
/** The kinds of errors that another router may not have. */
const OF_ONE_ROUTER = new Set(['not-ranch', 'unavailable', 'outcome-unknown']);
/** A shorter key could be a word of a message. */
const HIDDEN_LENGTH_MIN = 8;

export interface Request {
  method: string;
  /** Below `/api/v2`. */
  path: string;
  params?: Record<string, string | number | boolean | undefined>;
  headers?: Record<string, string>;
  body?: Body;
  isWrite?: boolean;
  /** The earliest time at which an earlier request may have carried out this write. */
  appliedSince?: Moment;
  /** Whether a successful answer has `bytes` instead of `text`. */
  binary?: boolean;
}

/** No answer, or not all of it. */
class ConnectionError extends Error {
  readonly code: string;
  /** Whether the end of the body may have left. Until then, the server cannot apply the request. */
  readonly isSent: boolean;

  constructor(cause: unknown, isSent = true) {
    const inner = cause instanceof Error && cause.cause instanceof Error ? cause.cause : cause;
    super(inner instanceof Error ? inner.message || inner.name : String(inner), { cause });
    this.code = String((inner as { code?: unknown } | null)?.code ?? '');
    this.isSent = isSent;
  }
}

export type Failure = Answer | ConnectionError;

/** Decides whether and when to repeat a request. An outage begins with the first failure. */
export class Retry {
  readonly #patience: number;
  readonly #isWrite: boolean;
  #deadline: number | undefined;
  #pause = PAUSE_MS_MIN;
  /** Consecutive failures that would recur at the same router. */
  #lastingFailures = 0;
  #attemptBegan = now();
  /** When the first attempt began that may have been applied. */
  #unknownSince: Moment | undefined;

  constructor(patienceMs: number, request: Pick<Request, 'isWrite' | 'appliedSince'> = {}) {
    this.#patience = patienceMs;
    this.#isWrite = request.isWrite ?? false;
    this.#unknownSince = request.appliedSince;
  }

  /** The earliest time at which the write may have been applied. */
  get appliedSince(): Moment | undefined {
    return this.#isWrite ? this.#unknownSince : undefined;
  }

  /** Returns the milliseconds until the next attempt, or throws the error that ends the request. */
  pause(failure: Failure): number {
    const { monotonic } = now();
    if (isOutcomeUnknown(failure)) this.#unknownSince ??= this.#attemptBegan;
    this.#deadline ??= monotonic + this.#patience;
    const left = this.#deadline - monotonic;
    this.#lastingFailures = isTemporary(failure) ? 0 : this.#lastingFailures + 1;
    // What one router or its proxy says, such as 404 or `Retry-After`, binds no other.
    const moves = left > 0 && this.#mayMoveAfter(failure);
    if (!moves && !isTemporary(failure)) throw this.#error(failure);
    const requested = moves ? 0 : retryAfterMs(failure);
    const waited = this.#patience > 0 ? ` within ${this.#patience / 1000} s` : '';
    if (left <= requested) throw this.#error(failure, waited);
    const ms = requested + this.#pause * (0.5 + Math.random() / 2);
    this.#pause = Math.min(this.#pause * 2, PAUSE_MS_MAX);
    return Math.min(ms, left);
  }

  /**
   * Begins the next attempt, or throws the error of the last if a write could apply twice. After a
   * long upload, or after the machine has slept, the server may have forgotten the idempotency key
   * by the time that the retry has arrived.
   */
  resume(failure: Failure): void {
    this.#attemptBegan = now();
    if (isTooLate(this.appliedSince)) throw this.#error(failure);
  }

  /** Resets the retries, and retries without a limit from now on. */
  succeeded(): void {
    this.#deadline = Number.POSITIVE_INFINITY;
    this.#pause = PAUSE_MS_MIN;
  }

  /** Whether the client has left a router because of a response, and another may serve. */
  #mayMoveAfter(failure: Failure): boolean {
    if (failure instanceof ConnectionError || !failure.routeCount) return false;
    // A running watch's addresses have proved right, so any proxy's page is an outage.
    const isWatch = this.#deadline === Number.POSITIVE_INFINITY;
    if (isWatch && failure.status !== TOO_MANY_REQUESTS) return true;
    return failure.routeCount > Math.max(this.#lastingFailures, 1);
  }

  #error(failure: Failure, waited = ''): RanchError {
    let error: UnavailableError;
    if (failure instanceof ConnectionError) {
      const what = isUnconnected(failure) ? 'cannot connect' : 'the connection failed';
      const message = `no answer${waited}: ${what} (${failure.message})${this.#effect(true)}`;
      error = new UnavailableError(message, 0, {}, { cause: failure.cause });
    } else {
      const cause = refusal(failure);
      const isForeign = cause.kind === 'not-ranch';
      // These refusals come before the server looks for the result of an earlier attempt.
      const isDamaged = ['broken-body', 'gzip'].includes(cause.kind);
      const isEarly = isForeign || isDamaged || [401, 403, DISK_FULL].includes(cause.status);
      const isUnavailable = isTemporary(failure) || cause instanceof UnavailableError;
      if (!isUnavailable && !(this.#isWrite && this.#unknownSince && isEarly)) return cause;
      // Ranch's own message says what it has changed.
      const message = cause.message + this.#effect(isForeign);
      error = new UnavailableError(message, cause.status, { type: cause.kind });
    }
    error.outcomeUnknown = this.#unknownSince !== undefined;
    return error;
  }

  /** The end of a message, which says what has become of a write. */
  #effect(isUnanswered: boolean): string {
    if (!this.#isWrite) return '';
    if (this.#unknownSince) return '; the change may have been made';
    return isUnanswered ? '; nothing was changed' : '';
  }
}

/** A time on two clocks: the monotonic one may stop while the machine sleeps. */
export interface Moment {
  monotonic: number;
  wall: number;
}

export function now(): Moment {
  return { monotonic: performance.now(), wall: Date.now() };
}

/** The elapsed time by the clock that has advanced more. */
export function msSince(then: Moment): number {
  const { monotonic, wall } = now();
  return Math.max(monotonic - then.monotonic, wall - then.wall);
}

/** Whether the server may have forgotten the idempotency key of a write. */
function isTooLate(since: Moment | undefined): boolean {
  return since !== undefined && msSince(since) > PATIENCE_MS_MAX;
}

export function isSuccess(reply: Failure): reply is Answer {
  if (reply instanceof ConnectionError) return false;
  return reply.status >= 200 && reply.status < 300 && !isWebPage(reply.headers);
}

function isTemporary(failure: Failure): boolean {
  // An invalid certificate stays invalid.
  if (failure instanceof ConnectionError) return !BAD_CERTIFICATE.test(failure.code);
  const { status, headers } = failure;
  if (status === 422) return refusal(failure).kind === 'body-hash';
  return TEMPORARY.has(status) || (status === DISK_FULL && headers.has('retry-after'));
}

function isUnconnected({ code }: ConnectionError): boolean {
  return NOT_SENT.test(code) || BAD_CERTIFICATE.test(code);
}

/** Whether a write may have been applied nevertheless. */
function isOutcomeUnknown(failure: Failure): boolean {
  if (failure instanceof ConnectionError) return failure.isSent && !isUnconnected(failure);
  // A proxy may fail after it has forwarded the request.
  return failure.status >= 500 && ['not-ranch', 'outcome-unknown'].includes(refusal(failure).kind);
}

/** Whether another router may do better. A tenant's limits apply at all of them. */
function blamesRouter(reply: Failure): boolean {
  if (reply instanceof ConnectionError) return true;
  if (reply.status >= 200 && reply.status < 300) return isWebPage(reply.headers);
  return OF_ONE_ROUTER.has(refusal(reply).kind);
}

/** The requested pause. A date counts from the sender's clock. */
function retryAfterMs(failure: Failure): number {
  if (failure instanceof ConnectionError) return 0;
  const text = failure.headers.get('retry-after') ?? '0';
  const sent = Date.parse(failure.headers.get('date') ?? '') || Date.now();
  const ms = Number.isNaN(Number(text)) ? Date.parse(text) - sent : Number(text) * 1_000;
  return ms > 0 ? Math.min(ms, RETRY_AFTER_MS_MAX) : 0;
}

/** A new idempotency key. `crypto.randomUUID` only exists on pages from HTTPS and localhost. */
export function randomKey(): string {
  return hex(crypto.getRandomValues(new Uint8Array(16)));
}

export function sleep(ms: number, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const cancel = () => {
      clearTimeout(timer);
      reject(signal?.reason);
    };
    const timer = setTimeout(() => {
      signal?.removeEventListener('abort', cancel);
      resolve();
    }, ms);
    signal?.addEventListener('abort', cancel, { once: true });
  });
}

export class Transport {
  readonly #routers: Routers;
  readonly #answered = new WeakSet<Route>();
  /** The routes whose last response has offered gzip. */
  readonly #offersGzip = new WeakSet<Route>();
  readonly #key: string;
  readonly #headers: Record<string, string>;
  readonly #timeout: number;
  /** The number of the last attempt. */
  #attempt = 0;
  readonly #closing = new AbortController();
  readonly patience: number;

  constructor(connection: Connection, timeoutMs: number, patienceMs: number) {
    const { key } = connection;
    this.#routers = new Routers(connection);
    this.#key = key ?? '';
    this.#headers = { Accept: 'application/json', ...(key && { Authorization: `Bearer ${key}` }) };
    this.#timeout = timeoutMs;
    this.patience = patienceMs;
  }

  /** Is aborted when the client is closed. */
  get closed(): AbortSignal {
    return this.#closing.signal;
  }

  /** Refuses further requests. */
  close(): void {
    this.#closing.abort(new Error('cannot send a request, because the client is closed'));
  }

  /** Reserves a connection for a watch or a long poll. */
  holdConnection(): (() => void) | undefined {
    return holdConnection(this.#routers.routes()[0].base);
  }

  /** Sends a request until it succeeds, or throws the error that ends it. */
  async success(request: Request, signal: AbortSignal | undefined): Promise<Answer> {
    const retry = new Retry(this.patience, request);
    for (;;) {
      const reply = await this.attempt({ ...request, appliedSince: retry.appliedSince }, signal);
      if (isSuccess(reply)) return reply;
      await sleep(retry.pause(reply), signal);
      retry.resume(reply);
    }
  }

  /** As `success`, but returns null if Ranch answers with an error of this kind. */
  async unless(
    kind: string,
    request: Request,
    signal: AbortSignal | undefined,
  ): Promise<Answer | null> {
    try {
      return await this.success(request, signal);
    } catch (error) {
      if (error instanceof RanchError && error.kind === kind) return null;
      throw error;
    }
  }

  /**
   * Opens a stream and yields its pieces. Returns what ended it, if it was not the server's regular
   * end.
   */
  async *stream(
    request: Request,
    silenceMs: number,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<Uint8Array, Failure> {
    const failures = new Map<Route, Failure>();
    for (let [route] = this.#routers.routes(); ;) {
      const next = this.#next(
        route,
        yield* this.#streamOn(route, request, silenceMs, signal),
        failures,
      );
      if (!('base' in next)) return next;
      route = next;
    }
  }

  /** Sends a request once, over the first route that connects. */
  async attempt(request: Request, signal: AbortSignal | undefined): Promise<Failure> {
    this.closed.throwIfAborted();
    const failures = new Map<Route, Failure>();
    for (let [route] = this.#routers.routes(); ;) {
      const next = this.#next(route, await this.#attemptOn(route, request, signal), failures);
      if (!('base' in next)) return next;
      route = next;
    }
  }

  /** Returns an untried route if nothing was sent, or else the outcome of the attempt. */
  #next(route: Route, reply: Failure, failures: Map<Route, Failure>): Route | Failure {
    const isBlamed = blamesRouter(reply);
    if (isBlamed) this.#routers.leave(route);
    if (!(reply instanceof ConnectionError)) {
      return isBlamed ? { ...reply, routeCount: this.#routers.routes().length } : reply;
    }
    if (!isUnconnected(reply)) return reply;
    failures.set(route, reply);
    const untried = this.#routers.untried(failures);
    // One bad certificate must not end the wait for a router that has worked before.
    const known = [...failures].find(([it]) => this.#answered.has(it));
    const untrusted = [...failures.values()].find((it) => !isTemporary(it));
    return untried ?? known?.[1] ?? untrusted ?? reply;
  }

  async *#streamOn(
    route: Route,
    request: Request,
    silenceMs: number,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<Uint8Array, Failure> {
    const watchdog = this.#watchdog(route, silenceMs, HEARTBEAT_MS, signal);
    try {
      const response = await this.#fetch(route, request, watchdog);
      const isStream = response.headers.get('content-type')?.startsWith('text/event-stream');
      if (response.status === 200 && isStream) {
        // An empty piece says that the stream is open.
        yield new Uint8Array();
        yield* pieces(response, watchdog);
        return new ConnectionError(new Error('the stream ended'));
      }
      return this.#withoutKey(await whole(response, pieces(response, watchdog)));
    } catch (error) {
      signal?.throwIfAborted();
      return new ConnectionError(error);
    } finally {
      watchdog.stop();
    }
  }

  async #attemptOn(
    route: Route,
    request: Request,
    signal: AbortSignal | undefined,
  ): Promise<Failure> {
    const body = prepared(request.body);
    // The commit verifies the parts of an upload.
    const hasHash = !request.path.startsWith('uploads/');
    const headers = { ...request.headers, ...(hasHash && { [HASH]: await hashOf(body) }) };
    // Admin requests may contain keys.
    const mayCompress = this.#offersGzip.has(route) && !request.path.startsWith('admin/');
    const gzip = mayCompress && (await compressed(body));
    if (gzip) {
      const packed = { ...request, body: gzip.body, headers: { ...headers, ...gzip.headers } };
      const reply = await this.#exchange(route, packed, signal);
      // A router that refuses damaged or unsupported gzip has changed nothing.
      if (reply instanceof ConnectionError || ![400, 415].includes(reply.status)) return reply;
    }
    return this.#exchange(route, { ...request, headers, body }, signal);
  }

  async #exchange(route: Route, request: Request, signal?: AbortSignal): Promise<Failure> {
    // The process may have been suspended since it decided to retry.
    if (isTooLate(request.appliedSince)) {
      return new ConnectionError(new Error('it is too late to repeat the request'));
    }
    const holdMs = 1_000 * Number(request.params?.wait ?? 0);
    const watchdog = this.#watchdog(route, this.#timeout + holdMs, holdMs, signal);
    const sent = upload(request.body, this.#timeout, (ms) => watchdog.reset(ms));
    try {
      const response = await this.#fetch(route, request, watchdog, sent.options);
      const isWhole = response.status === 200 && request.method !== 'HEAD';
      const expected = isWhole ? response.headers.get(HASH) : null;
      const body = verified(pieces(response, watchdog), expected);
      const read = request.binary && response.ok ? wholeBinary : whole;
      return this.#withoutKey(await read(response, body));
    } catch (error) {
      signal?.throwIfAborted();
      return new ConnectionError(error, sent.isSent());
    } finally {
      watchdog.stop();
    }
  }

  #watchdog(route: Route, ms: number, holdMs: number, signal: AbortSignal | undefined): Watchdog {
    return new Watchdog(ms, signal, holdMs, (isOverdue) => this.#routers.check(route, isOverdue));
  }

  /** Hides the key in a refusal, because a proxy may quote it. */
  #withoutKey(answer: Answer): Answer {
    if (answer.status < 300 || this.#key.length < HIDDEN_LENGTH_MIN) return answer;
    return { ...answer, text: answer.text.replaceAll(this.#key, '***') };
  }

  async #fetch(
    route: Route,
    request: Request,
    watchdog: Watchdog,
    body: BodyOptions = {},
  ): Promise<Response> {
    const url = new URL(request.path, route.base);
    for (const [name, value] of Object.entries(request.params ?? {})) {
      if (value !== undefined) url.searchParams.set(name, String(value));
    }
    // After a refusal, the server stops the attempts with lower numbers. These follow the clock,
    // because another process may repeat the caller's idempotency key.
    this.#attempt = Math.max(this.#attempt + 1, Date.now() * 1_000);
    const attempt = request.isWrite ? { 'X-Ranch-Attempt': String(this.#attempt) } : undefined;
    const response = await route.send(url, {
      ...body,
      method: request.method,
      headers: { ...this.#headers, ...body.headers, ...request.headers, ...attempt },
      // A redirect would turn a POST into a GET.
      redirect: 'manual',
      cache: 'no-store',
      signal: watchdog.signal,
    });
    watchdog.reset();
    this.#answered.add(route);
    if (response.headers.get('accept-encoding') === 'gzip') this.#offersGzip.add(route);
    else this.#offersGzip.delete(route);
    return response;
  }
}

async function whole(response: Response, body: AsyncIterable<Uint8Array>): Promise<Answer> {
  // `Response.text` would drop a byte order mark, which is a part of the scroll.
  const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
  let text = '';
  for await (const piece of body) {
    text += decoder.decode(piece, { stream: true });
  }
  return { status: response.status, headers: response.headers, text: text + decoder.decode() };
}

async function wholeBinary(response: Response, body: AsyncIterable<Uint8Array>): Promise<Answer> {
  const all: Uint8Array[] = [];
  for await (const piece of body) all.push(piece);
  const bytes = new Uint8Array(all.reduce((length, piece) => length + piece.length, 0));
  let offset = 0;
  for (const piece of all) {
    bytes.set(piece, offset);
    offset += piece.length;
  }
  return { status: response.status, headers: response.headers, text: '', bytes };
}

/** Throws at the end if a body differs from its hash. */
async function* verified(
  body: AsyncIterable<Uint8Array>,
  expected: string | null,
): AsyncGenerator<Uint8Array> {
  if (!expected) return yield* body;
  const hasher = new Hasher();
  for await (const piece of body) {
    hasher.update(piece);
    yield piece;
  }
  if (hasher.digest() !== expected) throw new Error('the response was damaged on the way');
}

async function* pieces(response: Response, watchdog: Watchdog): AsyncGenerator<Uint8Array> {
  const reader = response.body?.getReader();
  if (!reader) return;
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      watchdog.reset();
      yield value;
    }
  } finally {
    // Nobody waits for a connection to close.
    reader.cancel().catch(() => {});
  }
}
