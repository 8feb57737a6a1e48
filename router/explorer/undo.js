// Undoes one change, a folder's changes, or one key's in all phexts. Each shows a preview first,
// restores what the history still has, and lists the rest.

import {encode, selector} from './address.js';
import {Refusal} from './client.js';
import {ask, Futile, field} from './dialogs.js';
import {count, h, plural} from './dom.js';
import {Files} from './files.js';
import {movedAway} from './moves.js';
import {preview} from './preview.js';
import {isSameNote} from './scroll.js';

/** @typedef {{ p: string, coordinate: string, change?: string, reason?: string }} Listed */
/**
 * @typedef {{ changes: Listed[], total: number, created: number, replaced: number, deleted: number,
 *   skipped: number, scrolls: number, undo_at: number, missed?: Listed[],
 *   kept?: { scrolls: Listed[], total: number } }} Report
 */
/** @typedef {{ path: string, params: RequestOptions['params'], report: Report }} Plan */

/** @type {Record<string, string>} */
const AGES = {
	'10m': '10 minutes ago',
	'1h': '1 hour ago',
	'1d': '1 day ago',
	'7d': '1 week ago'
};
const WHEN = new Intl.DateTimeFormat(undefined, {dateStyle: 'medium', timeStyle: 'short'});
/** Notes that are counted before the chosen period. */
const EARLIER_MAX = 1000;
/** Attempts to get ahead of a history whose start keeps moving. */
const ATTEMPTS = 3;
/** The choice of a key that the server does not list. */
const OTHER_KEY = 'other';
const WORDS = {
	created: 'comes back',
	replaced: 'gets its old text',
	deleted: 'is deleted',
	'changed-later': 'changed since',
	'changed-between': 'only partly undone',
	'moved-here': 'cannot move back',
	missed: 'earlier version gone, or may expire',
	lost: 'earlier version gone'
};

/** The undo of a key's edits keeps the later edits of others, so a note may not get its old text. */
const KEY_WORDS = {...WORDS, replaced: 'loses this key’s edits'};

/** @type {(error: unknown, ...codes: string[]) => boolean} */
const has = (error, ...codes) => error instanceof Refusal && codes.includes(error.code);
const isDropped = (/** @type {unknown} */ error) => has(error, 'version-dropped');
const warning = (/** @type {string} */ text) => h('p', {class: 'bad'}, text);

/** A typed age, revision or local time, as the API takes it. @param {string} typed */
function momentOf(typed) {
	const local = new Date(typed.replace(' ', 'T') + (/^[\d-]{10}$/.test(typed) ? 'T00:00' : ''));
	return /^\d{4}-/.test(typed) && local.getTime() ? local.toISOString() : typed;
}

/**
 * @param {string} title
 * @param {Listed[]} scrolls the first ones
 * @param {number} total
 * @param {Record<string, string>} words
 * @param {App} [app] makes each name a link to its note
 */
function section(title, scrolls, total, words, app) {
	const rows = scrolls.map(({p, coordinate, change, reason}) => ({
		c: `${p}: ${coordinate}`,
		change: reason ?? change ?? 'missed',
		href: app?.href(p, coordinate)
	}));
	return h(
		'div',
		{},
		h('p', {}, `${title}: ${plural(total, 'note')}`),
		preview(rows, total, words)
	);
}

/**
 * The notes of a list that a report does not mention. If the report is cut, that is unknown.
 * @param {Listed[]} notes
 * @param {Report} report
 */
function lostOf(notes, {changes, total, kept, missed = []}) {
	const key = (/** @type {Listed} */ {p, coordinate}) => `${p}\n${coordinate}`;
	const named = new Set([...changes, ...(kept?.scrolls ?? []), ...missed].map(key));
	const lost = changes.length < total ? [] : notes.filter(note => !named.has(key(note)));
	return lost.map(note => ({...note, reason: 'lost'}));
}

