// Lists the conflict copies that a sync has made, and compares each with its note.

import {perform} from './action.js';
import {encode, originalOf, selector} from './address.js';
import {Refusal, sizeOf} from './client.js';
import {ask} from './dialogs.js';
import {compared} from './diff.js';
import {button, h, note, time, update} from './dom.js';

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

/**
 * The conflict copies of a folder, and whether there are more.
 * @param {Client} client
 * @param {string} p
 * @param {string} folder
 * @param {number} wanted the listing ends with the page that reaches this number
 */
async function listed(client, p, folder, wanted) {
	const path = `list/${encode(`${selector(folder)}**/* (conflict *`)}`;
	/** @type {{ coordinate: string, modified: string }[]} */
	const copies = [];
	let after = '';
	do {
		const page = await client.json(path, {params: {p, limit: PAGE, after}});
		for (const entry of page.results) if (originalOf(entry.coordinate)) copies.push(entry);
		after = page.next;
	} while (after && copies.length < wanted);
	return {copies, hasMore: Boolean(after)};
}

/**
 * The list and its open comparisons follow the state.
 * @param {App} app
 * @param {string} p
 * @param {string} folder
 */
export function list(app, p, folder) {
	const element = h('div', {class: 'conflicts'});
	let [wanted, turn] = [PAGE, 0];
	/** By address. They outlive a load, and so stay open. @type {Map<string, ReturnType<typeof row>>} */
	let rows = new Map();
	/** @param {string} copy @param {boolean} open */
	const row = (copy, open) => {
		const [summary, shown, status] = [h('summary'), h('div'), h('p', {role: 'status'})];
		let latest = 0;
		const show = async (/** @type {Job} */ job) => {
			latest += 1;
			const [own, now] = [latest, await comparison(app, job, p, copy)];
			if (own === latest) update(shown, now);
		};
		/** @type {() => unknown} */
		const refresh = () => details.open && perform('Compare', show, {into: status});
		const details = h('details', {toggle: refresh, open}, summary, status, shown);
		return {details, summary, refresh};
	};
	const none = note('There are no conflict copies here.');
	const more = button('More', () => {
		wanted = rows.size + PAGE;
		perform('More', job => load(app.client.within(job)));
	});
	/** @param {Client} client */
	const load = async client => {
		turn += 1;
		const [own, {copies, hasMore}] = [turn, await listed(client, p, folder, wanted)];
		if (own !== turn) return null;
		const before = rows;
		rows = new Map();
		for (const {coordinate, modified} of copies) {
			const one = before.get(coordinate) ?? row(coordinate, !before.size && !rows.size);
			update(one.summary, h('bdi', {}, coordinate), ' ', time(modified));
			rows.set(coordinate, one);
		}
		/** @type {Element[]} */
		const children = [...rows.values()].map(({details}) => details);
		if (hasMore || !rows.size) children.push(hasMore ? more : none);
		// An element that is inserted again would lose the focus.
		for (const child of [...element.children]) if (!children.includes(child)) child.remove();
		for (const [i, child] of children.entries())
			if (element.children[i] !== child) element.insertBefore(child, element.children[i] ?? null);
		await Promise.all([...before].map(([copy, {refresh}]) => rows.has(copy) && refresh()));
		return null;
	};
	const dialog = ask({
		title: `Conflict copies in ${folder || p}`,
		text: 'A sync keeps both versions of a note that it cannot merge. Edit the note, then delete the copy.',
		fields: [element],
		preview: (_values, _isCurrent, job) => load(app.client.within(job))
	});
	const isCompared = (/** @type {string} */ address) =>
		Boolean(originalOf(address)) || [...rows.keys()].some(copy => originalOf(copy) === address);
	const concerns = (/** @type {Change} */ change) =>
		change.p === p && isCompared(change.coordinate);
	dialog.addEventListener('close', app.state.follow({concerns, refresh: () => load(app.client)}));
}
