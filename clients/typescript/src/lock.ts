// Locks: scrolls that expire unless their holder renews them.

import type { Ranch } from './client.js';
import { ChangedError, LockLostError, LockTimeoutError, UnavailableError } from './errors.js';
import { msSince, now, sleep } from './transport.js';
import type { Options } from './types.js';

const POLL_MS = 200;
const RETRY_MS = 100;
/** A lock is renewed this often within its time to live. */
const RENEWALS = 3;
/** A longer timer would fire at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;
/** Timers stop while the machine sleeps, so the clocks are read at least this often. */
const CHECK_MS = 250;

/** A lock that this program has acquired. */
export interface Lock {
  /** The fencing token, which is the revision of the scroll. Each holder gets a higher one. */
  readonly token: number;
  /** Is aborted with a `LockLostError` as soon as the lock is lost or may have expired. */
  readonly signal: AbortSignal;
}

/** Options of a lock. `signal` only ends the wait for it. */
export interface LockOptions extends Options {
  /** Seconds after which the lock is free if its holder cannot renew it; 15 by default. */
  ttlS?: number;
  /** Maximum seconds to wait for the lock; no limit by default. */
  waitS?: number;
}

export class Lease {
  readonly #ranch: Ranch;
  readonly #path: string;
  readonly #phext: string | undefined;
  readonly #ttlS: number;
  readonly #lost = new AbortController();
  readonly #ended = new AbortController();
  #token = 0;
  /** When the last successful request was sent. The server counts from a later moment. */
  #renewed = now();
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(ranch: Ranch, path: string, { phext, ttlS = 15 }: LockOptions) {
    if (!(ttlS >= 1)) throw new RangeError('ttlS of a lock must be at least 1');
    this.#ranch = ranch;
    this.#path = path;
    this.#phext = phext;
    this.#ttlS = ttlS;
  }

  /** Creates the scroll as soon as there is none. */
  async acquire({ waitS = Number.POSITIVE_INFINITY, signal }: LockOptions): Promise<void> {
    const deadline = performance.now() + waitS * 1_000;
    for (;;) {
      const holder = await this.#ranch.read(this.#path, { phext: this.#phext, signal });
      if (!holder) {
        if (await this.#claim(signal)) return;
      } else if (performance.now() >= deadline) {
        const text = JSON.stringify(holder.text.slice(0, 100));
        throw new LockTimeoutError(`${this.#path} is locked by ${text}`);
      } else await sleep(POLL_MS * (0.5 + Math.random()), signal);
    }
  }

  /** Renews the lock while `work` runs, and releases it afterwards. */
  async hold<T>(work: (lock: Lock) => T | Promise<T>): Promise<T> {
    const keeping = this.#keep();
    let result: T;
    try {
      result = await work({ token: this.#token, signal: this.#lost.signal });
    } finally {
      this.#ended.abort();
      await keeping;
      await this.#release();
    }
    this.#lost.signal.throwIfAborted();
    return result;
  }

  get #leftMs(): number {
    return this.#ttlS * 1_000 - msSince(this.#renewed);
  }

  get #untilRenewalMs(): number {
    return (this.#ttlS * 1_000) / RENEWALS - msSince(this.#renewed);
  }

  async #claim(signal: AbortSignal | undefined): Promise<boolean> {
    const options = { phext: this.#phext, ifRevision: 0, ttlS: this.#ttlS, signal };
    const { process } = globalThis as { process?: { pid?: number } };
    const text = process?.pid ? `process ${process.pid}` : 'a web page';
    try {
      this.#renewed = now();
      this.#token = await this.#ranch.write(this.#path, text, options);
      // A slow response may have used up much of the time.
      if (this.#untilRenewalMs < 0) await this.#touch(signal);
      return true;
    } catch (error) {
      if (error instanceof ChangedError) return false;
      throw error;
    }
  }

  async #touch(signal: AbortSignal | undefined): Promise<void> {
    const sent = now();
    const options = { phext: this.#phext, ifRevision: this.#token, signal };
    await this.#ranch.touch(this.#path, this.#ttlS, options);
    this.#renewed = sent;
  }

  async #keep(): Promise<void> {
    const { signal } = this.#ended;
    this.#awaitExpiry();
    while (!signal.aborted && !this.#lost.signal.aborted) {
      try {
        const pause = Math.max(this.#untilRenewalMs, RETRY_MS);
        await sleep(Math.min(pause, TIMER_MS_MAX / RENEWALS), signal);
        await this.#touch(signal);
      } catch (error) {
        if (!signal.aborted && !(error instanceof UnavailableError)) this.#fail(error);
      }
    }
    clearTimeout(this.#timer);
  }

  #awaitExpiry(): void {
    const left = this.#leftMs;
    if (left <= 0) this.#lose('could not be renewed in time');
    else this.#timer = setTimeout(() => this.#awaitExpiry(), Math.min(left, CHECK_MS));
  }

  async #release(): Promise<void> {
    const wasHeld = this.#leftMs > 0;
    try {
      await this.#ranch.delete(this.#path, { phext: this.#phext, ifRevision: this.#token });
    } catch (error) {
      // Otherwise, the scroll expires by itself.
      if (error instanceof ChangedError || !wasHeld) this.#fail(error);
    }
  }

  #fail(error: unknown): void {
    const isGone = error instanceof ChangedError;
    this.#lose(
      isGone ? 'has expired, or was changed or deleted' : `could not be renewed: ${error}`,
    );
  }

  #lose(reason: string): void {
    this.#lost.abort(new LockLostError(`the lock ${this.#path} ${reason}`));
  }
}
