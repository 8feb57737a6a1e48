// The limits of a web page.

/** Over HTTP/1.1, browsers open six connections to a server. Ordinary calls keep the others. */
const HELD_MAX = 3;

/** The connections that watches and long polls hold, by origin. All clients of a page share them. */
const held = new Map<string, number>();

/** The origin of the page or worker; undefined outside of browsers. */
function ownOrigin(): string | undefined {
  return (globalThis as { location?: { origin?: string } }).location?.origin;
}

/**
 * Reserves a connection for a long time, and returns the function that releases it. Returns
 * undefined if other calls would starve. With HTTPS, browsers use HTTP/2, which needs no limit.
 */
export function holdConnection({ origin, protocol }: URL): (() => void) | undefined {
  if (ownOrigin() === undefined || protocol === 'https:') return () => {};
  const add = (count: number) => void held.set(origin, (held.get(origin) ?? 0) + count);
  if ((held.get(origin) ?? 0) >= HELD_MAX) return undefined;
  add(1);
  return () => add(-1);
}
