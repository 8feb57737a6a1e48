// Undoes one change, a folder's changes, or one key's in all phexts. Each shows a preview first.

import {encode, selector} from './address.js';
import {Refusal} from './client.js';
import {ask} from './dialogs.js';
import {count, h, plural} from './dom.js';
import {Files, preview} from './files.js';

/** @typedef {{ p: string, coordinate: string, change?: string, reason?: string }} Listed */

/** @type {Record<string, string>} */
const AGES = {
	'10m': '10 minutes ago',
	'1h': '1 hour ago',
	'1d': '1 day ago',
	'7d': '1 week ago'
};
const RESTORED = {
	created: 'comes back',
	replaced: 'gets its old text',
	deleted: 'is deleted'
};
const WHEN = new Intl.DateTimeFormat(undefined, {dateStyle: 'medium', timeStyle: 'short'});
/** Notes that are counted before the chosen period. */
const EARLIER_MAX = 1000;
const WORDS = {
	...RESTORED,
	'changed-later': 'changed since',
	'changed-between': 'only partly undone',
	'moved-here': 'cannot move back',
	missed: 'earlier version gone, or may expire'
};

/** The undo of a key's edits keeps the later edits of others, so a note may not get its old text. */
const KEY_WORDS = {...WORDS, replaced: 'loses this key’s edits'};

/** A typed age, revision or local time, as the API takes it. @param {string} typed */
function momentOf(typed) {
	const local = new Date(typed.replace(' ', 'T') + (/^[\d-]{10}$/.test(typed) ? 'T00:00' : ''));
	return /^\d{4}-/.test(typed) && local.getTime() ? local.toISOString() : typed;
}

/**
 * @param {string} title
 * @param {Listed[]} scrolls the first ones
 * @param {number} total
 */
