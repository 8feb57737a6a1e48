// Undoes one change, or what one key has changed in all phexts. Both show a preview first.

import {Refusal} from './client.js';
import {ask} from './dialogs.js';
import {h, plural} from './dom.js';
import {AGES, Files, preview, RESTORED} from './files.js';

/** @typedef {{ p: string, coordinate: string, change?: string, reason?: string }} Listed */

const MINUTES = {'10m': 10, '1h': 60, '1d': 1440};
const WORDS = {
	...RESTORED,
	'changed-later': 'changed since',
	'changed-between': 'only partly undone',
	'moved-here': 'cannot move back',
	missed: 'earlier version gone, or may expire'
};

/** @param {string} title @param {Listed[]} scrolls the first ones @param {number} total */
function section(title, scrolls, total) {
	const rows = scrolls.map(({p, coordinate, change, reason}) => ({
		c: `${p}: ${coordinate}`,
		change: change ?? reason ?? 'missed'
	}));
	return h(
		'div',
		{},
		h('p', {}, `${title}: ${plural(total, 'note')}`),
		total > 0 && preview(rows, total, WORDS)
	);
}

/**
 * What an undo leaves to a person; null if it is complete.
 * @param {{ kept?: { scrolls: Listed[], total: number }, missed?: Listed[],
 *   may_be_incomplete?: boolean }} report
 */
function leftOver({kept = {scrolls: [], total: 0}, missed = [], may_be_incomplete}) {
	const total = kept.total + missed.length;
	const title = 'Not undone; edit each, or restore a version from its history';
	const list = total ? section(title, [...kept.scrolls, ...missed], total) : null;
	const warning = 'The history begins later, so more changes may remain.';
	return may_be_incomplete ? h('div', {}, h('p', {}, warning), list) : list;
}

/** @param {App} app @param {Change} change */
export function undoChange(app, {p, coordinate, revision, op, cause}) {
	const isMove = cause === 'move';
	// A move has two revisions: it writes the target, and then deletes the source.
	const first = isMove && op === 'delete' ? revision - 1 : revision;
	const params = {recursive: true, at: first - 1, until: first + Number(isMove)};
	const files = new Files(app, isMove ? '*' : p, true);
	ask({
		title: `Undo this ${isMove ? 'move' : 'change'}`,
		text: `${isMove ? 'Links' : 'Other notes'} stay as they are. The history keeps the undone version.`,
		action: 'Undo',
		preview: async () => {
			const {changes, total} = await files.range('POST', 'restore/*', params);
			if (!total) throw new Refusal(400, 'There is nothing to undo.');
			// Half of a move's undo would delete the note, or duplicate it.
			if (isMove && total < 2)
				throw new Refusal(403, 'Your key cannot undo both ends of this move.');
			return section('To undo', changes, total);
		},
		run: async (_, progress) => {
			const {scrolls} = await files.range('POST', 'restore/*', params, progress);
			app.say(scrolls ? `Undid the change to ${coordinate}.` : 'There was nothing to undo.');
		}
	});
}

/** @param {App} app @param {Record<string, string>} options the names of keys, by their ids */
export async function undoKey(app, options) {
	const {client, watch} = app;
	const files = new Files(app, '*', true);
	const own = await client.json('identity').catch(() => null);
	const minutes = (Date.now() - Date.parse(watch.recent[0]?.modified ?? '')) / 60_000;
	const value = Object.entries(MINUTES).find(([, most]) => minutes < most)?.[0] ?? '7d';
	const hint = 'An age such as 90s, 10m, 2h or 3d, or a revision.';
	/** Has revisions instead of an age, so that the undo does no more than its preview. */
	let previewed = {};
	ask({
		title: 'Undo a key’s changes',
		text: 'This undoes the work of everybody who uses the key, or a key created with it, in all phexts. What other keys have written stays. The history keeps the undone versions.',
		fields: [
			{name: 'by', label: 'Key', options: {'': 'Choose a key', ...options}, required: true},
			{name: 'since', label: 'Since', value, required: true, suggestions: AGES, hint}
		],
		action: 'Undo all of them',
		isDangerous: true,
		preview: async ({by, since}, isCurrent) => {
			// The form cannot be submitted without a key.
			if (!by) return null;
			const {at, until} = await client.json('diff', {params: {at: since, limit: 0}});
			const params = {recursive: true, by, at, until};
			const report = await files.range('POST', 'restore/*', params);
			const {changes, total, deleted} = report;
			const left = leftOver(report);
			if (isCurrent()) previewed = params;
			if (!total && !left) throw new Refusal(400, 'There is nothing to undo since then.');
			return h(
				'div',
				{},
				by === own?.key_id && h('p', {class: 'bad'}, 'You are signed in with this key.'),
				deleted > 0 && h('p', {class: 'bad'}, `This deletes ${plural(deleted, 'note')}.`),
				section(`Changes by ${options[by]} to undo`, changes, total),
				left
			);
		},
		run: async (_, progress) => {
			const report = await files.range('POST', 'restore/*', previewed, progress);
			const title = `Undid the changes in ${plural(report.scrolls, 'note')}`;
			const left = leftOver(report);
			return left ? () => ask({title, preview: async () => left}) : app.say(`${title}.`);
		}
	});
}
