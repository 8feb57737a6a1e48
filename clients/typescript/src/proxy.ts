// Chooses the proxy for a router in Node.js, by the same rules as the command line.

import { builtin, currentProcess } from './node.js';

/** The last invalid setting that caused a warning. A program may create many clients. */
let warnedAbout: string | undefined;

/**
 * The proxy that the environment names for a URL, even if that is on loopback. Other runtimes and
 * other kinds of proxies are left to `fetch`.
 */
export function proxyFor(router: URL): URL | undefined {
  const { versions = {} } = currentProcess();
  if (router.protocol !== 'https:' || !builtin('net') || versions.deno || versions.bun) return;
  const entries = variable('no_proxy').toLowerCase().split(/[, ]/);
  if (entries.some((entry) => isException(entry, router))) return;
  const parts = /^(?:http:\/\/|(?!.*:\/\/))(?:(.*)@)?(.+)$/i.exec(variable('https_proxy'));
  if (!parts) return;
  if (!URL.canParse(`http://${parts[2]}`)) {
    warnOfInvalid(parts[0]);
    return;
  }
  const proxy = new URL(`http://${parts[2]}`);
  const [user = '', ...password] = parts[1]?.split(':') ?? [];
  return Object.assign(proxy, { username: user, password: password.join(':') });
}

export function isLoopback({ hostname }: URL): boolean {
  return /^(localhost|127(\.\d+){3}|\[::1\])$/.test(hostname);
}

/** Does not quote the setting, because it may contain a password. */
function warnOfInvalid(setting: string): void {
  if (setting === warnedAbout) return;
  warnedAbout = setting;
  const name = currentProcess().env?.https_proxy ? 'https_proxy' : 'HTTPS_PROXY';
  currentProcess().emitWarning?.(
    `ignoring the invalid proxy in ${name}: write it as http://[USER:PASSWORD@]HOST[:PORT]`,
  );
}

function variable(name: string): string {
  const { env = {} } = currentProcess();
  return env[name] || env[name.toUpperCase()] || '';
}

/** Whether an entry of `NO_PROXY` names a router's host, its domain or its network. */
function isException(entry: string, { hostname, port }: URL): boolean {
  if (entry === '*') return true;
  const server = entry.replace(/^(.*:\/\/)?[*.]*/, '').replace(new RegExp(`:${port || 443}$`), '');
  const [named, host] = [server.replace(/[[\]]/g, ''), hostname.replace(/[[\]]/g, '')];
  const net = builtin('net');
  const version = net?.isIP(host);
  if (!net || !version) return named !== '' && `.${host}`.endsWith(`.${named}`);
  const bitsMax = version === 4 ? 32 : 128;
  const [, address = '', bits = bitsMax] = /^([^/]*)(?:\/(\d+))?$/.exec(named) ?? [];
  if (net.isIP(address) !== version || Number(bits) > bitsMax) return false;
  const network = new net.BlockList();
  network.addSubnet(address, Number(bits), `ipv${version}`);
  return network.check(host, `ipv${version}`);
}