function section(title, scrolls, total, words = KEY_WORDS) {
	const rows = scrolls.map(({p, coordinate, change, reason}) => ({
		c: `${p}: ${coordinate}`,
		change: change ?? reason ?? 'missed'
	}));
	return h(
		'div',
		{},
		h('p', {}, `${title}: ${plural(total, 'note')}`),
		total > 0 && preview(rows, total, words)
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

/**
 * @param {App} app
 * @param {Change} change
 * @param {HTMLElement | null} all a button for all changes by the same key
 */
export function undoChange(app, {p, coordinate, revision, op, cause}, all) {
	const isMove = cause === 'move';
	// A move has two revisions: it writes the target, and then deletes the source.
	const first = isMove && op === 'delete' ? revision - 1 : revision;
	const params = {recursive: true, at: first - 1, until: first + Number(isMove)};
	const files = new Files(app, isMove ? '*' : p, true);
	all?.addEventListener('click', () => all.closest('dialog')?.close());
	ask({
		title: `Undo this ${isMove ? 'move' : 'change'}`,
		text: `${isMove ? 'Links' : 'Other notes'} stay as they are. The history keeps the undone version.`,
		fields: all ? [h('p', {}, all)] : [],
		action: 'Undo',
		preview: async (_values, _isCurrent, job) => {
			const {changes, total} = await files.plan(job, 'POST', 'restore/*', params);
			if (!total) throw new Refusal(400, 'There is nothing to undo.');
			// Half of a move's undo would delete the note, or duplicate it.
			if (isMove && total < 2)
				throw new Refusal(403, 'Your key cannot undo both ends of this move.');
			return section('To undo', changes, total, WORDS);
		},
		run: async (_, job) => {
			const {scrolls} = await files.apply(job, 'POST', 'restore/*', params);
			app.say(scrolls ? `Undid the change to ${coordinate}.` : 'There was nothing to undo.');
		}
	});
}

/**
 * The revisions of a key's undo, and what to tell the user about them.
 * @param {Client} client
 * @param {string} by
 * @param {string} since '' for as far back as the history is complete
 */
async function period(client, by, since) {
	const usage = await client.json('usage');
	const start = usage.history_complete_from;
	const diff = (/** @type {RequestOptions['params']} */ params) =>
		client.json('diff', {params: {p: '*', by, ...params}});
	const {at, until, results, next} = await diff({at: since ? momentOf(since) : start});
	const earlier = at > start ? await diff({at: start, until: at, limit: EARLIER_MAX}) : null;
	const left = earlier?.results.length;
	/** @type {number[]} */
	const times = results.map((/** @type {any} */ {after}) => Date.parse(after?.modified));
	// A deletion has no time here.
	const isDated = times.length > 0 && !next && times.every(Boolean);
	const begin = usage.history_complete_since;
	const lines = [
		since
			? `Period: since ${AGES[since] ?? since.replace(/^\d+$/, 'revision $&').replace(/^\d+[smhd]$/, '$& ago')}.`
			: 'Period: all that the history has.',
		isDated &&
			`The key last wrote these notes on ${WHEN.formatRange(Math.min(...times), Math.max(...times))}.`
	];
	const gaps = [
		left &&
			`Left out: its earlier changes to ${plural(left, 'note')}${earlier.next ? ' or more' : ''}. To include them, empty “Since”.`,
		start > 0 &&
			`The history begins ${begin ? `on ${WHEN.format(new Date(begin))}` : `at revision ${start}`}. Changes before that stay.`
	];
	const told = [
		h('p', {}, lines.filter(Boolean).join(' ')),
		...gaps.map(gap => (gap ? h('p', {class: 'bad'}, gap) : null))
	];
	return {at, until, told, isPartial: Boolean(left)};
}

/**
 * @param {App} app
 * @param {Record<string, string>} options the names of keys, by their ids
 * @param {string} value the key to begin with, if any
 */
export function undoKey(app, options, value) {
	const files = new Files(app, '*', true);
	const hint =
		'Leave it empty for all of its changes, or enter an age such as 10m, 2h or 3d, a time or a revision.';
	/** Has revisions instead of an age, so that the undo does no more than its preview. */
	let previewed = {params: {}, isPartial: false};
	ask({
		title: 'Undo a key’s changes',
		text: 'This undoes the work of everybody who uses the key, or a key created with it, in all phexts. What other keys have written stays. The history keeps the undone versions.',
		fields: [
			{name: 'by', label: 'Key', value, options: {'': 'Choose a key', ...options}, required: true},
			{name: 'since', label: 'Since', suggestions: AGES, hint}
		],
		action: 'Undo all of them',
		isDangerous: true,
		preview: async ({by, since = ''}, isCurrent, job) => {
			// The form cannot be submitted without a key.
			if (!by) return null;
			const client = app.client.within(job);
			const own = await client.json('identity');
			const {at, until, told, isPartial} = await period(client, by, since);
			const params = {recursive: true, by, at, until};
			const report = await files.plan(job, 'POST', 'restore/*', params);
			const {changes, total, deleted} = report;
			const left = leftOver(report);
			if (isCurrent()) previewed = {params, isPartial};
			if (!total && !left) {
				const texts = told.map(line => line?.textContent);
				throw new Refusal(400, ['There is nothing to undo.', ...texts].filter(Boolean).join(' '));
			}
			return h(
				'div',
				{},
				by === own.key_id && h('p', {class: 'bad'}, 'You are signed in with this key.'),
				...told,
				deleted > 0 && h('p', {class: 'bad'}, `This deletes ${plural(deleted, 'note')}.`),
				section(`Changes by ${options[by]} to undo`, changes, total),
				left
			);
		},
		run: async (_, job) => {
			const report = await files.apply(job, 'POST', 'restore/*', previewed.params);
			const title = `Undid the changes in ${plural(report.scrolls, 'note')}`;
			const rest = previewed.isPartial ? ' The key’s earlier changes stay.' : '';
			const left = leftOver(report);
			if (!left) return app.say(`${title}.${rest}`);
			return () => ask({title, text: rest.trim(), preview: async () => left});
		}
	});
}

/** @param {App} app @param {string} p @param {string} folder */
export function putBack(app, p, folder) {
	const files = new Files(app, p, true);
	/** The moment of the preview. An age would mean a later one when the user confirms. */
	let at = '';
	const path = `restore/${encode(selector(folder)) || '*'}`;
	ask({
		title: `Put ${folder || p} back to…`,
		text: 'The result is a new change, which you can undo in the same way.',
		fields: [
			{
				name: 'at',
				label: 'Time',
				value: '10m',
				required: true,
				suggestions: AGES,
				hint: 'An age such as 90s, 10m, 2h or 3d, a local time such as 2030-01-31 14:00, or a revision.'
			}
		],
		action: 'Put back',
		preview: async ({at: typed = ''}, isCurrent, job) => {
			const moment = momentOf(typed);
			const params = {p, at: moment, limit: 1};
			const listing = await app.client.within(job).request(`list/${encode(selector(folder))}`, {
				params
			});
			const revision = listing.headers.get('x-ranch-revision') ?? moment;
			const {changes, total, ...counts} = await files.plan(job, 'POST', path, {
				recursive: true,
				at: revision
			});
			if (isCurrent()) at = revision;
			if (!total) throw new Refusal(400, 'Nothing has changed here since then.');
			const summary = `${count(counts.created)} to bring back, ${count(counts.replaced)} to revert, ${count(counts.deleted)} to delete`;
			return h('div', {}, h('p', {}, summary), preview(changes, total, RESTORED));
		},
		run: async (_, job) => {
			const result = await files.apply(job, 'POST', path, {recursive: true, at});
			app.say(
				`Put ${plural(result.scrolls, 'note')} back. Revision ${result.undo_at} has the state before.`
			);
		}
	});
}
