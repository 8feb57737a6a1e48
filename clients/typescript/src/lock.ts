// Locks: scrolls that expire unless their holder renews them.

import type { Ranch } from './client.js';
import {
  ChangedError,
  LockLostError,
  LockTimeoutError,
  RanchError,
  UnavailableError,
} from './errors.js';
import { msSince, now, randomKey, sleep } from './transport.js';
import type { Options } from './types.js';

/** The longest poll. Many proxies end a request after a minute of silence. */
const POLL_S_MAX = 50;
/**
 * The least time between polls that fail, or that end while the same holder has the lock. Changes
 * below the lock's path end them too.
 */
const POLL_INTERVAL_MS = 1_000;
/** The time between reads in the last second of a wait, which is too short for a poll. */
const READ_INTERVAL_MS = 200;
/** The time that a cancelled call takes to release what it may have acquired. */
const ABANDON_MS = 5_000;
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

/** Waits for a change of the lock. Returns the tenant's revision, unless the poll has failed. */
type Poll = (since: number | undefined, waitS: number) => Promise<number | undefined>;

/** Sleeps in long polls. A poll is only a hint: a read follows each one, and decides. */
class Waiter {
  readonly #poll: Poll;
  readonly #deadline: number;
  readonly #signal: AbortSignal | undefined;
  /** A revision of the tenant from before the last read. */
  #cursor: number | undefined;
  /** The token of the holder for which the last poll has waited, and when that poll began. */
  #lastPoll = { token: 0, began: 0 };

  constructor(poll: Poll, { waitS = Number.POSITIVE_INFINITY, signal }: LockOptions) {
    this.#poll = poll;
    this.#deadline = performance.now() + waitS * 1_000;
    this.#signal = signal;
  }

  get leftMs(): number {
    return Math.max(0, this.#deadline - performance.now());
  }

  async untilChange(token: number): Promise<void> {
    if (this.leftMs < POLL_INTERVAL_MS) return this.#pause(READ_INTERVAL_MS);
    if (this.#lastPoll.token === token) {
      await this.#pause(this.#lastPoll.began + POLL_INTERVAL_MS - performance.now());
    }
    if (this.#cursor === undefined) {
      // The first poll only asks for the revision. One from an old token would scan many changes.
      this.#cursor = await this.#poll(undefined, 0);
    } else {
      this.#lastPoll = { token, began: performance.now() };
      const waitS = Math.floor(Math.min(this.leftMs / 1_000, POLL_S_MAX));
      this.#cursor = await this.#poll(Math.max(this.#cursor, token), waitS);
    }
    if (this.#cursor === undefined) await this.#pause(POLL_INTERVAL_MS);
  }

  #pause(ms: number): Promise<void> {
    return sleep(Math.max(0, Math.min(ms, this.leftMs)), this.#signal);
  }
}

export class Lease {
  readonly #ranch: Ranch;
  readonly #path: string;
  readonly #phext: string | undefined;
  readonly #ttlS: number;
  readonly #lost = new AbortController();
  readonly #ended = new AbortController();
  #token = 0;
  /** The idempotency key of a claim whose outcome is not known yet. */
  #openClaim: string | undefined;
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
  async acquire(options: LockOptions, poll: Poll): Promise<void> {
    const [waiter, { signal }] = [new Waiter(poll, options), options];
    try {
      for (;;) {
        const holder = await this.#ranch.read(this.#path, { phext: this.#phext, signal });
        if (!holder) {
          if (await this.#claim(signal)) return;
        } else if (waiter.leftMs === 0) {
          const text = JSON.stringify(holder.text.slice(0, 100));
          throw new LockTimeoutError(`${this.#path} is locked by ${text}`);
        } else await waiter.untilChange(holder.revision);
      }
    } catch (error) {
      // If this fails, the lock expires by itself.
      if (!(error instanceof RanchError)) await this.#abandon().catch(() => {});
      throw error;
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
    try {
      [this.#renewed, this.#openClaim] = [now(), randomKey()];
      await this.#write(signal);
      // A slow response may have used up much of the time.
      if (this.#untilRenewalMs < 0) await this.#touch(signal);
      return true;
    } catch (error) {
      if (!(error instanceof ChangedError)) throw error;
      [this.#token, this.#openClaim] = [0, undefined];
      return false;
    }
  }

  async #write(signal: AbortSignal | undefined): Promise<void> {
    const options = { phext: this.#phext, ifRevision: 0, ttlS: this.#ttlS, signal };
    const { process } = globalThis as { process?: { pid?: number } };
    const text = process?.pid ? `process ${process.pid}` : 'a web page';
    const idempotencyKey = this.#openClaim;
    this.#token = await this.#ranch.write(this.#path, text, { ...options, idempotencyKey });
    this.#openClaim = undefined;
  }

  /** Releases what a cancelled call may have acquired. */
  async #abandon(): Promise<void> {
    const signal = AbortSignal.timeout(ABANDON_MS);
    // A repetition gets the claim's result. If it is refused, the claim cannot arrive later.
    if (this.#openClaim) await this.#write(signal);
    if (!this.#token) return;
    await this.#ranch.delete(this.#path, { phext: this.#phext, ifRevision: this.#token, signal });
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
