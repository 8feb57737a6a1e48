// Chooses the proxy for a router in Node.js, by the same rules as the command line.

import { builtin, currentProcess } from './node.js';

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
  if (!parts || !URL.canParse(`http://${parts[2]}`)) return;
  const proxy = new URL(`http://${parts[2]}`);
  const [user = '', ...password] = parts[1]?.split(':') ?? [];
  return Object.assign(proxy, { username: user, password: password.join(':') });
}

export function isLoopback({ hostname }: URL): boolean {
  return /^(localhost|127(\.\d+){3}|\[::1\])$/.test(hostname);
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
