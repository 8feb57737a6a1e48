// Finds out where a scroll went. A move writes the target and then deletes the source, with
// consecutive revisions.

import {encode} from './address.js';

/** Versions that are searched for a move, if another scroll has taken the address since. */
const VERSIONS_MAX = 200;

/**
 * The deletion with which a scroll has left its address, unless a restore has brought it back.
 * Later deletions concern other scrolls that have taken the address.
 * @param {Version[]} versions newest first, all later than the scroll's
 */
function departure(versions) {
	const restored = versions.findIndex(({op, cause}) => op !== 'delete' && cause === 'restore');
	return (restored < 0 ? versions : versions.slice(0, restored)).findLast(it => it.op === 'delete');
}

/**
 * Null unless a scroll has left its address. `to` is where all its moves have led, which may be that
 * address again. It is missing if the key cannot see a target. `isDeleted` says that the scroll has
 * ended there, so any scroll at that address is another one.
 * @param {Client} client
 * @param {NoteAddress} note
 * @param {number} [revision] of the scroll; without it, only the address's last change counts
 * @returns {Promise<{ to?: NoteAddress, isDeleted?: boolean } | null>}
 */
export async function movedAway(client, {tenant, p, address}, revision = 0) {
	const ask = (/** @type {string} */ path, /** @type {RequestOptions['params']} */ params) =>
		client.json(path, {params: {tenant, ...params}}).catch(error => {
			if (error.status === 404 || error.status === 410) return {};
			throw error;
		});
	/** @type {{ results?: Version[] }} */
	const {results = []} = await ask(`history/${encode(address)}`, {
		p,
		limit: revision ? VERSIONS_MAX : 1
	});
	const later = results.filter(version => version.revision > revision);
	const left = departure(later);
	if (left?.cause !== 'move') {
		const hasMoved = later.some(({op, cause}) => op === 'delete' && cause === 'move');
		if (left && revision > 0) return {to: {tenant, p, address}, isDeleted: true};
		return hasMoved ? {to: {tenant, p, address}} : null;
	}
	/** @type {{ changes?: Change[] }} */
	const {changes} = await ask('watch', {from: left.revision - 2, every: true, wait: 0});
	const target = changes?.find(change => change.revision === left.revision - 1);
	if (target?.cause !== 'move') return {};
	const to = {tenant, p: target.p, address: target.coordinate};
	return (revision > 0 && (await movedAway(client, to, target.revision))) || {to};
}
