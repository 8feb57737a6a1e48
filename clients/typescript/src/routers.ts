// Chooses the router that gets a client's requests, by the same rules as the command line.
//
// Requests go by name through `fetch`, which programs may replace or give a proxy. Only after a
// failure does Node.js use one of a name's addresses directly, and only one that passed a probe.

import type { Connection } from './connection.js';
import { addressesOf, type Fetch, nodeFetch } from './node.js';

/** Host names are resolved again after the first time. Checks wait at most the second for that. */
const [LOOKUP_INTERVAL_MS, LOOKUP_WAIT_MS] = [10_000, 300];
/** Minimum time between two health checks of a route. */
const CHECK_PAUSE_MS = 250;
/** Time for a route to pass its check before the others are probed, too. */
const HEAD_START_MS = 250;
/** A healthy router delays a probe for this long if it waits for a silent node. */
const NODE_TIMEOUT_MS = 1_000;
/** The minimum and maximum time for a route to answer a probe. */
const [GRACE_MS, PROBE_TIMEOUT_MS] = [1_500, 5_000];
/** Failures of an address at which no request can be waiting. */
const CLOSED = /^(ECONNREFUSED|ENETUNREACH|EADDRNOTAVAIL)/;

/** A URL that the user gave, or one of its host's addresses. */
export interface Route {
  /** Ends with `/api/v2/`. */
  readonly base: URL;
  readonly send: Fetch;
  /** The route to each address, if the host has several. */
  readonly addresses: Map<string, Route>;
  isUsable: boolean;
  check?: { isReplaced: Promise<boolean>; endedAt: number };
}

export class Routers {
  readonly #named: Route[];
  readonly #ca: string | undefined;
  #current: Route | undefined;
  #resolvedAt = Number.NEGATIVE_INFINITY;

  constructor({ urls, ca }: Connection) {
    this.#ca = ca;
    this.#named = urls.map((url) => ({
      base: new URL(`${url.replace(/\/+$/, '')}/api/v2/`),
      // The global function is looked up for each request, because programs may replace it.
      send: ca && url.startsWith('https://') ? nodeFetch(ca) : (to, init) => fetch(to, init),
      addresses: new Map(),
      isUsable: true,
    }));
  }

  /** The routes in the order to try them, beginning with the current one. */
  routes(): [Route, ...Route[]] {
    const routes = this.#all().filter((route) => route.isUsable);
    const first = Math.max(0, this.#current ? routes.indexOf(this.#current) : 0);
    return [...routes.slice(first), ...routes.slice(0, first)] as [Route, ...Route[]];
  }

  /** Moves on to the next route, unless another request has already left this one. */
  leave(failed: Route): void {
    const [first, next] = this.routes();
    if (first !== failed) return;
    this.#current = next;
    // This finds the addresses to move to next time.
    void this.#resolve().then(() => failed.addresses.size > 0 && this.check(failed));
  }

  /** Checks a route on which a request is waiting. Returns whether a healthy one has replaced it. */
  check(suspect: Route): Promise<boolean> {
    if (!suspect.check || performance.now() > suspect.check.endedAt + CHECK_PAUSE_MS) {
      const probes = new AbortController();
      const timer = setTimeout(() => probes.abort(), PROBE_TIMEOUT_MS);
      const isReplaced = this.#replaceIfFailed(suspect, probes.signal).finally(() => {
        clearTimeout(timer);
        probes.abort();
        suspect.check = { isReplaced, endedAt: performance.now() };
      });
      suspect.check = { isReplaced, endedAt: Number.POSITIVE_INFINITY };
    }
    return suspect.check.isReplaced;
  }

  async #replaceIfFailed(suspect: Route, signal: AbortSignal): Promise<boolean> {
    await this.#resolve();
    // A name is no way out of one of its own addresses.
    const isOwnName = (it: Route) => it.base === suspect.base && it.addresses.size > 0;
    const others = this.#all().filter((it) => it !== suspect && !isOwnName(it));
    if (!others.length) return false;
    const [began, own] = [performance.now(), passes(suspect, signal)];
    if (await within(HEAD_START_MS, own)) return false;
    const probes = others.map(async (it) =>
      (await probe(it, signal)) === 'healthy' ? it : Promise.reject(),
    );
    const other = Promise.any(probes).catch(() => undefined);
    const healthy = await Promise.race([other, own.then((ok) => (ok ? undefined : other))]);
    // A slow link delays all probes, so the suspect gets twice the other's time.
    const took = performance.now() - began;
    const allowed = Math.max(GRACE_MS, 2 * took - NODE_TIMEOUT_MS);
    if (!healthy || (await within(allowed - took, own))) return false;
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

  async #lookUp({ base, addresses }: Route): Promise<void> {
    const found = await addressesOf(base.hostname);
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
async function passes(route: Route, signal: AbortSignal): Promise<boolean> {
  const all = route.addresses.size ? [...route.addresses.values()] : [route];
  const results = await Promise.all(all.map((it) => probe(it, signal)));
  return results.includes('healthy') && !results.includes('failed');
}

/** A healthy router reaches a majority. The probe has no key, so no tenant limit applies. */
async function probe(route: Route, signal: AbortSignal): Promise<'healthy' | 'failed' | 'closed'> {
  try {
    const init = { signal, redirect: 'manual', cache: 'no-store' } as const;
    const response = await route.send(new URL('../../health', route.base), init);
    const health: { nodes: number; nodes_up: number } = await response.json();
    const isHealthy = 2 * health.nodes_up > health.nodes;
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