/**
 * What an undo leaves to a person; null if it is complete.
 * @param {App} app
 * @param {Report} report
 * @param {Listed[]} lost the notes that the report may count, but does not list
 */
function leftOver(app, {kept = {scrolls: [], total: 0}, missed = [], skipped}, lost) {
	const total = kept.total + Math.max(missed.length + lost.length, skipped);
	const title = 'Not undone; open each to edit it, or to restore a version from its history';
	return total ? section(title, [...kept.scrolls, ...missed, ...lost], total, WORDS, app) : null;
}

/**
 * Asks before an undo. If the history's start has moved since the preview, the undo goes on only
 * with the same effect. Otherwise, the dialog shows a new preview.
 * @template {Plan} P
 * @param {Files} files
 * @param {Omit<Question, 'preview' | 'run'>} question
 * @param {{ plan(values: Values, job: Job, shown?: P): Promise<P | null>,
 *   show(plan: P, values: Values): Node | Futile, finish(report: Report, plan: P): unknown }} steps
 */
function askToUndo(files, question, {plan, show, finish}) {
	/** Has revisions instead of an age, so that the undo does no more than its preview. */
	let shown = /** @type {P | undefined} */ (undefined);
	/** @type {<T>(attempt: (isFirst: boolean) => Promise<T>) => Promise<T>} */
	const repeated = async attempt => {
		for (let n = 1; ; n += 1) {
			try {
				return await attempt(n === 1);
			} catch (error) {
				if (n === ATTEMPTS || !isDropped(error)) throw error;
			}
		}
	};
	const effect = (/** @type {Plan} */ {path, report}) =>
		JSON.stringify([path, report.total, report.changes]);
	ask({
		...question,
		preview: async (values, isCurrent, job) => {
			const planned = await repeated(() => plan(values, job, shown));
			if (isCurrent()) shown = planned ?? undefined;
			return planned && show(planned, values);
		},
		run: (values, job) =>
			repeated(async isFirst => {
				const planned = isFirst ? shown : await plan(values, job, shown);
				if (!planned || !shown || effect(planned) !== effect(shown))
					throw new Refusal(409, 'Nothing was undone, because the history has begun to expire.');
				return finish(await files.apply(job, 'POST', planned.path, planned.params), planned);
			})
	});
}

/** @type {(files: Files, job: Job, path: string, params: RequestOptions['params']) => Promise<Plan>} */
const planOf = async (files, job, path, params) => ({
	path,
	params,
	report: await files.plan(job, 'POST', path, params)
});

/**
 * The differences since a moment, or else since the history's start, and a sentence about that.
 * @param {Client} client
 * @param {string} path
 * @param {RequestOptions['params']} params
 * @param {string | number} at
 */
async function differences(client, path, params, at) {
	try {
		return {...(await client.json(path, {params: {...params, at}})), cut: ''};
	} catch (error) {
		if (!isDropped(error)) throw error;
	}
	const {history_complete_from: start, history_complete_since: since} = await client.json('usage');
	const begin = since ? `on ${WHEN.format(new Date(since))}` : `at revision ${start}`;
	const cut = `The history begins ${begin}. Changes before that stay.`;
	return {...(await client.json(path, {params: {...params, at: start}})), cut};
}

/**
 * @param {App} app
 * @param {Change} change
 * @param {HTMLElement | null} all a button for all changes by the same key
 */
