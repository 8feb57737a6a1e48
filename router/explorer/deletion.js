// Deletes a note, a folder or a phext after a question, and offers to undo that.

import {perform} from './action.js';
import {encode, selector} from './address.js';
import {Refusal} from './client.js';
import {ask} from './dialogs.js';
import {button, plural} from './dom.js';
import {isFolder} from './files.js';
import {preview} from './preview.js';
import {unchangedSince} from './scroll.js';

/** @param {App} app @param {Files} files @param {NoteAddress} note its address is '' for the phext */
export function askToDelete({client, say}, files, {tenant, p, address}) {
	const path = `delete/${encode(selector(address)) || '*'}`;
	/** Of the scroll in the preview. Nobody means to delete a version that came later. */
	let seen = 0;
	/** The last two. @type {(job: Job) => Promise<Version[]>} */
	const versions = async job => {
		const params = {tenant, p, limit: 2};
		return (await client.within(job).json(`history/${encode(address)}`, {params})).results;
	};
	/** @param {(job: Job) => Promise<string>} restore returns what has come back */
	const undoButton = restore => {
		const undo = async (/** @type {Job} */ job) => {
			try {
				say(`Restored ${await restore(job)}.`);
			} catch (error) {
				if (!isFolder(address) || !files.isOvertaken(error)) throw error;
				files.deleted(address, 'Not all notes can come back. Restore the others here.');
			}
		};
		return button('Undo', () => perform('Undo the deletion', undo));
	};
	/** @param {Job} job */
	const deleteAll = async job => {
		const {
			scrolls,
			undo_at: at,
			undoable
		} = await files.apply(job, 'DELETE', path, {recursive: true});
		const undo = undoButton(async own => {
			const params = {recursive: true, at, operation: true};
			return plural((await files.apply(own, 'POST', 'restore/*', params)).scrolls, 'note');
		});
		const warning = undoable === false ? ' The history cannot bring them all back.' : '';
		say(`Deleted ${plural(scrolls, 'note')}.${warning}`, undoable && undo);
	};
	/** @param {Job} job */
	const deleteOne = async job => {
		await files.act(job, 'DELETE', `delete/${encode(address)}`, {}, unchangedSince(seen));
		const undo = undoButton(own => files.restore(own, address, seen).then(() => address));
		const kept = await versions(job).catch(() => []);
		const isKept = kept.some(({revision, dropped}) => revision === seen && !dropped);
		say(`Deleted ${address}.`, isKept ? undo : undefined);
	};
	ask({
		title: `Delete ${address || p}`,
		text: 'You can bring it back from the deleted notes as long as the history keeps it.',
		// The history may be too short for a whole phext.
		confirm: address ? '' : p,
		action: 'Delete',
		isDangerous: true,
		preview: async (_values, _isCurrent, job) => {
			if (isFolder(address)) {
				const {changes, total} = await files.plan(job, 'DELETE', path, {recursive: true});
				return preview(changes, total, {deleted: 'deleted'});
			}
			const [newest] = await versions(job);
			if (!newest || newest.op === 'delete') throw new Refusal(404, 'There is no such note.');
			seen = newest.revision;
			return null;
		},
		run: (_, job) => (isFolder(address) ? deleteAll(job) : deleteOne(job))
	});
}
