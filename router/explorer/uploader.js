// Asks where files go, and uploads them.

import {literal, unmarked} from './address.js';
import {Refusal} from './client.js';
import {ask} from './dialogs.js';
import {bytes, count, h, plural} from './dom.js';
import {ignored} from './ignores.js';
import {store} from './transfer.js';

/** Limits of one batch. A larger file is sent by itself. */
const [BATCH_FILES, BATCH_BYTES] = [200, 1 << 20];
/** The limit for texts, and for files if the server cannot receive them in parts. */
const WHOLE_BYTES_MAX = 64 << 20;

/** @param {App} app @param {string} p @param {string} folder @param {Upload[]} chosen */
export function upload(app, p, folder, chosen) {
	const visible = chosen.filter(([path]) => !/(^|\/)\./.test(path));
	const size = visible.reduce((sum, [, file]) => sum + file.size, 0);
	/** Reasons by path. @type {Map<string, string>} */
	const skipped = new Map();
	/** Files that an earlier attempt has dealt with. */
	let done = 0;
	const {scope} = app.client;
	// A folder that is uploaded again must not end up inside itself.
	const top = `${visible[0]?.[0].split('/')[0]}/`;
	const again = visible.every(([path]) => path.startsWith(top))
		? `/${folder}`.lastIndexOf(`/${top}`)
		: -1;
	ask({
		title: `Upload ${plural(visible.length, 'file')}, ${bytes(size)}`,
		text:
			visible.length < chosen.length
				? 'Hidden files and folders are left out, and so is what .ranchignore or .gitignore lists.'
				: '',
		fields: [
			{
				name: 'folder',
				label: 'Into the folder',
				value: again < 0 ? folder : folder.slice(0, again),
				hint: 'Leave it empty for the top.'
			},
			{name: 'overwrite', label: 'Replace notes that exist', type: 'checkbox'}
		],
		action: 'Upload',
		run: async ({folder: typed = '', overwrite}, progress) => {
			const into = typed.replace(/^\/+/, '').replace(/([^/])$/, '$1/');
			const secrets = await app.client.secrets();
			const {file_max_bytes: bytesMax} = await app.client.json('identity');
			const own = [...(await secrets.folders(visible))];
			const typos = await (await fetch('typos.json')).json();
			const listed = await ignored(chosen, typos, !/Linux/.test(navigator.platform));
			/** @type {Map<string, string>} */
			const leftOut = new Map(own.map(([inner, what]) => [inner || '/', what]));
			const files = visible.filter(([path]) => {
				if (own.some(([inner]) => path.startsWith(inner))) return false;
				const reason = listed.get(path);
				if (reason) leftOut.set(path, reason);
				return !reason;
			});
			while (done < files.length) {
				if (scope !== app.client.scope) return app.say('The upload was stopped.');
				const counted = `${count(done)} of ${plural(files.length, 'file')}`;
				progress(`${counted} …`);
				let total = 0;
				const batch = files.slice(done, done + BATCH_FILES).filter(([, file], i) => {
					total += file.size;
					return !i || total <= BATCH_BYTES;
				});
				await send(
					app,
					p,
					batch.map(([path, file]) => [into + path, file]),
					{overwrite: !!overwrite, secrets, skipped, bytesMax},
					more => progress(`${counted}, ${more} …`)
				);
				done += batch.length;
			}
			const stored = files.length - skipped.size;
			const title = `Uploaded ${count(stored)} of ${plural(visible.length, 'file')}`;
			if (!skipped.size && !leftOut.size) return app.say(`${title}.`);
			const rows = [...skipped, ...leftOut]
				.slice(0, 500)
				.map(([path, why]) => h('li', {}, h('bdi', {}, path), h('span', {}, why)));
			const list = h('ul', {class: 'rows', tabindex: 0, 'aria-label': 'Skipped files'}, ...rows);
			return () => ask({title, text: 'These were not stored:', preview: async () => list});
		}
	});
}

/**
 * @param {App} app
 * @param {string} p
 * @param {Upload[]} files
 * @param {{ overwrite: boolean, secrets: Secrets, skipped: Map<string, string>, bytesMax: number }} job
 * @param {Progress} tell
 */
async function send({client}, p, files, {overwrite, secrets, skipped, bytesMax}, tell) {
	const params = {tenant: client.tenant};
	/** @type {(path: string, status: number, error: string) => unknown} */
	const skip = (path, status, error) =>
		skipped.set(path, status === 412 ? 'already exists' : error);
	const ops = [];
	for (const [path, file] of files) {
		const address = literal(path);
		try {
			const isTooLarge = file.size > Math.max(bytesMax, WHOLE_BYTES_MAX);
			const obstacle = isTooLarge ? 'too large' : await secrets.inBlob(path, file);
			if (obstacle) skipped.set(path, obstacle);
			else if (file.size > BATCH_BYTES) {
				const progress = (/** @type {number} */ sent) =>
					tell(`${bytes(sent)} of ${bytes(file.size)}`);
				await store(client, {...params, p, address}, file, {overwrite, progress});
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
		if (results[i].status >= 300) skip(unmarked(c), results[i].status, results[i].error);
	}
}
