// What the key may change, so that the page offers no action that would be refused.

import {Refusal} from './client.js';

export class Permissions {
	#client;
	/** Responses by key, tenant and address. @type {Map<string, Promise<Permission>>} */
	#known = new Map();

	/** @param {Client} client */
	constructor(client) {
		this.#client = client;
	}

	/** @param {{ p?: string, c?: string }} params */
	#ask(params) {
		const name = JSON.stringify([this.#client.keys, this.#client.tenant, params]);
		const answer =
			this.#known.get(name) ??
			this.#client.json('permissions', {params}).catch(error => {
				if (!(error instanceof Refusal) || error.isTemporary || error.code === 'tenant-disabled')
					this.#known.delete(name);
				// If in doubt, offer the action. The server checks it anyway.
				return {write: true, scoped: false, isGuess: true};
			});
		this.#known.set(name, answer);
		return answer;
	}

	/** Whether the key may see only a part of the tenant. */
	async isScoped() {
		const {scoped, isGuess} = await this.#ask({});
		return scoped || Boolean(isGuess);
	}

	/**
	 * Whether the key may write a scroll, or without an address, any scroll.
	 * @param {string} p
	 * @param {string} [address]
	 */
	async mayWrite(p, address) {
		const {write, scoped} = await this.#ask({});
		return write && (!scoped || !address || (await this.#ask({p, c: address})).write);
	}
}
