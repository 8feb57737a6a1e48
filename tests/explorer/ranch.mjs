// Starts a real ranch for the tests: nodes and a router on this machine.

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setDefaultCACertificates } from 'node:tls';
import { promisify } from 'node:util';
import { reservePort } from './ports.mjs';

const START_MS_MAX = 120_000;

/**
 * @typedef {{ nodes?: number, isOpen?: boolean, zones?: string[], hasTls?: boolean }} Layout
 *   In an open ranch, `demo` needs no key. With TLS, the router serves HTTPS.
 */

/** @param {() => Promise<boolean>} condition */
export async function until(condition, msMax = START_MS_MAX) {
  const deadline = Date.now() + msMax;
  while (!(await condition())) {
    if (Date.now() > deadline) throw new Error(`timed out: ${condition}`);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

export class Ranch {
  #process;
  #folder;

  /**
   * @param {import('node:child_process').ChildProcess} process
   * @param {string} folder
   * @param {string} url
   */
  constructor(process, folder, url) {
    this.#process = process;
    this.#folder = folder;
    this.url = url;
    /** Keys of the tenant `demo` and of the administrator. */
    this.keys = { demo: '', admin: '' };
  }

  /**
   * @param {string} binary
   * @param {number} [shards]
   * @param {Layout} [layout]
   */
  static async start(binary, shards = 1, { nodes: count = 3, isOpen, zones, hasTls } = {}) {
    const folder = await mkdtemp(join(tmpdir(), 'explorer-'));
    const listen = await reservePort();
    /** @type {string[]} */
    const nodes = [];
    for (let id = 1; id <= count; id += 1) {
      const addr = `127.0.0.1:${await reservePort()}`;
      nodes.push(
        `[[node]]\nid = ${id}\nname = "node${id}"\naddr = "${addr}"\ndata_dir = "node${id}"\n`,
        zones ? `zone = "${zones[id - 1]}"\n` : '',
      );
    }
    const config = join(folder, 'ranch.toml');
    const router = `[router]\nlisten = "127.0.0.1:${listen}"\n`;
    const write = (tls = '') =>
      writeFile(config, `[cluster]\nshards = ${shards}\n${router}${tls}${nodes.join('')}`);
    await write();
    if (hasTls) {
      const certs = join(folder, 'certs');
      await promisify(execFile)(binary, ['certs', 'init', '--config', config], { cwd: folder });
      setDefaultCACertificates([await readFile(join(certs, 'ca.crt'), 'utf8')]);
      await write(
        `tls_cert = "${certs}/router.crt"\ntls_key = "${certs}/router.key"\n[tls]\ndir = "${certs}"\n`,
      );
    }
    const flags = isOpen ? ['--open'] : [];
    const child = spawn(binary, ['up', ...flags, '--config', config, '--data-dir', folder], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let log = '';
    child.stderr.on('data', (text) => {
      log = (log + text).slice(-2_000);
    });
    const ranch = new Ranch(child, folder, `${hasTls ? 'https' : 'http'}://127.0.0.1:${listen}/`);
    const timer = setTimeout(() => child.kill(), START_MS_MAX);
    let isUp = false;
    for await (const line of createInterface({ input: child.stdout })) {
      isUp = line.startsWith('Ctrl-C');
      if (isUp) break;
    }
    clearTimeout(timer);
    if (!isUp) {
      await ranch.stop();
      throw new Error(`the ranch did not start: ${log}`);
    }
    const key = async (/** @type {string} */ name) =>
      (await readFile(join(folder, `${name}.key`), 'utf8')).trim();
    ranch.keys = { demo: await key('demo'), admin: await key('admin') };
    return ranch;
  }

  async stop() {
    const { exitCode, signalCode } = this.#process;
    if (exitCode === null && signalCode === null && this.#process.kill('SIGINT')) {
      await once(this.#process, 'exit');
    }
    await rm(this.#folder, { recursive: true });
  }

  /**
   * The body of a successful answer.
   * @param {string} path below /api/v2
   * @param {RequestInit} [init]
   */
  async api(path, init = {}, key = path.startsWith('admin/') ? this.keys.admin : this.keys.demo) {
    const headers = { authorization: `Bearer ${key}`, ...init.headers };
    const answer = await fetch(`${this.url}api/v2/${path}`, { ...init, headers });
    // Unlike `text()`, this keeps a byte order mark.
    const text = Buffer.from(await answer.arrayBuffer()).toString();
    if (!answer.ok) throw new Error(`${path}: ${answer.status} ${text}`);
    return text;
  }

  /**
   * @param {string} p
   * @param {Record<string, string>} texts by address
   */
  async write(p, texts, key = this.keys.demo) {
    const ops = Object.entries(texts).map(([c, text]) => ({ op: 'write', p, c, text }));
    await this.api('batch', { method: 'POST', body: JSON.stringify({ ops }) }, key);
  }

  /** Waits until all nodes are up, and kills the one that leads the first shard. */
  async killLeader() {
    await until(async () => JSON.parse(await this.api('admin/cluster')).status === 'ok');
    const { shards } = JSON.parse(await this.api('admin/cluster'));
    await this.kill(shards[0].leader);
  }

  /**
   * Sends a signal to a node, and returns its process id.
   * @param {number} id
   */
  async kill(id, signal = 'SIGKILL') {
    let pid = 0;
    // On a busy machine, the node may be too late for one status.
    await until(async () => {
      const { nodes } = JSON.parse(await this.api('admin/cluster'));
      ({ pid } = nodes.find((/** @type {{ id: number }} */ node) => node.id === id));
      return Boolean(pid);
    });
    process.kill(pid, signal);
    return pid;
  }

  /** A path that is removed with the ranch. @param {string} name */
  file(name) {
    return join(this.#folder, name);
  }

  /** Runs the command line as the administrator. @param {...string} args */
  async command(...args) {
    const env = { RANCH_URL: this.url, RANCH_ADMIN_KEY: this.keys.admin };
    await promisify(execFile)(this.#process.spawnfile, args, { env });
  }
}
