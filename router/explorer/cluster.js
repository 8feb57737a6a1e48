// The page for administrators: nodes, shards with their replicas, and tenants.

import { Refusal } from './client.js';
import { bytes, count, h, plural, replace, time, update } from './dom.js';
import { format } from './route.js';

/** @typedef {import('./main.js').App} App */
/** @typedef {{ id: number, name: string, addr: string, state: string, duty: string, version: string }} Node_ */
/** @typedef {{ id: number, leader: number | null, replicas: number[], term: number, lag: number | null }} Shard */
/** @typedef {{ tenant_id: string, status: string, shard: number, quota_mb: number | null, keys: number }} Tenant */

const REFRESH_MS = 5000;
/** Tenants whose usage is asked for, and requests for it at a time. */
const USAGE_MAX = 200;
const USAGE_AT_ONCE = 4;

export class ClusterView {
  #app;
  #timer = 0;
  /** @type {Tenant[]} */
  #tenants = [];
  /** A part of the ids of the listed tenants. */
  #filter = '';
  /** @type {Map<string, any>} */
  #usage = new Map();

  /** @param {App} app */
  constructor(app) {
    this.#app = app;
    this.cluster = h('section', {});
    this.tenants = h('section', { 'aria-labelledby': 'tenants' });
    this.element = h('main', { class: 'cluster' }, this.cluster, this.tenants);
  }

  async show() {
    clearTimeout(this.#timer);
    const { client } = this.#app;
    try {
      const [cluster, { tenants }] = await Promise.all([
        client.json('admin/cluster'),
        client.json('admin/tenants'),
      ]);
      this.#drawCluster(cluster);
      this.#tenants = tenants;
      const wanted = this.#drawTenants().slice(0, USAGE_MAX);
      const next = async () => {
        for (let tenant = wanted.shift(); tenant; tenant = wanted.shift()) {
          const path = `admin/tenants/${encodeURIComponent(tenant.tenant_id)}/stats`;
          // A tenant can vanish meanwhile; its row then has no usage.
          const stats = await client.json(path).catch(() => null);
          this.#usage.set(tenant.tenant_id, stats);
        }
      };
      await Promise.all(Array.from({ length: USAGE_AT_ONCE }, next));
      this.#drawTenants();
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      replace(this.cluster, h('h1', {}, 'Cluster'), h('p', { class: 'note' }, error.message));
    }
    this.#timer = window.setTimeout(() => {
      if (this.element.isConnected && !document.hidden) this.show();
      else
        this.#timer = window.setTimeout(() => this.element.isConnected && this.show(), REFRESH_MS);
    }, REFRESH_MS);
  }

  /** @param {{ name: string, status: string, nodes: Node_[], meta: Shard | null, shards: Shard[], problems: string[], notes: string[] }} cluster */
  #drawCluster({ name, status, nodes, meta, shards, problems, notes }) {
    const heads = nodes.map(({ name, addr, state, duty, version }) =>
      h(
        'th',
        { scope: 'col', class: state },
        name,
        h('small', {}, duty === 'serving' ? state : `${state}, ${duty}`),
        h('small', {}, addr),
        h('small', {}, `version ${version}`),
      ),
    );
    const rows = [...(meta ? [meta] : []), ...shards].map((shard) => {
      const cells = nodes.map(({ id, state }) => {
        const leads = shard.leader === id;
        const has = shard.replicas.includes(id);
        return h(
          'td',
          { class: !has ? 'without' : leads ? 'leads' : state },
          leads ? 'leader' : has ? 'copy' : '–',
        );
      });
      const down = nodes.filter(({ id, state }) => state !== 'up' && shard.replicas.includes(id));
      const faults = [
        shard.lag === null && 'no leader',
        down.length && `${down.length} unavailable`,
        shard.lag && `${count(shard.lag)} behind`,
      ];
      return h(
        'tr',
        {},
        h('th', { scope: 'row' }, shard.id ? `Shard ${shard.id}` : 'Meta group'),
        ...cells,
        h('td', {}, faults.filter(Boolean).join(', ') || 'in step'),
        h('td', { class: 'number' }, shard.term),
      );
    });
    const head = h(
      'tr',
      {},
      h('th', { scope: 'col' }, 'Group'),
      ...heads,
      h('th', { scope: 'col' }, 'Replicas'),
      h('th', { scope: 'col', class: 'number' }, 'Term'),
    );
    update(
      this.cluster,
      h('header', {}, h('h1', {}, name), h('p', { class: `state ${status}` }, status)),
      problems.length > 0 &&
        h('ul', { class: 'problems' }, ...problems.map((text) => h('li', {}, text))),
      notes.length > 0 && h('ul', { class: 'notes' }, ...notes.map((text) => h('li', {}, text))),
      h(
        'div',
        { class: 'wide', role: 'region', tabindex: 0, 'aria-label': 'Groups' },
        h('table', { class: 'groups' }, h('thead', {}, head), h('tbody', {}, ...rows)),
      ),
    );
  }

  /** @param {string} text */
  filter(text) {
    this.#filter = text.trim().toLowerCase();
    if (this.#tenants.length) this.#drawTenants();
  }

  focus() {
    this.tenants.querySelector('a')?.focus();
  }

  /** Returns the tenants that are listed. */
  #drawTenants() {
    const tenants = this.#tenants.filter(({ tenant_id: id }) => id.includes(this.#filter));
    const rows = tenants.map((tenant) => {
      const id = tenant.tenant_id;
      const usage = this.#usage.get(id);
      const quota = tenant.quota_mb === null ? 'no quota' : `of ${count(tenant.quota_mb)} MB`;
      const name =
        tenant.status === 'active' ? h('a', { href: format({ params: { tenant: id } }) }, id) : id;
      const number = (/** @type {string | number | undefined} */ value) =>
        h('td', { class: 'number' }, value ?? '–');
      return h(
        'tr',
        {},
        h('th', { scope: 'row' }, name),
        h('td', {}, tenant.status),
        number(usage && bytes(usage.storage_used_bytes)),
        h('td', {}, quota),
        number(usage && count(usage.scrolls)),
        number(usage && count(usage.phexts)),
        number(usage && count(usage.api_calls_today)),
        h('td', {}, usage?.last_active ? time(usage.last_active) : '–'),
        number(tenant.shard),
      );
    });
    const names = [
      'Tenant',
      'Status',
      'Stored',
      'Quota',
      'Scrolls',
      'Phexts',
      'Calls today',
      'Active',
      'Shard',
    ];
    const numeric = new Set(['Stored', 'Scrolls', 'Phexts', 'Calls today', 'Shard']);
    const head = names.map((name) =>
      h('th', { scope: 'col', class: numeric.has(name) ? 'number' : null }, name),
    );
    update(
      this.tenants,
      h(
        'header',
        {},
        h('h2', { id: 'tenants' }, 'Tenants'),
        h(
          'p',
          { class: 'summary' },
          this.#filter && `${count(tenants.length)} of `,
          plural(this.#tenants.length, 'tenant'),
        ),
      ),
      h(
        'div',
        { class: 'wide', role: 'region', tabindex: 0, 'aria-label': 'List of tenants' },
        h('table', {}, h('thead', {}, h('tr', {}, ...head)), h('tbody', {}, ...rows)),
      ),
    );
    return tenants;
  }
}
