// Lists the deleted notes of a folder, and brings them back. Notes that were deleted together, such
// as a folder's, come back with one action. The list follows the state while it is open.

import {perform} from './action.js';
import {ancestors, encode, selector} from './address.js';
import {Refusal} from './client.js';
import {ask} from './dialogs.js';
import {button, bytes, count, h, note, plural, replace, time, update} from './dom.js';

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
 * The deleted notes of a folder, and whether there are more.
 * @param {Client} client
 * @param {string} p
 * @param {string} folder
 */
async function listed(client, p, folder) {
	/** @type {Deleted[]} */
	let notes = [];
	let after = '';
	do {
		const params = {p, deleted: true, limit: PAGE, after};
		const {results, next} = await client.json(`list/${encode(selector(folder))}`, {params});
		notes = notes.concat(results.filter((/** @type {Deleted} */ {cause}) => cause !== 'move'));
		after = next;
	} while (after && notes.length < LISTED_MAX);
	return {notes, isCut: Boolean(after)};
}

/**
 * @param {App} app
 * @param {string} p
 * @param {string} folder
 * @param {Files | null} files null if the key can only read
 * @param {string} [text]
 */
export function showDeleted(app, p, folder, files, text) {
	const status = h('p', {role: 'status', tabindex: -1});
	const element = h('div');
	let [found, shownMax, turn] = [{notes: /** @type {Deleted[]} */ ([]), isCut: false}, ROWS, 0];
	/** The notes that are being restored. @type {Set<string>} */
	const busy = new Set();
	/** @type {(name: string, notes: Deleted[]) => Promise<void>} */
	const bringBack = async (name, notes) => {
		const free = notes.filter(({coordinate}) => !busy.has(coordinate));
		if (!files || !free.length) return;
		const work = async (/** @type {Job} */ job) => {
			const result = await restore(files, free, job);
			await app.state.settle();
			replace(status, result);
			// The button is gone.
			if (!dialog.contains(document.activeElement)) status.focus();
			// This also ends the message that offers to undo the deletion.
			app.say(dialog.open ? '' : result);
		};
		for (const {coordinate} of free) busy.add(coordinate);
		await perform(name, work, {into: status});
		for (const {coordinate} of free) busy.delete(coordinate);
	};
	/** @type {(title: HTMLElement, size: string, notes: Deleted[]) => HTMLElement} */
	const row = (title, size, notes) => {
		const facts = h('span', {}, `${size}, deleted `, time(notes[0]?.modified ?? ''));
		const name = `Restore ${notes.length > 1 ? `all ${size} in ` : ''}${title.textContent}`;
		const action = button(
			notes.length > 1 ? 'Restore all' : 'Restore',
			() => bringBack(name, notes),
			{
				'aria-label': name,
				'data-key': notes.reduce((sum, {revision}) => sum + revision, 0)
			}
		);
		return h('li', {}, title, facts, files && action);
	};
	const draw = () => {
		const {notes, isCut} = found;
		if (!notes.length) return update(element, note('The history has no deleted notes here.'));
		const groups = deletions(notes)
			.slice(0, ROWS)
			.map(all =>
				row(h('b', {dir: 'auto'}, commonFolder(all) || p), plural(all.length, 'note'), all)
			);
		const rows = notes.slice(0, shownMax).map(entry => {
			const href = app.href(p, entry.coordinate, {at: String(entry.revision)});
			const title = h('a', {href, dir: 'auto', click: () => dialog.close()}, entry.coordinate);
			return row(title, bytes(entry.size), [entry]);
		});
		const showMore = () => {
			shownMax += ROWS;
			draw();
		};
		const more =
			notes.length > shownMax && h('li', {}, button('More', showMore, {'data-key': 'more'}));
		const rest = `These are the first ${count(notes.length)}. Open a folder’s list for the others.`;
		update(element, h('ul', {class: 'rows'}, ...groups, ...rows, more), isCut && h('p', {}, rest));
	};
	/** @param {Client} client */
	const load = async client => {
		turn += 1;
		const [own, now] = [turn, await listed(client, p, folder)];
		if (own === turn) found = now;
		if (own === turn) draw();
		return null;
	};
	const dialog = ask({
		title: `Deleted notes in ${folder || p}`,
		text,
		fields: [element, status],
		preview: (_values, _isCurrent, job) => load(app.client.within(job))
	});
	const concerns = (/** @type {Change} */ change) => change.p === p;
	dialog.addEventListener('close', app.state.follow({concerns, refresh: () => load(app.client)}));
}
