// Asks where files go, and uploads them. For phext files, it first offers to load their scrolls.

import {isNoteName, literal, unmarked} from './address.js';
import {Refusal} from './client.js';
import {ask} from './dialogs.js';
import {bytes, count, h, plural} from './dom.js';
import {decode} from './encodings.js';
import {check, checkPhext} from './files.js';
import {ignored} from './ignores.js';
import {load, loadJson} from './load.js';
import {asFolder} from './names.js';
import {rewordResult, store} from './transfer.js';

/** Limits of one batch. A larger file is sent by itself. */
const [BATCH_FILES, BATCH_BYTES] = [200, 1 << 20];
/** The limit for texts, and for files if the server cannot receive them in parts. */
const WHOLE_BYTES_MAX = 64 << 20;
/** Maximum rows in each list of a report. */
const ROWS_MAX = 500;
/** The name that the form suggests in an empty tenant. */
const FIRST_PHEXT = 'notes';
const NOT_UTF8 =
	'These notes are not in UTF-8, so they were stored as files, which cannot be edited or searched. Save them as UTF-8, and upload them again:';

const isVisible = (/** @type {Upload} */ [path]) => !/(^|\/)\./.test(path);
const isPhextFile = (/** @type {Upload} */ [path]) => /\.phext$/i.test(path);

/**
 * @param {App} app
 * @param {string} p '' to ask for it
 * @param {string} opened the open folder, if any
 * @param {Upload[]} chosen
 * @param {Job} job
 */
export async function upload(app, p, opened, chosen, job) {
	const client = app.client.within(job);
	const isWanted = () => !job.isCancelled && client.scope === app.client.scope;
	const known = p ? [] : (await job.until(app.state.phexts())).results.map(phext => phext.p);
	// Of several phexts, none is more likely than the others.
	const likely = p || (known.length > 1 ? '' : (known[0] ?? FIRST_PHEXT));
	const folder = opened || (likely && (await job.until(app.names(likely).home())));
	const place = {p: likely, folder, choices: p ? null : known};
	if (!isWanted()) return;
	if (!chosen.some(isPhextFile)) return askForFolder(app, place, chosen);
	const {examine, offer} = await load('importer.js');
	const {files, secrets} = await sift(client, chosen);
	job.progress('Reading the phext files …');
	const {phexts, remarks} = await examine(files.filter(isPhextFile), secrets);
	const isEmpty = p && !(await client.json('list', {params: {p, limit: 1}})).results.length;
	if (!isWanted()) return;
	const [first] = phexts;
	if (!first) return askForFolder(app, place, chosen, remarks);
	// The user may have begun this phext for the file. Any other phext keeps its coordinates free.
	if (phexts.length === 1 && isEmpty) first.name = p;
	const loaded = new Set(phexts.map(({path}) => path));
	const others = chosen.filter(([path]) => !loaded.has(path));
	offer(app, phexts, {
		asFiles: () => askForFolder(app, place, chosen),
		done: (title, skipped, into) => {
			if (others.some(isVisible)) askForFolder(app, place, others, remarks);
			else app.go({p: into, address: first.scrolls[0]?.c});
			report(app, title, skipped);
		}
	});
}

/**
 * The files that may leave the browser, and why the others that are not hidden may not.
 * @param {Client} client
 * @param {Upload[]} chosen
 */
async function sift(client, chosen) {
	const visible = chosen.filter(isVisible);
	const secrets = await client.secrets();
	const own = [...(await secrets.folders(visible))];
	const typos = await loadJson('typos.json');
	/** @type {Set<string>} */
	const named = new Set();
	const listed = await ignored(chosen, typos, !/Linux/.test(navigator.platform), named);
	/** @type {Map<string, string>} */
	const leftOut = new Map(own.map(([inner, what]) => [inner || '/', what]));
	const files = visible.filter(([path]) => {
		if (own.some(([inner]) => path.startsWith(inner))) return false;
		const reason = listed.get(path);
		if (reason) leftOut.set(path, reason);
		return !reason;
	});
	const released = new Set(files.filter(([path]) => named.has(path)).map(([, file]) => file));
	return {files, leftOut, secrets, released};
}

/**
 * @param {App} app
 * @param {{ p: string, folder: string, choices: string[] | null }} place with `choices`, the form
 *   also asks for the phext
 * @param {Upload[]} chosen
 * @param {string[]} remarks
 */