export function undoChange(app, change, all) {
	const {p, coordinate, revision, op} = change;
	/** @type {() => void} */
	const close = () => others.closest('dialog')?.close();
	const href = app.href(p, coordinate, {at: String(revision)});
	const others = h('p', {class: 'bar'}, h('a', {href, click: close}, 'Open its history'), all);
	all?.addEventListener('click', close);
	const done = `Undid the change to ${coordinate}.`;
	const {undo_at: undoAt, folder_move: ends, cause} = change;
	if (cause === 'move' || undoAt !== undefined) {
		// A move has two revisions: it writes the target, and then deletes the source.
		const first = cause === 'move' ? revision - Number(op === 'delete') : 0;
		return undoMove(app, {p, first, undoAt, ends}, {fields: [others], done});
	}
	const files = new Files(app, p, true);
	const params = {recursive: true, at: revision - 1, until: revision};
	const question = {
		title: 'Undo this change',
		text: 'Other notes stay as they are. The history keeps the undone version.',
		fields: [others],
		action: 'Undo',
		errors: {'version-dropped': 'The history no longer has the state before this change.'}
	};
	askToUndo(files, question, {
		plan: (_, job) => planOf(files, job, 'restore/*', params),
		show: ({report: {changes, total}}) =>
			total ? section('To undo', changes, total, WORDS) : new Futile('There is nothing to undo.'),
		finish: ({scrolls}) => app.say(scrolls ? done : 'There was nothing to undo.')
	});
}

/**
 * The two ends of a move, as long as the note is still at the target.
 * @param {Client} client
 * @param {number} first the first revision of a note's move; 0 for any of the operation
 * @param {number} [undoAt]
 */
async function endsOf(client, first, undoAt) {
	const params = {from: first ? first - 1 : undoAt, every: true, wait: 0};
	/** @type {{ changes: Change[] }} */
	const {changes} = await client.json('watch', {params});
	const [to, from] = changes.filter(it => it.cause === 'move' && it.undo_at === undoAt);
	if (to?.folder_move) return to.folder_move;
	if (!to || to.p !== from?.p || to.op !== 'write') return undefined;
	const note = {tenant: client.tenant, p: to.p, address: to.coordinate};
	const move = await movedAway(client, note, to.revision);
	const hasLeft = move && !(move.to && isSameNote(move.to, note));
	return hasLeft ? undefined : {from: from.coordinate, to: to.coordinate};
}

/**
 * Undoes a move with its links. If notes have changed since, it moves them back as they are.
 * @param {App} app
 * @param {{ p: string, undoAt?: number, first?: number, ends?: { from: string, to: string } }} move
 *   `first` is the first revision of one note's move, if the user has chosen one
 * @param {{ fields?: HTMLElement[], done: string }} dialog
 */
