// Lists the conflict copies that a sync has made, and compares each with its note.

import {perform} from './action.js';
import {encode, originalOf, selector} from './address.js';
import {Refusal, sizeOf} from './client.js';
import {ask} from './dialogs.js';
import {compared} from './diff.js';
import {button, h, note, replace, time} from './dom.js';

const PAGE = 200;
/** Bytes up to which texts are compared. */
const COMPARED_BYTES_MAX = 1 << 20;

/**
 * A text; null if there is none, and undefined for a file or a long text.
 * @param {Client} client
 * @param {string} p
 * @param {string} address
 */
async function textOf(client, p, address) {
	try {
		const response = await client.request(`files/${encode(address)}`, {params: {p}});
		const size = sizeOf(response);
		const isFile = size > 0 && response.headers.has('x-ranch-media-type');
		if (!isFile && size <= COMPARED_BYTES_MAX) return await response.text();
		return await response.body?.cancel();
	} catch (error) {
		if (error instanceof Refusal && error.status === 404) return null;
		throw error;
	}
}

/**
 * A copy beside its note, with links to both.
 * @param {App} app
 * @param {Job} job
 * @param {string} p
 * @param {string} copy
 */
async function comparison(app, job, p, copy) {
	const client = app.client.within(job);
	const original = originalOf(copy);
	const [kept, other] = await Promise.all([original, copy].map(at => textOf(client, p, at)));
	/** @type {(address: string, name: string) => HTMLElement} */
	const link = (address, name) =>
		h('a', {href: app.href(p, address), click: () => links.closest('dialog')?.close()}, name);
	const links = h('p', {}, link(original, 'Open the note'), ' · ', link(copy, 'Open the copy'));
	let shown = note('Files and long texts cannot be compared here.');
	if (kept === null || other === null) shown = note('One of the two no longer exists.');
	else if (kept !== undefined && other !== undefined)
		shown = h('div', {}, compared(kept, other, ['Note', 'Conflict copy']));
	return h('div', {}, links, shown);
}

/** @param {App} app @param {string} p @param {string} copy */
export function compare(app, p, copy) {
	ask({
		title: `Conflict in ${originalOf(copy)}`,
		preview: (_values, _isCurrent, job) => comparison(app, job, p, copy)
	});
}

/** @param {App} app @param {string} p @param {string} folder */
export function list(app, p, folder) {
	const rows = h('div', {class: 'conflicts'});
	/** @param {{ coordinate: string, modified: string }} copy */
	const row = ({coordinate, modified}) => {
		const shown = h('div');
		const status = h('p', {role: 'status'});
		const show = async (/** @type {Job} */ job) =>
			replace(shown, await comparison(app, job, p, coordinate));
		const toggle = () => perform('Compare', show, {into: status});
		const summary = h('summary', {}, h('bdi', {}, coordinate), ' ', time(modified));
		return h('details', {toggle, open: !rows.firstChild}, summary, status, shown);
	};
	/** @type {(after: string, job: Job) => Promise<void>} */
	const load = async (after, job) => {
		const pattern = `${selector(folder)}**/* (conflict *`;
		const page = await app.client.within(job).json(`list/${encode(pattern)}`, {
			params: {p, limit: PAGE, after}
		});
		rows.querySelector(':scope > button')?.remove();
		for (const entry of page.results) if (originalOf(entry.coordinate)) rows.append(row(entry));
		if (page.next && !rows.firstChild) return load(page.next, job);
		const more = button('More', () => perform('More', own => load(page.next, own)));
		if (page.next) rows.append(more);
	};
	ask({
		title: `Conflict copies in ${folder || p}`,
		text: 'A sync keeps both versions of a note that it cannot merge. Edit the note, then delete the copy.',
		preview: async (_values, _isCurrent, job) => {
			await load('', job);
			return rows.firstChild ? rows : note('There are no conflict copies here.');
		}
	});
}
