// Offers to load the scrolls of uploaded phext files. Like `ranch import`, it replaces a scroll only
// on request, deletes nothing, and is safe to repeat.

import {nameOf} from './address.js';
import {ask} from './dialogs.js';
import {button, count, plural} from './dom.js';
import {checkPhext} from './files.js';
import {Malformed, phextsOf} from './phextfile.js';
import {Refusal} from './refusal.js';
import {rewordResult, store} from './transfer.js';

/** Maximum size of all phext files of one upload, in bytes. The page holds their texts. */
const LOADED_BYTES_MAX = 128 << 20;
/** Limits of one batch, in scrolls and characters. A longer scroll is sent by itself. */
const [BATCH_SCROLLS, BATCH_LENGTH] = [1000, 1 << 19];

/**
 * The phexts in some files, and a sentence for each file that has none.
 * @param {Upload[]} files
 * @param {Secrets} secrets
 */
export async function examine(files, secrets) {
	/** @type {FoundPhext[]} */
	const phexts = [];
	const remarks = [];
	let room = LOADED_BYTES_MAX;
	for (const [path, file] of files) {
		try {
			if (file.size > room) throw new Malformed('is too large for the page; use ranch import');
			const secret = await secrets.inBlob(path, file);
			if (secret) throw new Malformed(secret);
			const name = nameOf(path).replace(/\.phext$/i, '');
			const found = phextsOf(name, new Uint8Array(await file.arrayBuffer()));
			phexts.push(...found.map(phext => ({...phext, path})));
			room -= file.size;
		} catch (error) {
			if (!(error instanceof Malformed || error instanceof DOMException)) throw error;
			const reason = error instanceof Malformed ? error.message : 'is not readable';
			remarks.push(`The scrolls of ${path} cannot be loaded: it ${reason}.`);
		}
	}
	return {phexts, remarks};
}

/**
 * @param {App} app
 * @param {FoundPhext[]} phexts
 * @param {{ asFiles: () => void, done: (title: string, skipped: Map<string, string>, p: string) => void }} next
 *   `done` gets the reasons by address, and the first phext's name
 */
export function offer(app, phexts, {asFiles, done}) {
	const paths = [...new Set(phexts.map(({path}) => path))];
	const total = phexts.reduce((sum, {scrolls}) => sum + scrolls.length, 0);
	const instead = button(`Upload as ${paths.length > 1 ? 'files' : 'a file'} instead`, () => {
		instead.closest('dialog')?.close();
		asFiles();
	});
	const names = phexts.map(({name, path, scrolls}, i) => ({
		name: `p${i}`,
		label:
			phexts.length > 1
				? `Phext for ${plural(scrolls.length, 'scroll')} of ${path}`
				: 'Into the phext',
		value: name,
		required: true
	}));
	ask({
		title: `Load ${plural(total, 'scroll')} from ${paths.length > 1 ? plural(paths.length, 'file') : paths[0]}`,
		text: 'Each scroll keeps its coordinate. A new name begins a new phext.',
		fields: [
			...names,
			{name: 'overwrite', label: 'Replace scrolls that exist', type: 'checkbox'},
			instead
		],
		action: 'Load',
		run: async (values, job) => {
			for (const {name} of names) checkPhext(values[name], name);
			const client = app.client.within(job);
			/** @type {Map<string, string>} */
			const skipped = new Map();
			const options = {overwrite: !!values.overwrite, job};
			let [sent, failures] = [0, 0];
			for (const [i, {scrolls}] of phexts.entries()) {
				const p = values[`p${i}`] ?? '';
				for (const batch of batches(scrolls)) {
					job.progress(`${count(sent)} of ${plural(total, 'scroll')} …`);
					for (const [c, why] of await send(client, p, batch, options)) {
						skipped.set(phexts.length > 1 ? `${p}: ${c}` : c, why);
						failures += 1;
					}
					sent += batch.length;
				}
			}
			const title = `Loaded ${count(total - failures)} of ${plural(total, 'scroll')}`;
			return () => done(title, skipped, values.p0 ?? '');
		}
	});
}

/** @param {PhextScroll[]} scrolls */
function* batches(scrolls) {
	let [start, length] = [0, 0];
	for (const [i, {text}] of scrolls.entries()) {
		length += text.length;
		if (i === start || (i - start < BATCH_SCROLLS && length <= BATCH_LENGTH)) continue;
		yield scrolls.slice(start, i);
		[start, length] = [i, text.length];
	}
	yield scrolls.slice(start);
}

/**
 * Returns why scrolls were not stored, by coordinate. One that already has its text counts as stored.
 * @param {Client} client
 * @param {string} p
 * @param {PhextScroll[]} scrolls
 * @param {{ overwrite: boolean, job: Job }} options
 */
async function send(client, p, scrolls, options) {
	const results = await write(client, p, scrolls, options);
	/** @type {Map<string, string>} */
	const skipped = new Map();
	for (const [i, {c}] of scrolls.entries()) {
		const result = results[i] ?? {status: 0};
		if (result.status === 412) skipped.set(c, 'already has another text');
		else if (result.status >= 300) skipped.set(c, rewordResult(result));
	}
	const existing = scrolls.filter((_, i) => results[i]?.status === 412);
	if (!existing.length) return skipped;
	const body = JSON.stringify({ops: existing.map(({c}) => ({op: 'read', p, c}))});
	const read = await client.json('batch', {method: 'POST', body}).catch(error => {
		// The stored texts may be too long for one batch.
		if (!(error instanceof Refusal) || error.isTemporary) throw error;
	});
	for (const [i, {c, text}] of existing.entries()) {
		if (!read) skipped.set(c, 'already exists');
		else if (read.results[i].text === text) skipped.delete(c);
	}
	return skipped;
}

/**
 * @param {Client} client
 * @param {string} p
 * @param {PhextScroll[]} scrolls
 * @param {{ overwrite: boolean, job: Job }} options
 * @returns {Promise<{ status: number, error?: string }[]>}
 */
async function write(client, p, scrolls, options) {
	const [first] = scrolls;
	if (first && first.text.length > BATCH_LENGTH) {
		const target = {p, tenant: client.tenant, address: first.c};
		try {
			await store(client, target, new File([first.text], ''), options);
			return [{status: 200}];
		} catch (error) {
			if (!(error instanceof Refusal) || error.isTemporary) throw error;
			return [{status: error.status, error: error.message}];
		}
	}
	const if_rev = options.overwrite ? undefined : 0;
	const ops = scrolls.map(it => ({op: 'write', p, ...it, if_rev}));
	return (await client.act('POST', 'batch', {json: {atomic: false, ops}})).results;
}
