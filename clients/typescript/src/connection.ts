// Finds the address, the key and the CA: in settings, variables, or a context of `ranch login`.

import { named } from './arguments.js';
import { builtin, currentProcess } from './node.js';

const DEFAULT_URL = 'http://127.0.0.1:1337';
/** The version of the file of contexts that this library reads. */
const FORMAT = 1;

export interface ConnectionSettings {
  /**
   * Address of a router, or several to fail over among, as a list or separated by commas; by default
   * `$RANCH_URL`, the context's, or `http://127.0.0.1:1337`.
   */
  url?: string | readonly string[];
  /** Key of a tenant; by default `$RANCH_KEY`, or that of the context if it is for the address. */
  key?: string;
  /**
   * Context of `ranch login`, which replaces the variables; by default `$RANCH_CONTEXT`, or the
   * current one if there is no key.
   */
  context?: string;
}

export interface Connection {
  urls: string[];
  key: string | undefined;
  /** The trusted CAs as a PEM text, unless they are the system's. */
  ca: string | undefined;
}

interface Context {
  url: string;
  other_urls?: string[];
  key: string;
  ca?: string;
  admin?: boolean;
}

/** Combines the settings. They win over variables, and these over the context. */
export function connection(settings: ConnectionSettings): Connection {
  const variable = (name: string) => (settings.context ? undefined : ownVariable(name));
  const name = settings.context || variable('RANCH_CONTEXT');
  const key = settings.key ?? variable('RANCH_KEY');
  // A program that has its own key is not redirected because somebody has logged in.
  const context = name || key === undefined ? findContext(name) : undefined;
  const stored = context && [context.url, ...(context.other_urls ?? [])];
  const given = split(settings.url ?? variable('RANCH_URL') ?? stored ?? DEFAULT_URL);
  const isStored = (url: string) => stored?.map(canonical).includes(canonical(url));
  const own = given.some(isStored) ? context : undefined;
  const onlyFor = `is only for ${stored}, not ${given.filter((url) => !isStored(url))}`;
  if (name && !own && key === undefined) {
    throw new TypeError(`the key of the context ${name} ${onlyFor}`);
  }
  const urls = own && key === undefined ? given.filter(isStored) : given;
  if (urls.length < given.length) {
    currentProcess().emitWarning?.(`the stored key ${onlyFor}: add addresses with \`ranch login\``);
  }
  const hasTls = urls.some((url) => url.startsWith('https://'));
  const ca = hasTls ? (readCa(variable('RANCH_CA')) ?? own?.ca) : undefined;
  return { urls, key: sendable(key ?? own?.key), ca };
}

/** A path may contain commas, so only a comma before a scheme separates URLs. */
function split(given: string | readonly string[]): string[] {
  const items = typeof given === 'string' ? given.split(/,(?=[^,]*:\/\/)/) : given;
  const urls = items.map((url) => url.replace(/^[\s,]+|[\s,]+$/g, ''));
  for (const url of urls.length ? urls : ['']) checkAddress(url);
  return urls;
}

/** The address is not quoted, because it may contain a key. */
function checkAddress(url: string): void {
  const invalid = (remedy: string) =>
    new TypeError(`invalid address in \`url\` or $RANCH_URL: ${remedy}`);
  if (!/^https?:\/\/[^/,]+(\/|$)/.test(url)) throw invalid('begin it with http:// or https://');
  if (/^\w+:\/\/[^/]*@/.test(url)) throw invalid('remove the user name and password');
}

/** Removes the line break of a key from a file. `fetch` would quote an invalid key in its error. */
function sendable(key: string | undefined): string | undefined {
  if (key === undefined) return undefined;
  if (typeof key === 'string' && /^[ -~]+$/.test(key.trim())) return key.trim();
  throw new TypeError('invalid key: it must be one line of printable ASCII characters');
}

function ownVariable(name: string): string | undefined {
  return named(`$${name}`, currentProcess().env?.[name]);
}

function canonical(url: string): string {
  return new URL(url).href.replace(/\/+$/, '');
}

function readCa(file: string | undefined): string | undefined {
  try {
    return file && readText(file);
  } catch (cause) {
    throw new Error(`cannot load CA certificates from ${file}, which $RANCH_CA names`, { cause });
  }
}

/** The context of this name, or else the current one unless it has an admin key. */
function findContext(name: string | undefined): Context | undefined {
  const { current, contexts } = readContexts();
  const context = contexts.get(name ?? current);
  if (!name) return context?.admin ? undefined : context;
  if (context) return context;
  if (!builtin('fs')) throw new Error('contexts need Node.js');
  const known = [...contexts.keys()].join(', ') || 'none; `ranch login` stores one';
  throw new Error(`no context is named "${name}"; there are: ${known}`);
}

function readContexts(): { current: string; contexts: Map<string, Context> } {
  const [file, none] = [fileOfContexts(), { current: '', contexts: new Map() }];
  if (!file || !builtin('fs')?.existsSync(file)) return none;
  try {
    const text = readText(file)?.trim();
    if (!text) return none;
    const stored = JSON.parse(text);
    const contexts = new Map<string, Context>(Object.entries(stored.contexts));
    const isValid = (it: Context) => typeof it.key === 'string' && canonical(it.url);
    if (stored.ranch_contexts === FORMAT && [...contexts.values()].every(isValid)) {
      return { current: stored.current, contexts };
    }
  } catch {
    // Such an error may quote a key.
  }
  throw new Error(`cannot read the contexts in ${file}: \`ranch context list\` shows why`);
}

function fileOfContexts(): string | undefined {
  const path = builtin('path');
  const below = (variable: string, ...names: string[]) => {
    const base = currentProcess().env?.[variable];
    return base && path?.isAbsolute(base) ? path.join(base, ...names, 'ranch') : undefined;
  };
  const usual = () => {
    const { platform } = currentProcess();
    if (platform === 'win32') return below('APPDATA');
    if (platform === 'darwin') return below('HOME', 'Library', 'Application Support');
    return below('XDG_CONFIG_HOME') ?? below('HOME', '.config');
  };
  const directory = ownVariable('RANCH_CONFIG_DIR') ?? usual();
  return directory && path?.join(directory, 'contexts.json');
}

/** Reads a file that an editor may have saved in UTF-16, or with a byte order mark. */
function readText(file: string): string | undefined {
  const bytes = builtin('fs')?.readFileSync(file);
  if (!bytes) return undefined;
  const [first, second] = bytes;
  const isLittle = first === 0xff || second === 0;
  const isBig = first === 0xfe || first === 0;
  return new TextDecoder(isLittle ? 'utf-16le' : isBig ? 'utf-16be' : 'utf-8').decode(bytes);
}
