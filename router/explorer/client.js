// Requests to the router. The key is private and is sent only in a header. After a 401, a request
// waits for a new key and is sent again, so an expired key loses no text.

/** Maximum wait for the head of an answer, in milliseconds. */
const HEAD_MS_MAX = 30_000;

/** An answer that is not a success; status 0 when there was no answer. */
export class Refusal extends Error {
  /**
   * @param {number} status
   * @param {string} message
   * @param {{ retryAfter?: number, revision?: number }} [more]
   */
  constructor(status, message, { retryAfter = 0, revision } = {}) {
    super(message);
    this.status = status;
    this.retryAfter = retryAfter;
    this.revision = revision;
  }

  /** Whether the same request may succeed later. */
  get isTemporary() {
    const { status } = this;
    return (
      status === 0 ||
      status === 408 ||
      status === 429 ||
      (status >= 500 && status !== 501 && (status !== 507 || this.retryAfter > 0))
    );
  }
}

/** @param {Response} response */
async function refusal(response) {
  const text = await response.text().catch(() => '');
  const retryAfter = Number(response.headers.get('retry-after')) || 0;
  let message = text.trim().split('\n', 1)[0] ?? '';
  let revision;
  if (response.headers.get('content-type')?.includes('json')) {
    try {
      const problem = JSON.parse(text);
      message = problem.detail ?? problem.title ?? '';
      revision = problem.revision;
    } catch {
      // The body is truncated, but the status identifies the error.
    }
  }
  if (!message || message.startsWith('<')) message = `The server answered ${response.status}`;
  // The server's messages are made for terminals: lower case, no full stop.
  message =
    message.charAt(0).toUpperCase() + message.slice(1) + (/[.!?]$/.test(message) ? '' : '.');
  return new Refusal(response.status, message, { retryAfter, revision });
}

/**
 * @typedef {object} Options
 * @property {Record<string, string | number | boolean | null | undefined>} [params] without
 *   `tenant`, an administrator's request is about the tenant looked at
 * @property {string} [method]
 * @property {Record<string, string>} [headers]
 * @property {string} [body]
 * @property {AbortSignal} [signal]
 */

export class Client {
  #key = '';
  /** @type {Promise<void> | null} */
  #asking = null;

  /** The tenant an administrator looks at; '' for the key's own. */
  tenant = '';
  /** @type {'open' | 'tenant' | 'admin'} */
  role = 'open';
  /** Counts the changes of the key that the user asked for. */
  logins = 0;
  /** Asks the user for a key and calls `use`. @type {() => Promise<void>} */
  askKey = async () => {};

  /** Changes whenever the same request may mean another tenant. */
  get scope() {
    return `${this.logins} ${this.tenant}`;
  }

  /**
   * Adopts a key if the server accepts it.
   * @param {string} key
   */
  async use(key) {
    if (!/^[\x21-\x7e]+$/.test(key)) throw new Refusal(401, 'A key has no spaces or accents.');
    const answer = await this.#send('phexts', { params: { limit: 1 } }, key);
    if (answer.status === 401) throw new Refusal(401, 'The server does not know this key.');
    if (answer.status === 403) {
      // The admin key opens no tenant of its own.
      const admin = await this.#send('admin/tenants', {}, key);
      if (!admin.ok) throw await refusal(answer);
      this.role = 'admin';
    } else if (answer.ok) {
      this.role = 'tenant';
    } else {
      throw await refusal(answer);
    }
    this.#key = key;
  }

  /**
   * @param {string} path below /api/v2
   * @param {Options} options
   * @param {string} key
   */
  async #send(path, { params = {}, method = 'GET', headers = {}, body, signal }, key) {
    const url = new URL(`api/v2/${path}`, document.baseURI);
    url.hash = '';
    for (const [name, value] of Object.entries(params)) {
      if (value !== undefined && value !== null && value !== '') {
        url.searchParams.set(name, String(value));
      }
    }
    if (this.tenant && !('tenant' in params) && !path.startsWith('admin/')) {
      url.searchParams.set('tenant', this.tenant);
    }
    const late = new AbortController();
    const timer = setTimeout(() => late.abort(), HEAD_MS_MAX);
    try {
      return await fetch(url, {
        method,
        headers: { ...headers, ...(key ? { Authorization: `Bearer ${key}` } : {}) },
        body: body ?? null,
        cache: 'no-store',
        referrerPolicy: 'no-referrer',
        signal: signal ? AbortSignal.any([signal, late.signal]) : late.signal,
      });
    } catch (error) {
      if (signal?.aborted) throw error;
      throw new Refusal(0, 'The server does not answer.');
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * A successful answer, or a thrown `Refusal`.
   * @param {string} path
   * @param {Options} [options]
   */
  async request(path, options = {}) {
    for (;;) {
      const key = this.#key;
      const response = await this.#send(path, options, key);
      if (response.ok) return response;
      if (response.status !== 401) throw await refusal(response);
      // Several requests may find out together: the user is asked once.
      if (key === this.#key) {
        this.#asking ??= this.askKey().finally(() => {
          this.#asking = null;
        });
        await this.#asking;
      }
    }
  }

  /**
   * @param {string} path
   * @param {Options} [options]
   * @returns {Promise<any>}
   */
  async json(path, options = {}) {
    const headers = { Accept: 'application/json', ...options.headers };
    const response = await this.request(path, { ...options, headers });
    try {
      return await response.json();
    } catch (error) {
      if (options.signal?.aborted) throw error;
      throw new Refusal(0, 'The answer of the server broke off.');
    }
  }
}
