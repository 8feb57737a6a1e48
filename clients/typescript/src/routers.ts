// Chooses the router that gets a client's requests, by the same rules as the command line.
//
// Requests go by name through `fetch`, which programs may replace or give a proxy. Only after a
// failure does Node.js use one of a name's addresses directly, and only one that passed a probe.

import type { Connection } from './connection.js';
import { addressesOf, type Fetch, nodeFetch } from './node.js';
import { isLoopback, proxyFor } from './proxy.js';

/** Host names are resolved again after the first time. Checks wait at most the second for that. */
const [LOOKUP_INTERVAL_MS, LOOKUP_WAIT_MS] = [10_000, 300];
/** Minimum time between two health checks of a route. */
const CHECK_PAUSE_MS = 250;
/** Time for a route to pass its check before the others are probed, too. */
const HEAD_START_MS = 250;
/** Minimum time for a route to pass its check after another one has passed. */
const GRACE_MS = 1_250;
const PROBE_TIMEOUT_MS = 5_000;
/** Random bytes that make a probe fill a packet. Some firewalls refuse queries over 2 KiB. */
const PADDING_BYTES = 1_425;
/** Failures of an address at which no request can be waiting. */
const CLOSED = /^(ECONNREFUSED|ENETUNREACH|EADDRNOTAVAIL)/;

/** A URL that the user gave, or one of its host's addresses. */
export interface Route {
  /** Ends with `/api/v2/`. */
  readonly base: URL;
  readonly send: Fetch;
  /** The route to each address, if the host has several. */
  readonly addresses: Map<string, Route>;
  /** A proxy resolves the host itself. */
  readonly hasProxy?: boolean;
  isUsable: boolean;
  check?: { isReplaced: Promise<boolean>; endedAt: number };
}

interface Probe {
  key: string | undefined;
  isLarge: boolean;
  signal: AbortSignal;
}

export class Routers {
  readonly #named: Route[];
  readonly #ca: string | undefined;
  readonly #key: string | undefined;
  /** A sandbox has its own loopback interface, and reaches the host's through a local proxy. */
  readonly #outOfSandbox: Route[] = [];
  #current: Route | undefined;
  #resolvedAt = Number.NEGATIVE_INFINITY;

