// Tenants and keys for the tests of what happens to a person's work.

import { until } from './ranch.mjs';
import { ranch } from './real.mjs';

let count = 0;

/** A new tenant with the phext `p`. Its first key stays with the test, which gives others to pages. */
export class Owner {
  /** @param {string} id @param {string} key */
  constructor(id, key) {
    this.id = id;
    this.key = key;
  }

  /** @param {Record<string, string>} texts by address */
  static async with(texts) {
    count += 1;
    const body = JSON.stringify({ tenant_id: `owner${count}` });
    const added = JSON.parse(await ranch.api('admin/tenants/add', { method: 'POST', body }));
    const owner = new Owner(added.tenant_id, added.api_key);
    await owner.write(texts);
    return owner;
  }

  /** @param {string} path @param {string} [method] @param {BodyInit} [body] */
  api(path, method, body) {
    return ranch.api(path, { method, body }, this.key);
  }

  /** @param {Record<string, string>} texts */
  write(texts, key = this.key) {
    return ranch.write('p', texts, key);
  }

  /** @returns {Promise<Record<string, string>>} all texts of `p`, by address */
  async texts() {
    const names = (await this.api('list?p=p')).split('\n').filter(Boolean);
    const read = (/** @type {string} */ name) =>
      this.api(`files/${name.split('/').map(encodeURIComponent).join('/')}?p=p`);
    const texts = [];
    for (const name of names) texts.push([name, await read(name)]);
    return Object.fromEntries(texts);
  }

  /** @returns {Promise<{ api_key: string, key_id: string }>} */
  async newKey(options = {}) {
    const body = JSON.stringify({ role: 'rw', ...options });
    return JSON.parse(await ranch.api(`admin/tenants/${this.id}/keys`, { method: 'POST', body }));
  }

  /** @param {{ api_key: string, key_id: string }} key */
  async revoke({ api_key: key, key_id: id }) {
    await ranch.api(`admin/tenants/${this.id}/keys/${id}`, { method: 'DELETE' });
    await until(() =>
      ranch.api('identity', {}, key).then(
        () => false,
        () => true,
      ),
    );
  }
}