function askForFolder(app, {p: likely, folder, choices}, chosen, remarks = []) {
	const visible = chosen.filter(isVisible);
	const size = visible.reduce((sum, [, file]) => sum + file.size, 0);
	/** Reasons by path. @type {Map<string, string>} */
	const skipped = new Map();
	/** The files that attempts have dealt with, by their new paths. @type {Upload[]} */
	const done = [];
	// A folder that is uploaded again must not end up inside itself.
	const top = `${visible[0]?.[0].split('/')[0]}/`;
	const again = visible.every(([path]) => path.startsWith(top))
		? `/${folder}`.lastIndexOf(`/${top}`)
		: -1;
	const hidden =
		visible.length < chosen.length
			? 'Hidden files and folders are left out, and so is what .ranchignore or .gitignore lists.'
			: '';
	const phext = {
		name: 'p',
		label: 'Into the phext',
		value: likely,
		required: true,
		suggestions: Object.fromEntries(choices?.map(name => [name, '']) ?? []),
		hint: 'A new name begins a new phext.'
	};
	ask({
		title: `Upload ${plural(visible.length, 'file')}, ${bytes(size)}`,
		text: [...remarks, hidden].join(' ').trim(),
		fields: [
			...(choices ? [phext] : []),
			{
				name: 'folder',
				label: 'Into the folder',
				value: again < 0 ? folder : folder.slice(0, again),
				hint: 'Leave it empty for the top.'
			},
			{name: 'overwrite', label: 'Replace notes that exist', type: 'checkbox'}
		],
		action: 'Upload',
		run: async ({p = likely, folder: typed = '', overwrite}, job) => {
			checkPhext(p, 'p');
			const into = asFolder(typed);
			check(`${into}note`, 'folder');
			const client = app.client.within(job);
			const {files, leftOut, secrets, released} = await sift(client, chosen);
			const {file_max_bytes: bytesMax} = await client.json('identity');
			while (done.length < files.length) {
				const counted = `${count(done.length)} of ${plural(files.length, 'file')}`;
				job.progress(`${counted} …`);
				let total = 0;
				/** @type {Upload[]} */
				const batch = files
					.slice(done.length, done.length + BATCH_FILES)
					.filter(([, file], i) => {
						total += file.size;
						return !i || total <= BATCH_BYTES;
					})
					.map(([path, file]) => [into + path, file]);
				const options = {overwrite: !!overwrite, secrets, released, skipped, bytesMax, job};
				await send(client, p, batch, options, more => job.progress(`${counted}, ${more} …`));
				done.push(...batch);
			}
			const stored = done.filter(([path]) => !skipped.has(path));
			const title = `Uploaded ${count(stored.length)} of ${plural(visible.length, 'file')}`;
			const unreadable = await notInUtf8(stored);
			return () => {
				if (choices && stored.length && !job.isCancelled) app.go({p});
				report(app, title, new Map([...skipped, ...leftOut]), unreadable);
			};
		}
	});
}

/** The paths of the notes that the server cannot store as texts. @param {Upload[]} files */
async function notInUtf8(files) {
	const found = [];
	for (const [path, file] of files) {
		if (!isNoteName(path) || file.size > WHOLE_BYTES_MAX) continue;
		const content = await file.arrayBuffer().catch(() => new ArrayBuffer(0));
		if (decode(new Uint8Array(content), 'UTF-8') === null) found.push(path);
	}
	return found;
}

/**
 * @param {App} app
 * @param {string} title
 * @param {Map<string, string>} skipped reasons by address
 * @param {string[]} unreadable
 */
function report(app, title, skipped, unreadable = []) {
	if (!skipped.size && !unreadable.length) return app.say(`${title}.`);
	/** @type {(text: string, label: string, rows: string[][]) => Child[]} */
	const section = (text, label, rows) => {
		if (!rows.length) return [];
		const items = rows
			.slice(0, ROWS_MAX)
			.map(([path, why]) => h('li', {}, h('bdi', {}, path), h('span', {}, why)));
		const rest = rows.length > ROWS_MAX && h('li', {}, `and ${count(rows.length - ROWS_MAX)} more`);
		const list = h('ul', {class: 'rows', tabindex: 0, 'aria-label': label}, ...items, rest);
		return [h('p', {class: 'hint'}, text), list];
	};
	const lists = h(
		'div',
		{},
		...section('These were not stored:', 'Skipped files', [...skipped]),
		...section(
			NOT_UTF8,
			'Notes that are not in UTF-8',
			unreadable.map(path => [path])
		)
	);
	ask({title, preview: async () => lists});
}

/**
 * @param {Client} client
 * @param {string} p
 * @param {Upload[]} files
 * @param {{ overwrite: boolean, secrets: Secrets, released: Set<Blob>, skipped: Map<string, string>, bytesMax: number, job: Job }} options
 * @param {(text: string) => void} tell
 */
async function send(client, p, files, options, tell) {
	const {overwrite, secrets, released, skipped, bytesMax, job} = options;
	const params = {tenant: client.tenant};
	/** @type {(path: string, status: number, error: string) => unknown} */
	const skip = (path, status, error) =>
		skipped.set(path, status === 412 ? 'already exists' : error);
	const ops = [];
	for (const [path, file] of files) {
		const address = literal(path);
		try {
			const isTooLarge = file.size > Math.max(bytesMax, WHOLE_BYTES_MAX);
			const known = released.has(file) ? secrets.withoutGuesses() : secrets;
			const obstacle = isTooLarge ? 'too large' : await known.inBlob(path, file);
			if (obstacle) skipped.set(path, obstacle);
			else if (file.size > BATCH_BYTES) {
				const progress = (/** @type {number} */ sent) =>
					tell(`${bytes(sent)} of ${bytes(file.size)}`);
				await store(client, {...params, p, address}, file, {overwrite, progress, job});
			} else {
				const content = new Uint8Array(await file.arrayBuffer());
				const base64 = btoa(Array.from(content, byte => String.fromCharCode(byte)).join(''));
				const mtime_ms = file.lastModified;
				ops.push({op: 'write', p, c: address, base64, mtime_ms, if_rev: overwrite ? undefined : 0});
			}
		} catch (error) {
			if (error instanceof DOMException) skipped.set(path, 'not readable');
			else if (!(error instanceof Refusal) || error.isTemporary) throw error;
			else skip(path, error.status, error.message);
		}
	}
	if (!ops.length) return;
	const {results} = await client.act('POST', 'batch', {params, json: {atomic: false, ops}});
	for (const [i, {c}] of ops.entries()) {
		if (results[i].status >= 300) skip(unmarked(c), results[i].status, rewordResult(results[i]));
	}
}
