// Finds the files and folders that the user chooses or drops.

import {perform} from './action.js';
import {h} from './dom.js';
import {load} from './load.js';

/** @type {(app: App, p: string, folder: string, files: Upload[]) => Promise<boolean>} */
const upload = (app, p, folder, files) =>
	perform('Upload', async job => (await load('uploader.js')).upload(app, p, folder, files, job));

/**
 * @param {App} app
 * @param {string} p '' to ask for it
 * @param {string} folder
 * @param {boolean} webkitdirectory whether to choose a folder
 */
export function choose(app, p, folder, webkitdirectory) {
	const input = h('input', {type: 'file', multiple: true, webkitdirectory});
	input.onchange = () => {
		const files = [...(input.files ?? [])];
		upload(
			app,
			p,
			folder,
			files.map(file => [file.webkitRelativePath || file.name, file])
		);
	};
	input.click();
}

/**
 * Uploads the files that are dropped on an element.
 * @param {App} app
 * @param {HTMLElement} element
 * @param {(event: DragEvent) => { p: string, folder: string } | null} placeOf null if the key can
 *   only read
 */
export function acceptDrops(app, element, placeOf) {
	element.ondragover = event => {
		if (event.dataTransfer?.types.includes('Files')) event.preventDefault();
	};
	element.ondrop = event => {
		if (!event.dataTransfer?.files.length) return;
		event.preventDefault();
		const place = placeOf(event);
		if (!place) return app.say('Your key can only read.');
		drop(app, place.p, place.folder, event.dataTransfer).catch(() =>
			app.say('The files could not be read.')
		);
	};
}

/** @param {App} app @param {string} p @param {string} folder @param {DataTransfer} dropped */
async function drop(app, p, folder, dropped) {
	/** @type {Upload[]} */
	const files = [];
	/** @type {any[]} */
	const entries = [...dropped.items].flatMap(item => item.webkitGetAsEntry() ?? []);
	if (!entries.length)
		files.push(...[...dropped.files].map(file => /** @type {Upload} */ ([file.name, file])));
	for (const entry of entries) {
		if (entry.isFile) {
			files.push([
				entry.fullPath.slice(1),
				await new Promise((done, fail) => entry.file(done, fail))
			]);
		} else if (!/\/\./.test(entry.fullPath.replace(/\/\.git(\/info)?$/, ''))) {
			// Git's folder has rules. A reader returns a folder in parts.
			const reader = entry.createReader();
			const read = () => new Promise((done, fail) => reader.readEntries(done, fail));
			for (let part = await read(); part.length; part = await read()) entries.push(...part);
		}
	}
	upload(app, p, folder, files);
}