  constructor({ urls, ca, key }: Connection) {
    this.#ca = ca;
    this.#key = key;
    this.#named = urls.map((url) => {
      const base = new URL(`${url.replace(/\/+$/, '')}/api/v2/`);
      const [route, proxy] = [{ base, addresses: new Map(), isUsable: true }, proxyFor(base)];
      if (proxy) {
        const tunnelled = { ...route, send: nodeFetch(ca, undefined, proxy), hasProxy: true };
        if (!isLoopback(base)) return tunnelled;
        if (urls.length === 1 && isLoopback(proxy)) this.#outOfSandbox.push(tunnelled);
      }
      if (ca && url.startsWith('https://')) return { ...route, send: nodeFetch(ca) };
      // The global function is looked up for each request, because programs may replace it.
      return { ...route, send: (to, init) => fetch(to, init) };
    });
  }

  /** The routes in the order to try them, beginning with the current one. */
  routes(): [Route, ...Route[]] {
    const routes = this.#all().filter((route) => route.isUsable);
    const first = Math.max(0, this.#current ? routes.indexOf(this.#current) : 0);
    return [...routes.slice(first), ...routes.slice(0, first)] as [Route, ...Route[]];
  }

  /** The next route for a request that could not connect over the others. */
  untried(tried: ReadonlyMap<Route, unknown>): Route | undefined {
    return [...this.routes(), ...this.#outOfSandbox].find((it) => !tried.has(it));
  }

  /** Moves on to the next route, unless another request has already left this one. */
  leave(failed: Route): void {
    const [first, next] = this.routes();
    if (first !== failed) return;
    this.#current = next;
    // This finds the addresses to move to next time.
    void this.#resolve().then(() => failed.addresses.size > 0 && this.check(failed, true));
  }

  /**
   * Checks a route on which a request is waiting. Returns whether one that serves the tenant has
   * replaced it. With `isLarge`, its probe fills a packet in both directions.
   */
  check(suspect: Route, isLarge: boolean): Promise<boolean> {
    if (!suspect.check || performance.now() > suspect.check.endedAt + CHECK_PAUSE_MS) {
      const probes = new AbortController();
      const asked = { key: this.#key, isLarge, signal: probes.signal };
      const isReplaced = this.#replaceIfFailed(suspect, asked).finally(() => {
        probes.abort();
        suspect.check = { isReplaced, endedAt: performance.now() };
      });
      suspect.check = { isReplaced, endedAt: Number.POSITIVE_INFINITY };
    }
    return suspect.check.isReplaced;
  }

  async #replaceIfFailed(suspect: Route, asked: Probe): Promise<boolean> {
    await this.#resolve();
    // A name is no way out of one of its own addresses.
    const isOwnName = (it: Route) => it.base === suspect.base && it.addresses.size > 0;
    const others = this.#all().filter((it) => it !== suspect && !isOwnName(it));
    if (!others.length) return false;
    const [began, own] = [performance.now(), passes(suspect, asked)];
    if (await within(HEAD_START_MS, own)) return false;
    const probes = others.map(async (it) =>
      (await probe(it, { ...asked, isLarge: true })) === 'healthy' ? it : Promise.reject(),
    );
    const other = Promise.any(probes).catch(() => undefined);
    const first = Promise.race([other, own.then((ok) => (ok ? undefined : other))]);
    const healthy = await within(PROBE_TIMEOUT_MS, first);
    if (!healthy) return false;
    // The first probe may have failed during an election that is now over, so the suspect gets
    // another. A slow link delays all probes, so it gets at least as long as the other took.
    const lastChance = own.then((ok) => ok || passes(suspect, asked));
    if (await within(Math.max(GRACE_MS, performance.now() - began), lastChance)) return false;
    this.#current = healthy;
    return true;
  }

  #all(): Route[] {
    return this.#named.flatMap((route) => [route, ...route.addresses.values()]);
  }

  async #resolve(): Promise<void> {
    if (performance.now() < this.#resolvedAt + LOOKUP_INTERVAL_MS) return;
    this.#resolvedAt = performance.now();
    // During a DNS outage, the known addresses stay.
    await within(LOOKUP_WAIT_MS, Promise.allSettled(this.#named.map((it) => this.#lookUp(it))));
  }

  async #lookUp({ base, addresses, hasProxy }: Route): Promise<void> {
    const found = hasProxy ? [] : await addressesOf(base.hostname);
    const several = found.length > 1 ? found : [];
    for (const known of addresses.keys()) {
      if (!several.includes(known)) addresses.delete(known);
    }
    for (const address of several.filter((it) => !addresses.has(it))) {
      const send = nodeFetch(this.#ca, address);
      addresses.set(address, { base, send, addresses: new Map(), isUsable: false });
    }
  }
}

/** `fetch` does not say which address it uses, so a name passes only if none of them fails. */
async function passes(route: Route, asked: Probe): Promise<boolean> {
  const all = route.addresses.size ? [...route.addresses.values()] : [route];
  const results = await Promise.all(all.map((it) => probe(it, asked)));
  return results.includes('healthy') && !results.includes('failed');
}

/** Asks a router whether it serves the key's tenant. */
async function probe(
  route: Route,
  { key, isLarge, signal }: Probe,
): Promise<'healthy' | 'failed' | 'closed'> {
  const url = new URL('../../health/serving', route.base);
  if (isLarge) {
    const random = crypto.getRandomValues(new Uint8Array(PADDING_BYTES)).toBase64();
    url.searchParams.set('padding', random.replace(/[+/]/g, 'X'));
  }
  const headers: Record<string, string> = key ? { Authorization: `Bearer ${key}` } : {};
  try {
    const init = { headers, signal, redirect: 'manual', cache: 'no-store' } as const;
    const health: { status: string } = await (await route.send(url, init)).json();
    const isHealthy = health.status === 'serving';
    route.isUsable ||= isHealthy;
    return isHealthy ? 'healthy' : 'failed';
  } catch (error) {
    return CLOSED.test(String((error as { code?: unknown } | null)?.code)) ? 'closed' : 'failed';
  }
}

/** The result of a promise, or undefined if it takes longer than `ms`. */
function within<T>(ms: number, promise: Promise<T>): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => resolve(undefined), ms);
    promise.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}
