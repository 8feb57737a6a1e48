// Aborts a request if it is silent for too long, its router has failed, or the user cancels it.

/** A longer timer would fire at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;
/** Silence after which a request has its router checked; the second is for watches and long polls. */
const [SUSPICIOUS_MS, SUSPICIOUS_IF_HELD_MS] = [300, 3_000];

export class Watchdog {
  readonly #controller = new AbortController();
  readonly #ms: number;
  readonly #user: AbortSignal | undefined;
  readonly #holdMs: number;
  readonly #isReplaced: (isOverdue: boolean) => Promise<boolean>;
  readonly #cancel = () => this.#controller.abort(this.#user?.reason);
  #timer: ReturnType<typeof setTimeout> | undefined;
  #suspicion: ReturnType<typeof setTimeout> | undefined;
  #movedAt = 0;
  #isStopped = false;

  /** `isReplaced` checks the router's health. For `holdMs`, the router may be silent on purpose. */
  constructor(
    ms: number,
    user: AbortSignal | undefined,
    holdMs: number,
    isReplaced: (isOverdue: boolean) => Promise<boolean>,
  ) {
    user?.throwIfAborted();
    this.#ms = ms;
    this.#user = user;
    this.#holdMs = holdMs;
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
    this.#movedAt = performance.now();
    this.#checkAfter(this.#holdMs ? SUSPICIOUS_IF_HELD_MS : SUSPICIOUS_MS);
  }

  #checkAfter(ms: number): void {
    clearTimeout(this.#suspicion);
    const timer = setTimeout(async () => {
      // While silence is normal, large probes would only multiply a watch's idle traffic.
      const isReplaced = await this.#isReplaced(performance.now() - this.#movedAt >= this.#holdMs);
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
