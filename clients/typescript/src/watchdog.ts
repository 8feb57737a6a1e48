// Aborts a request if it is silent for too long, its router has failed, or the user cancels it.

/** A longer timer would fire at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;
/** Silence after which a request has its router checked; the second is for watches and long polls. */
const [SUSPICIOUS_MS, SUSPICIOUS_IF_HELD_MS] = [300, 3_000];

export class Watchdog {
  readonly #controller = new AbortController();
  readonly #ms: number;
  readonly #user: AbortSignal | undefined;
  readonly #isHeld: boolean;
  readonly #isReplaced: () => Promise<boolean>;
  readonly #cancel = () => this.#controller.abort(this.#user?.reason);
  #timer: ReturnType<typeof setTimeout> | undefined;
  #suspicion: ReturnType<typeof setTimeout> | undefined;
  #isStopped = false;

  /** `isReplaced` checks the router's health. With `isHeld`, the router is silent on purpose. */
  constructor(
    ms: number,
    user: AbortSignal | undefined,
    isHeld: boolean,
    isReplaced: () => Promise<boolean>,
  ) {
    user?.throwIfAborted();
    this.#ms = ms;
    this.#user = user;
    this.#isHeld = isHeld;
    this.#isReplaced = isReplaced;
    user?.addEventListener('abort', this.#cancel);
    this.reset();
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** Begins to wait again, for `ms` if that differs from the usual time. */
  reset(ms = this.#ms): void {
    if (this.#isStopped) return;
    clearTimeout(this.#timer);
    const seconds = Math.round(ms / 100) / 10;
    const expire = () => this.#controller.abort(new Error(`no data for ${seconds} s`));
    this.#timer = setTimeout(expire, Math.min(ms, TIMER_MS_MAX));
    this.#checkAfter(this.#isHeld ? SUSPICIOUS_IF_HELD_MS : SUSPICIOUS_MS);
  }

  #checkAfter(ms: number): void {
    clearTimeout(this.#suspicion);
    const timer = setTimeout(async () => {
      const isReplaced = await this.#isReplaced();
      if (this.#suspicion !== timer || this.#isStopped || this.signal.aborted) return;
      if (isReplaced) this.#controller.abort(new Error('the router is silent or cut off'));
      else this.#checkAfter(Math.min(ms * 1.5, SUSPICIOUS_IF_HELD_MS));
    }, ms);
    this.#suspicion = timer;
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    clearTimeout(this.#suspicion);
    this.#user?.removeEventListener('abort', this.#cancel);
  }
}
