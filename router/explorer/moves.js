// Finds out where a scroll went. A move writes the target and then deletes the source, with
// consecutive revisions.

import {encode} from './address.js';

/** Versions that are searched for a move, if another scroll has taken the address since. */
const VERSIONS_MAX = 200;

/**
 * Null unless a scroll has left its address. `to` is missing if the key cannot see the target.
 * @param {Client} client
 * @param {NoteAddress} note
 * @param {number} [revision] of the scroll; without it, only the address's last change counts
 * @returns {Promise<{ to?: NoteAddress } | null>}
 */
export async function movedAway(client, {tenant, p, address}, revision = 0) {
	const ask = (/** @type {string} */ path, /** @type {RequestOptions['params']} */ params) =>
		client.json(path, {params: {tenant, ...params}}).catch(error => {
			if (error.status === 404 || error.status === 410) return {};
			throw error;
		});
	/** @type {{ results?: Version[] }} */
	const {results} = await ask(`history/${encode(address)}`, {
		p,
		limit: revision ? VERSIONS_MAX : 1
	});
	// A later restore, or a move to this address, may have brought the scroll back.
	const last = results?.find(
		version => version.revision > revision && /move|restore/.test(version.cause ?? '')
	);
	if (last?.op !== 'delete' || last.cause !== 'move') return null;
	/** @type {{ changes?: Change[] }} */
	const {changes} = await ask('watch', {from: last.revision - 2, every: true, wait: 0});
	const target = changes?.find(change => change.revision === last.revision - 1);
	return {
		to: target?.cause === 'move' ? {tenant, p: target.p, address: target.coordinate} : undefined
	};
}
