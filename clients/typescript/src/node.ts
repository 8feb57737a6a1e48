// What the library uses of Node.js, if it runs there. None of it is imported, so that bundlers for
// browsers need no configuration.

interface Process {
  env?: Record<string, string | undefined>;
  platform?: string;
  versions?: Record<string, string | undefined>;
  emitWarning?(message: string): void;
  getBuiltinModule?(name: string): unknown;
}

interface Modules {
  fs: { existsSync(path: string): boolean; readFileSync(path: string): Uint8Array };
  path: { isAbsolute(path: string): boolean; join(...names: string[]): string };
  https: {
    request(url: URL, options: object, respond?: (it: Incoming) => void): Outgoing;
    Agent: new (options: object) => object;
  };
  http: Modules['https'];
  tls: { connect(options: object): Socket };
  net: {
    isIP(text: string): number;
    BlockList: new () => {
      addSubnet(address: string, bits: number, family: string): void;
      check(address: string, family: string): boolean;
    };
  };
  querystring: { unescape(text: string): string };
  dns: { promises: { lookup(name: string, options: object): Promise<{ address: string }[]> } };
  stream: {
    Readable: { toWeb(stream: Incoming): ReadableStream };
    promises: { pipeline(from: ReadableStream, to: Outgoing): Promise<void> };
  };
}

interface Incoming {
  statusCode: number;
  headersDistinct: Record<string, string[]>;
  resume(): void;
}

interface Outgoing {
  on(event: 'error', listener: (error: Error) => void): void;
  on(event: 'connect', listener: (response: Incoming, socket: Socket) => void): void;
  end(body?: Uint8Array): void;
}

interface Socket {
  destroy(): void;
}

export type Fetch = (url: URL, init: RequestInit) => Promise<Response>;

const WITHOUT_BODY = [204, 205, 304];
/** Time for which an unused tunnel stays open, as with the connections of `fetch`. */
const IDLE_MS = 4_000;

export function currentProcess(): Process {
  return (globalThis as { process?: Process }).process ?? {};
}

export function builtin<Name extends keyof Modules>(name: Name): Modules[Name] | undefined {
  return currentProcess().getBuiltinModule?.(`node:${name}`) as Modules[Name] | undefined;
}

/** The addresses of a host; none outside of Node.js. */
export async function addressesOf(host: string): Promise<string[]> {
  if (host.startsWith('[')) return [];
  const found = await builtin('dns')?.promises.lookup(host, { all: true });
  return [...new Set(found?.map((it) => it.address))];
}

/**
 * A `fetch` that trusts only the CAs in a PEM text, or connects to one of its host's addresses, or
 * through a proxy. The global one has no such options.
 */
export function nodeFetch(ca: string | undefined, address?: string, proxy?: URL): Fetch {
  const [http, https, stream] = [builtin('http'), builtin('https'), builtin('stream')];
  if (!http || !https || !stream) throw new Error('a private CA needs Node.js');
  const tunnels = { keepAlive: true, timeout: IDLE_MS };
  const agent =
    proxy && Object.assign(new https.Agent(tunnels), { createConnection: tunnel(proxy) });
  return async (url, init) => {
    const request = new Request(url, init);
    const isStream = init.body instanceof ReadableStream;
    const bytes = isStream ? undefined : new Uint8Array(await request.arrayBuffer());
    const headers = Object.fromEntries(request.headers);
    if (bytes?.length) headers['content-length'] = String(bytes.length);
    const isPlain = headers.range || request.method === 'HEAD';
    headers['accept-encoding'] = isPlain ? 'identity' : 'gzip';
    headers.host = url.host;
    const target = address && { hostname: address, servername: url.hostname };
    // An agent does not get `signal` itself.
    const signals = { signal: init.signal, tunnelSignal: init.signal };
    const options = { method: request.method, headers, ca, agent, ...signals, ...target };
    const incoming = await new Promise<Incoming>((resolve, reject) => {
      const outgoing = (url.protocol === 'https:' ? https : http).request(url, options, resolve);
      outgoing.on('error', reject);
      if (isStream && request.body) stream.promises.pipeline(request.body, outgoing).catch(reject);
      else outgoing.end(bytes);
    });
    const fields = Object.entries(incoming.headersDistinct);
    const head = {
      status: incoming.statusCode,
      headers: fields.map(([name, values]): [string, string] => [name, values.join(', ')]),
    };
    if (!WITHOUT_BODY.includes(head.status)) {
      const body = stream.Readable.toWeb(incoming);
      const isGzip = incoming.headersDistinct['content-encoding']?.[0] === 'gzip';
      return new Response(isGzip ? body.pipeThrough(new DecompressionStream('gzip')) : body, head);
    }
    incoming.resume();
    return new Response(null, head);
  };
}

/** The function with which an agent opens TLS connections through a proxy. */
function tunnel(proxy: URL) {
  const user = builtin('querystring')?.unescape(`${proxy.username}:${proxy.password}`);
  const basic = `Basic ${new TextEncoder().encode(user).toBase64()}`;
  return (
    options: { host: string; port: number; tunnelSignal?: AbortSignal },
    done: (error: Error | null, socket?: Socket) => void,
  ) => {
    const { host, port, tunnelSignal: signal } = options;
    const path = `${host.includes(':') ? `[${host}]` : host}:${port}`;
    const headers = { Host: path, ...(user !== ':' && { 'Proxy-Authorization': basic }) };
    const fail = (reason: string) => {
      const message = `${reason}, through the proxy ${proxy.host}; see HTTPS_PROXY and NO_PROXY`;
      done(Object.assign(new Error(message), { code: 'ERR_PROXY_TUNNEL' }));
    };
    const request = { method: 'CONNECT', path, headers, signal, agent: false };
    const outgoing = builtin('http')?.request(new URL(proxy.origin), request);
    outgoing?.on('error', (error) => fail(error.message));
    outgoing?.on('connect', ({ statusCode }, socket) => {
      if (statusCode === 200) return done(null, builtin('tls')?.connect({ ...options, socket }));
      socket.destroy();
      fail(`HTTP ${statusCode}`);
    });
    outgoing?.end();
  };
}
