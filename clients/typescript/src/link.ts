// Sends the requests of one transfer, in sizes that adapt to the link. Only failures without
// progress use up the patience.

import { type Answer, refusal } from './errors.js';
import { PART_BYTES_MAX } from './parts.js';
import { isSuccess, type Request, Retry, sleep, type Transport } from './transport.js';

const REQUEST_BYTES_FIRST = 512 << 10;
const REQUEST_BYTES_MAX = 8 << 20;
/** Requests grow while they take less than the first time, and shrink above the second. */
const [QUICK_MS, SLOW_MS] = [1_500, 6_000];

export class Link {
  readonly #transport: Transport;
  readonly #signal: AbortSignal | undefined;
  #retry: Retry;
  #limit = REQUEST_BYTES_MAX;
  #hasFailed = false;
  /** The most that the next request should carry. */
  size = REQUEST_BYTES_FIRST;

  constructor(transport: Transport, signal: AbortSignal | undefined) {
    this.#transport = transport;
    this.#signal = signal;
    this.#retry = new Retry(transport.patience);
  }

  /** Sends a request that carries `size` bytes. Returns null if another one may succeed. */
  async attempt(request: Request, size: number): Promise<Answer | null> {
    const began = performance.now();
    const reply = await this.#transport.attempt(request, this.#signal);
    const isTooLargeForProxy =
      'status' in reply && reply.status === 413 && refusal(reply).kind === 'not-ranch';
    if (isSuccess(reply)) {
      const took = performance.now() - began;
      if (took < QUICK_MS) this.#resize(this.size + (this.#hasFailed ? size / 16 : size));
      else if (took > SLOW_MS) this.#resize(this.size / 2);
      return reply;
    }
    if (isTooLargeForProxy && size > PART_BYTES_MAX) this.#limit = size / 2;
    else await sleep(this.#retry.pause(reply), this.#signal);
    if (size) {
      this.#hasFailed = true;
      this.#resize(this.size / 2);
    }
    return null;
  }

  /** Gives the next failure the whole patience. */
  progressed(): void {
    this.#retry = new Retry(this.#transport.patience);
  }

  #resize(size: number): void {
    this.size = Math.max(PART_BYTES_MAX, Math.floor(Math.min(size, this.#limit)));
  }
}