export function undoMove(app, {p, undoAt, first = 0, ends}, {fields, done}) {
	const files = new Files(app, '*', true);
	/** @param {Job} job */
	const exactly = async job => {
		const restore = (/** @type {RequestOptions['params']} */ params) =>
			planOf(files, job, 'restore/*', {recursive: true, ...params});
		const whole = undoAt === undefined ? null : await restore({at: undoAt, operation: true});
		// A sync sends unrelated moves together.
		const isOne = whole && (ends || !first || whole.report.deleted < 2 || whole.report.replaced);
		const plan = isOne ? whole : await restore({at: first - 1, until: first + 1});
		// Half of a move's undo would delete the note, or duplicate it.
		if (plan.report.created !== plan.report.deleted && (await app.permissions.isScoped()))
			throw new Refusal(403, 'Your key cannot undo both ends of this move.');
		return {...plan, ends};
	};
	/** @type {(job: Job, error: unknown) => ReturnType<typeof exactly>} */
	const backwards = async (job, error) => {
		if (!has(error, 'changed-later', 'version-dropped')) throw error;
		const known = ends ?? (await endsOf(app.client.within(job), first, undoAt));
		if (!known) throw error;
		const params = {p, from: selector(known.to), to: selector(known.from)};
		const plan = await planOf(files, job, 'move', {...params, update_links: true}).catch(cause => {
			if (!has(cause, 'links-not-updated')) throw cause;
			return planOf(files, job, 'move', params);
		});
		return {...plan, ends: known};
	};
	const question = {
		title: 'Undo this move',
		fields,
		action: 'Undo',
		errors: {
			'target-exists': 'Another note has the old name by now, so this cannot move back.',
			'links-not-updated': 'Nothing was undone, because the links could not be updated.'
		}
	};
	askToUndo(files, question, {
		plan: (_, job) => exactly(job).catch(error => backwards(job, error)),
		show: ({path, params, ends: known, report: {changes, total}}) => {
			if (!total) return new Futile('There is nothing to undo.');
			if (path !== 'move') {
				const links = h('p', {}, 'The links that the move has updated return, too.');
				return h('div', {}, links, section('To undo', changes, total, WORDS));
			}
			const text = `The history cannot undo just this move any more. So ${known?.to} moves back as it is now.`;
			const links = params?.update_links
				? h('p', {}, 'The links to it are updated.')
				: warning('The links to it cannot be updated, so they will break.');
			return h('div', {}, h('p', {}, text), links, section('To move', changes, total, WORDS));
		},
		finish: ({scrolls}, {ends: known}) => {
			app.say(scrolls ? done : 'There was nothing to undo.');
			return () => known && app.moved(p, known.to, known.from);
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
	const params = {p: '*', by};
	const {at, until, results, next, cut} = await differences(
		client,
		'diff',
		params,
		momentOf(since) || 0
	);
	const earlier =
		at && !cut
			? await differences(client, 'diff', {...params, until: at, limit: EARLIER_MAX}, 0)
			: null;
	const left = earlier?.results.length;
	/** @type {number[]} */
	const times = results.map((/** @type {any} */ {after}) => Date.parse(after?.modified));
	// A deletion has no time here.
	const isDated = times.length > 0 && !next && times.every(Boolean);
	const lines = [
		since && !cut
			? `Period: since ${AGES[since] ?? since.replace(/^\d+$/, 'revision $&').replace(/^\d+[smhd]$/, '$& ago')}.`
			: 'Period: all that the history has.',
		isDated &&
			`The key last wrote these notes on ${WHEN.formatRange(Math.min(...times), Math.max(...times))}.`
	];
	const gaps = [
		left &&
			`Left out: its earlier changes to ${plural(left, 'note')}${earlier.next ? ' or more' : ''}. To include them, empty “Since”.`,
		cut || earlier?.cut
	];
	const told = [
		h('p', {}, lines.filter(Boolean).join(' ')),
		...gaps.map(gap => (gap ? warning(gap) : null))
	];
	return {at, until, told, isCut: Boolean(cut), isPartial: Boolean(left)};
}

/**
 * The list of keys, and a field for the id of one that the tenant has forgotten.
 * @param {Record<string, string>} names by id
 * @param {string} value
 */
function keyFields(names, value) {
	const options = {'': 'Choose a key', ...names, [OTHER_KEY]: 'Another key, by its id'};
	const list = field({name: 'by', label: 'Key', value, options, required: true});
	const hint = 'The history of a note shows it.';
	const typed = field({name: 'id', label: 'Id of the key', hint, required: true});
	const input = /** @type {HTMLInputElement} */ (typed.querySelector('input'));
	input.pattern = '.*\\S.*';
	const toggle = () => {
		typed.hidden = list.querySelector('select')?.value !== OTHER_KEY;
		input.disabled = typed.hidden;
	};
	list.addEventListener('input', toggle);
	toggle();
	return [list, typed];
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
	const question = {
		title: 'Undo a key’s changes',
		text: 'This undoes the work of everybody who uses the key, or a key created with it, in all phexts. What other keys have written stays. The history keeps the undone versions.',
		fields: [
			...keyFields(options, value),
			{name: 'since', label: 'Since', suggestions: AGES, hint}
		],
		action: 'Undo all of them',
		isDangerous: true
	};
	/**
	 * @typedef {Plan & Awaited<ReturnType<typeof period>> &
	 *   { by: string, since: string, isOwn: boolean, lost: Listed[] }} KeyPlan
	 * @type {(values: Values, job: Job, shown?: KeyPlan) => Promise<KeyPlan | null>}
	 */
	const plan = async ({by: chosen, id, since = ''}, job, shown) => {
		const by = chosen === OTHER_KEY ? id : chosen;
		// The form cannot be submitted without a key.
		if (!by) return null;
		const client = app.client.within(job);
		const isOwn = by === (await client.json('identity')).key_id;
		const found = await period(client, by, since);
		const params = {recursive: true, by, at: found.at, until: found.until, skip_lost: true};
		const planned = await planOf(files, job, 'restore/*', params);
		// Only the last preview knows the changes that have expired since.
		const hasExpired = found.isCut && shown?.by === by && shown.since === since;
		const lost = hasExpired ? lostOf([...shown.report.changes, ...shown.lost], planned.report) : [];
		return {...planned, ...found, by, since, isOwn, lost};
	};
	askToUndo(files, question, {
		plan,
		show: ({report, told, by, isOwn, lost}) => {
			const {changes, total, deleted} = report;
			const left = leftOver(app, report, lost);
			if (!total) return new Futile('There is nothing to undo.', ...told, left);
			return h(
				'div',
				{},
				isOwn && warning('You are signed in with this key.'),
				...told,
				deleted > 0 && warning(`This deletes ${plural(deleted, 'note')}.`),
				section(`Changes by ${options[by] ?? by} to undo`, changes, total, KEY_WORDS),
				left
			);
		},
		finish: (report, {isPartial, isCut, lost}) => {
			const rest = isPartial
				? 'The key’s earlier changes stay.'
				: isCut && 'Changes before the history’s start stay.';
			const title = `Undid the changes in ${plural(report.scrolls, 'note')}`;
			return tell(app, title, rest || '', leftOver(app, report, lost));
		}
	});
}

/**
 * Says what an undo has done. If something is left, returns what opens a dialog instead.
 * @type {(app: App, title: string, text: string, left: Node | null) => unknown}
 */
const tell = (app, title, text, left) =>
	left ? () => ask({title, text, preview: async () => left}) : app.say(`${title}. ${text}`.trim());

/** @param {App} app @param {string} p @param {string} folder */
export function putBack(app, p, folder) {
	const files = new Files(app, p, true);
	const pattern = encode(selector(folder)) || '*';
	const hint =
		'An age such as 90s, 10m, 2h or 3d, a local time such as 2030-01-31 14:00, or a revision.';
	const question = {
		title: `Put ${folder || p} back to…`,
		text: 'The result is a new change, which you can undo in the same way.',
		fields: [{name: 'at', label: 'Time', value: '10m', required: true, suggestions: AGES, hint}],
		action: 'Put back'
	};
	askToUndo(files, question, {
		plan: async ({at: typed = ''}, job) => {
			const client = app.client.within(job);
			const {at, results, cut} = await differences(client, `diff/${pattern}`, {p}, momentOf(typed));
			const params = {recursive: true, at, skip_lost: true};
			const planned = await planOf(files, job, `restore/${pattern}`, params);
			return {...planned, cut, lost: planned.report.skipped ? lostOf(results, planned.report) : []};
		},
		show: ({report, cut, lost}) => {
			const {changes, total, created, replaced, deleted} = report;
			const rest = [cut && warning(cut), leftOver(app, report, lost)];
			const nothing = report.skipped
				? 'Nothing can be put back.'
				: 'Nothing has changed here since then.';
			if (!total) return new Futile(nothing, ...rest);
			const summary = `${count(created)} to bring back, ${count(replaced)} to revert, ${count(deleted)} to delete`;
			const rows = changes.map(({coordinate: c, change = ''}) => ({c, change}));
			return h('div', {}, h('p', {}, summary), preview(rows, total, WORDS), ...rest);
		},
		finish: (report, {lost}) => {
			const title = `Put ${plural(report.scrolls, 'note')} back`;
			const text = `Revision ${report.undo_at} has the state before.`;
			return tell(app, title, text, leftOver(app, report, lost));
		}
	});
}
