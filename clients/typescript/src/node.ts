// What the library uses of Node.js, if it runs there. Nothing is imported, so that bundlers for
// browsers need no configuration.

interface Process {
  env?: Record<string, string | undefined>;
  platform?: string;
  emitWarning?(message: string): void;
  /** Since Node.js 20.16. */
  getBuiltinModule?(name: string): unknown;
}

interface Modules {
  fs: { existsSync(path: string): boolean; readFileSync(path: string): Uint8Array };
  path: { isAbsolute(path: string): boolean; join(...names: string[]): string };
  https: { request(url: URL, options: object, respond: (it: Incoming) => void): Outgoing };
  http: Modules['https'];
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
  end(body?: Uint8Array): void;
}

export type Fetch = (url: URL, init: RequestInit) => Promise<Response>;

const WITHOUT_BODY = [204, 205, 304];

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
 * A `fetch` that trusts only the CAs in a PEM text, or connects to one of its host's addresses. The
 * global one has no such options.
 */
export function nodeFetch(ca: string | undefined, address?: string): Fetch {
  const [http, https, stream] = [builtin('http'), builtin('https'), builtin('stream')];
  if (!http || !https || !stream) throw new Error('a private CA needs Node.js 20.16 or later');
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
    const options = { method: request.method, headers, ca, signal: init.signal, ...target };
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
