// Undoes one change, or what one key has changed in all phexts. Both show a preview first.

import {encode} from './address.js';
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
	'moved-here': 'cannot move back'
};

/** @param {string} title @param {Listed[]} scrolls the first ones @param {number} total */
function section(title, scrolls, total) {
	const rows = scrolls.map(({p, coordinate, change, reason}) => ({
		c: `${p}: ${coordinate}`,
		change: change ?? reason ?? ''
	}));
	return h(
		'div',
		{},
		h('p', {}, `${title}: ${plural(total, 'note')}`),
		total > 0 && preview(rows, total, WORDS)
	);
}

/** @param {{ scrolls: Listed[], total: number }} kept */
const keptSection = kept => section('Kept, because of later changes', kept.scrolls, kept.total);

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

/**
 * A key's label and id. Only the history has labels.
 * @param {Client} client
 * @param {Change} change
 */
async function keyName(client, {p, coordinate, revision, key_id: id = ''}) {
	const params = {p, after: revision + 1, limit: 1};
	const history = await client.json(`history/${encode(coordinate)}`, {params}).catch(() => null);
	const version = history?.results[0];
	return version?.key_id === id && version.key_label ? `${version.key_label} (${id})` : id;
}

/** Offers the keys that have made the recent changes. @param {App} app */
export async function undoKey(app) {
	const {client, watch} = app;
	const files = new Files(app, '*', true);
	const latest = watch.recent.filter(
		({key_id: id}, i, all) => id && all.findIndex(other => other.key_id === id) === i
	);
	const [own, ...names] = await Promise.all([
		client.json('identity').catch(() => null),
		...latest.map(change => keyName(client, change))
	]);
	const options = Object.fromEntries(latest.map(({key_id: id}, i) => [id, names[i]]));
	const minutes = (Date.now() - Date.parse(latest[0]?.modified ?? '')) / 60_000;
	const value = Object.entries(MINUTES).find(([, most]) => minutes < most)?.[0] ?? '7d';
	const hint = 'An age such as 90s, 10m, 2h or 3d, or a revision.';
	/** Has revisions instead of an age, so that the undo does no more than its preview. */
	let previewed = {};
	ask({
		title: 'Undo a key’s changes',
		text: 'This undoes the work of everybody who uses the key, in all phexts. What other keys have written stays. The history keeps the undone versions.',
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
			const {changes, total, deleted, kept} = await files.range('POST', 'restore/*', params);
			if (isCurrent()) previewed = params;
			if (!total && !kept) throw new Refusal(400, 'There is nothing to undo since then.');
			return h(
				'div',
				{},
				by === own?.key_id && h('p', {class: 'bad'}, 'You are signed in with this key.'),
				deleted > 0 && h('p', {class: 'bad'}, `This deletes ${plural(deleted, 'note')}.`),
				section(`Changes by ${options[by]} to undo`, changes, total),
				kept && keptSection(kept)
			);
		},
		run: async (_, progress) => {
			const {scrolls, kept} = await files.range('POST', 'restore/*', previewed, progress);
			const title = `Undid the changes in ${plural(scrolls, 'note')}`;
			return kept
				? () => ask({title, preview: async () => keptSection(kept)})
				: app.say(`${title}.`);
		}
	});
}
