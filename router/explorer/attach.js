// Stores a file that is pasted or dropped into the editor, and embeds it in the note.

import {coordinate, encode, folderOf, literal} from './address.js';
import {Refusal} from './client.js';
import {type} from './completion.js';
import {load} from './load.js';
import {endingOf} from './media.js';
import {normalize} from './names.js';

/**
 * The folder for attachments that the vault's settings name, or else that of the note.
 * @param {Client} client
 * @param {Draft} draft
 * @param {string} vault its folder
 */
async function folderFor(client, {p, address, tenant}, vault) {
	const beside = coordinate(address) ? '' : folderOf(address);
	const settings = await client
		.json(`read/${encode(literal(`${vault}.obsidian/app.json`))}`, {params: {p, tenant}})
		.catch(() => null);
	const given = settings?.attachmentFolderPath;
	if (typeof given !== 'string') return beside;
	const folder = normalize(given.startsWith('./') ? beside + given : vault + given);
	return folder && `${folder}/`;
}

/**
 * A name that no file of the vault has, so that a link needs no folder.
 * @param {File} file
 * @param {Names} names
 * @param {string} note
 */
function nameFor(file, names, note) {
	const local = new Date(Date.now() - new Date().getTimezoneOffset() * 60_000);
	const stamp = local.toISOString().replace(/\D/g, '').slice(0, 14);
	// Browsers call every picture from the clipboard image.png.
	const given = /^(image\.\w+)?$/.test(file.name)
		? `Pasted image ${stamp}.${endingOf(file.type) ?? 'png'}`
		: file.name
				.normalize()
				.replace(/[[\]|#^\\`$/]/g, '-')
				.trim();
	let name = given;
	for (let n = 1; names.resolve(name, note).exists; n += 1)
		name = given.replace(/(\.\w+)?$/, ` ${n}$1`);
	return name;
}

/**
 * Types the link at once, so that the user can go on. If the file is not stored, removes the link and
 * throws.
 * @param {App} app
 * @param {Editor} editor
 * @param {File} file
 */
export async function attach({client, names: namesOf}, {area, draft}, file) {
	const {p, tenant} = draft;
	const names = namesOf(p);
	await names.load().catch(() => {});
	const name = nameFor(file, names, draft.address);
	const vault = names.vaultOf(draft.address) ?? '';
	const link = `![[${name}]]`;
	type(area, link);
	names.set(vault + name, true);
	try {
		const secret = await (await client.secrets()).inBlob(file.name, file);
		if (secret) throw new Refusal(400, `Not stored. It ${secret}.`);
		const address = (await folderFor(client, draft, vault)) + name;
		const {store} = await load('transfer.js');
		await store(client, {p, tenant, address: literal(address)}, file, {});
		names.set(vault + name, false);
		names.set(address, true);
	} catch (error) {
		names.set(vault + name, false);
		const at = area.value.indexOf(link);
		if (at >= 0) area.setRangeText('', at, at + link.length, 'preserve');
		throw error;
	}
}
