// Lists the deleted notes of a folder, and brings them back. Notes that were deleted together, such
// as a folder's, come back with one action.

import {perform} from './action.js';
import {ancestors, encode, selector} from './address.js';
import {Refusal} from './client.js';
import {ask} from './dialogs.js';
import {button, bytes, count, h, note, plural, replace, time} from './dom.js';

/** Entries in one response, and in all. */
const [PAGE, LISTED_MAX] = [10_000, 100_000];
/** Notes that are added to the dialog at a time. */
const ROWS = 200;
/** The longest pause between the steps of one deletion, in milliseconds. */
const STEP_MS_MAX = 2000;
/** Notes that are restored concurrently. Browsers have six connections to a server. */
const LANES = 4;

/** @typedef {{ coordinate: string, size: number, revision: number, modified: string, cause?: string }} Deleted */

/** The deletions of several notes, the latest first. @param {Deleted[]} notes */
function deletions(notes) {
	const timed = notes.map(entry => ({entry, ms: Date.parse(entry.modified)}));
	/** @type {Deleted[][]} */
	const groups = [];
	let later = Infinity;
	for (const {entry, ms} of timed.sort((a, b) => b.ms - a.ms)) {
		if (entry.cause === 'expiry') continue;
		if (later - ms > STEP_MS_MAX) groups.push([]);
		groups.at(-1)?.push(entry);
		later = ms;
	}
	return groups.filter(group => group.length > 1);
}

/** The innermost folder that has all notes. @param {Deleted[]} notes */
const commonFolder = notes =>
	notes
		.map(({coordinate}) => ancestors(coordinate))
		.reduce((shared, folders) => shared.filter((folder, i) => folder === folders[i]))
		.at(-1);

/**
 * Restores note by note, because a folder's restore would also undo what was written since.
 * @param {Files} files
 * @param {Deleted[]} notes
 * @param {Job} job
 * @returns {Promise<string>} the result
 */
async function restore(files, notes, job) {
	const queue = [...notes];
	let [restored, taken, lost] = [0, 0, 0];
	const lane = async () => {
		for (let next = queue.pop(); next; next = queue.pop()) {
			try {
				await files.restore(job, next.coordinate, next.revision);
				restored += 1;
			} catch (error) {
				const status = error instanceof Refusal ? error.status : 0;
				if (status === 412) taken += 1;
				else if (status === 410) lost += 1;
				else {
					queue.length = 0;
					throw error;
				}
			}
			job.progress(`${count(restored)} of ${plural(notes.length, 'note')} …`);
		}
	};
	for (const ended of await Promise.allSettled(Array.from({length: LANES}, lane)))
		if (ended.status === 'rejected') throw ended.reason;
	const sentences = [
		restored && `Restored ${notes.length > 1 ? plural(restored, 'note') : notes[0]?.coordinate}.`,
		taken && `Left ${plural(taken, 'note')} alone, because a note of the same name exists.`,
		lost && `The history no longer has ${plural(lost, 'note')}.`
	];
	return sentences.filter(Boolean).join(' ');
}

/**
 * @param {App} app
 * @param {string} p
 * @param {string} folder
 * @param {Files | null} files null if the key can only read
 */
export function showDeleted(app, p, folder, files) {
	const list = h('ul', {class: 'rows'});
	/** @type {(title: HTMLElement, size: string, notes: Deleted[]) => HTMLElement} */
	const row = (title, size, notes) => {
		const facts = h('span', {}, `${size}, deleted `, time(notes[0]?.modified ?? ''));
		const status = h('span', {role: 'status'});
		const name = `Restore ${notes.length > 1 ? `all ${size} in ` : ''}${title.textContent}`;
		let isRunning = false;
		const work = async (/** @type {Job} */ job) => {
			const result = files && (await restore(files, notes, job));
			replace(facts, result);
			// This also ends the message that offers to undo the deletion.
			app.say((!list.isConnected && result) || '');
		};
		const click = async () => {
			if (isRunning) return;
			isRunning = true;
			await perform(name, work, {into: status});
			isRunning = false;
		};
		const action = button(notes.length > 1 ? 'Restore all' : 'Restore', click, {
			'aria-label': name
		});
		return h('li', {}, title, facts, status, files && action);
	};
	/** @param {Deleted[]} notes */
	const add = notes => {
		for (const entry of notes.slice(0, ROWS)) {
			const href = app.href(p, entry.coordinate, {at: String(entry.revision)});
			const click = () => list.closest('dialog')?.close();
			list.append(
				row(h('a', {href, dir: 'auto', click}, entry.coordinate), bytes(entry.size), [entry])
			);
		}
		const more = button('More', () => {
			more.parentElement?.remove();
			add(notes.slice(ROWS));
		});
		if (notes.length > ROWS) list.append(h('li', {}, more));
	};
	ask({
		title: `Deleted notes in ${folder || p}`,
		preview: async (_values, _isCurrent, job) => {
			const client = app.client.within(job);
			/** @type {Deleted[]} */
			let notes = [];
			let after = '';
			do {
				const params = {p, deleted: true, limit: PAGE, after};
				const {results, next} = await client.json(`list/${encode(selector(folder))}`, {params});
				notes = notes.concat(results.filter((/** @type {Deleted} */ {cause}) => cause !== 'move'));
				after = next;
			} while (after && notes.length < LISTED_MAX);
			if (!notes.length) return note('The history has no deleted notes here.');
			for (const group of deletions(notes).slice(0, ROWS)) {
				const title = h('b', {dir: 'auto'}, commonFolder(group) || p);
				list.append(row(title, plural(group.length, 'note'), group));
			}
			add(notes);
			const rest = `These are the first ${count(notes.length)}. Open a folder’s list for the others.`;
			return h('div', {}, list, after ? h('p', {}, rest) : null);
		}
	});
}
