// What the user does with notes and folders: create, rename, move, delete, and bring back.

import {perform} from './action.js';
import {
	coordinate,
	encode,
	folderOf,
	nameOf,
	numbers,
	addressOf,
	selector,
	show,
	unmarked
} from './address.js';
import {Refusal} from './client.js';
import {ask} from './dialogs.js';
import {button, plural} from './dom.js';
import {load} from './load.js';
import {menu} from './menu.js';
import {asFolder, asNote, extensionOf, faultOf} from './names.js';
import {readScroll, unchangedSince} from './scroll.js';
import {choose} from './upload.js';

/** @param {string} address '' is the whole phext */
export const isFolder = address =>
	!address || address.endsWith('/') || (numbers(address)?.length ?? 9) < 9;
const TAKEN = 'That folder already has a note of this name. Choose another folder.';

/** Refuses a name that would give a note without a usable address. @param {string} name @param {string} field */
export function check(name, field) {
	const fault = faultOf(name);
	if (fault) throw new Refusal(400, fault, {field});
}

/** Refuses a name that no phext can have. @param {string | undefined} name @param {string} field */
export function checkPhext(name, field) {
	if (!name || /[/\\]|\.\./.test(name))
		throw new Refusal(400, 'A phext needs a name without /, \\ or two dots in a row.', {field});
}

export class Files {
	#app;
	/** An Undo button can outlive the tenant on the screen. */
	#tenant;
	#p;
	#mayWrite;

	/** @param {App} app @param {string} p @param {boolean} mayWrite */
	constructor(app, p, mayWrite) {
		this.#mayWrite = mayWrite;
		this.#app = app;
		this.#tenant = app.client.tenant;
		this.#p = p;
	}

	/**
	 * @param {string} address of a scroll or a folder
	 * @returns {MenuItem[]}
	 */
	items(address) {
		const hasPaths = isFolder(address) && !numbers(address);
		const kind = address ? 'folder' : 'phext';
		const showConflicts = async () =>
			(await load('conflicts.js')).list(this.#app, this.#p, address);
		const download = () =>
			perform(`Download ${this.#p}`, async job =>
				(await load('phextfile.js')).download(this.#app, this.#p, job)
			);
		/** @type {MenuItem[]} */
		const lists = [
			isFolder(address) && ['Deleted notes', () => this.deleted(address)],
			hasPaths && ['Conflict copies', showConflicts],
			!address && ['Download as a phext file', download]
		];
		if (!this.#mayWrite) return lists;
		return [
			...(hasPaths ? this.beginnings(address) : []),
			!!address && !numbers(address) && ['Rename', () => this.rename(address), 'F2'],
			!!address && ['Move', () => this.move(address), 'm'],
			...lists,
			isFolder(address) && [`Put this ${kind} back to…`, () => this.putBack(address)],
			[address ? 'Delete' : 'Delete this phext', () => this.delete(address), address && 'Del']
		];
	}

	/**
	 * The ways to add notes to a folder.
	 * @param {string} folder
	 * @returns {Exclude<MenuItem, false>[]}
	 */
	beginnings(folder) {
		return [
			['New note', () => this.create(folder), 'n'],
			['Upload files', () => choose(this.#app, this.#p, folder, false)],
			['Upload a folder', () => choose(this.#app, this.#p, folder, true)]
		];
	}

	/** @param {Element} anchor @param {string} address */
	menu(anchor, address) {
		const items = this.items(address);
		if (items.some(Boolean)) menu(anchor, address || this.#p, items);
		else this.#app.say('Your key can only read.');
	}

	/** @param {string} key @param {string} address */
	key(key, address) {
		if (!this.#mayWrite) return false;
		if (key === 'F2' && !numbers(address)) this.rename(address);
		else if (key === 'm' || key === 'F2') this.move(address);
		else if (key === 'Delete') this.delete(address);
		else if (key === 'n')
			this.create(numbers(address) ? '' : isFolder(address) ? address : folderOf(address));
		else return false;
		return true;
	}

	/** What an operation on many scrolls would do. @type {RangeRequest} */
	plan = (job, method, path, params) => this.act(job, method, path, {...params, dry_run: true});

	/** Runs an operation on many scrolls to its end. @type {RangeRequest} */
	apply = (job, method, path, params) => this.act(job, method, path, {...params, progress: true});

	/** @type {RangeRequest} */
	act = (job, method, path, params, headers) => {
		const all = {tenant: this.#tenant, p: this.#p, ...params};
		return this.#app.client.within(job).act(method, path, {params: all, headers});
	};

	/** @param {string} opened the open folder, if any */
	create(opened) {
		return perform('New note', async job => {
			const folder = opened || (await job.until(this.#app.names(this.#p).home()));
			if (this.#tenant === this.#app.client.tenant) this.#askForName(folder);
		});
	}

	/** @param {string} value the suggested folder */
	#askForName(value) {
		const hint = 'A name such as Ideas or Plans/Spring, or a coordinate.';
		ask({
			title: 'New note',
			fields: [
				{name: 'name', label: 'Name', required: true, hint},
				{name: 'folder', label: 'Folder', value, hint: 'Leave it empty for the top.'}
			],
			action: 'Create',
			run: async ({name = '', folder = ''}, job) => {
				check(name, 'name');
				if (folder) check(asFolder(folder) + name.replace(/^\/+/, ''), 'folder');
				const at = coordinate(name);
				const address = at
					? show(at)
					: addressOf(asNote(asFolder(folder) + name.replace(/^\/+/, '')));
				const note = {tenant: this.#tenant, p: this.#p, address};
				if ((await readScroll(this.#app.client.within(job), note)).revision)
					throw new Refusal(409, `${address} already exists.`, {field: 'name'});
				return () => this.#app.write(this.#p, address);
			}
		});
	}

	/** @param {string} from */
	rename(from) {
		const old = isFolder(from) ? '' : extensionOf(from);
		const value = nameOf(from).slice(0, nameOf(from).length - old.length);
		/** @type {Field[]} */
		const fields = [{name: 'to', label: 'Name', value, required: true}];
		if (old && old !== '.md')
			fields.push({name: 'extension', label: 'Extension', value: old.slice(1)});
		this.#move('Rename', from, fields, ({to = '', extension = old}) => {
			const name = isFolder(from) ? to.replace(/\/+$/, '') : to;
			check(name, 'to');
			if (/[\s/]/.test(extension))
				throw new Refusal(400, 'An extension has no spaces or slashes.', {field: 'extension'});
			const ending = isFolder(from) ? '/' : extension.replace(/^\.*(?=.)/, '.');
			const path = folderOf(from) + name.replace(/^\/+/, '');
			return addressOf(path.toLowerCase().endsWith(ending.toLowerCase()) ? path : path + ending);
		});
	}

	/** @param {string} from */
	move(from) {
		if (numbers(from)) {
			const field = {name: 'to', label: 'Coordinate or path', value: from, required: true};
			return this.#move('Move', from, [field], ({to = ''}) => to);
		}
		const hint = 'An existing or a new folder. Leave it empty for the top.';
		const field = {
			name: 'to',
			label: 'Folder',
			value: folderOf(from),
			hint,
			suggestions: this.#app.names(this.#p).folders()
		};
		this.#move('Move', from, [field], ({to: folder = ''}) => {
			check(`${asFolder(folder)}note`, 'to');
			return addressOf(asFolder(folder) + unmarked(from).slice(folderOf(from).length));
		});
	}

	/**
	 * @param {string} action
	 * @param {string} from
	 * @param {Field[]} fields
	 * @param {(values: Values) => string} target
	 */
	#move(action, from, fields, target) {
		if (this.#hasDraft(from)) return;
		ask({
			title: `${action} ${from}`,
			text: 'The history moves along.',
			fields: [
				...fields,
				{name: 'links', label: 'Update links', type: 'checkbox', value: 'on'},
				{name: 'merge', label: 'Merge the two folders', type: 'checkbox', isHidden: true}
			],
			action,
			errors: action === 'Move' && !numbers(from) ? {'target-exists': TAKEN} : {},
			run: async (values, job) => {
				const to = target(values);
				if (to === from) return;
				const done = await this.#send(job, from, to, values);
				const {scrolls, links} = done;
				const sentences = [
					`Moved ${scrolls === 1 ? from : plural(scrolls, 'note')} to ${to}`,
					links?.updated &&
						`and updated ${plural(links.updated, 'link')} in ${plural(links.notes, 'note')}`,
					links?.warning && `(${links.warning})`
				];
				const mayUndo = links && done.undoable !== false;
				const undo = mayUndo && button('Undo', () => this.#undo(done, from, to));
				this.#app.say(sentences.filter(Boolean).join(' '), undo);
				return () => this.#moved(from, to);
			}
		});
	}

	/** @type {(job: Job, from: string, to: string, values: Values) => Promise<any>} */
	async #send(job, from, to, {links, merge}) {
		const [client, place] = [this.#app.client.within(job), {tenant: this.#tenant, p: this.#p}];
		const names = {from: selector(from), to: selector(to)};
		if (isFolder(from) && !merge) {
			const {results} = await client.json(`list/${encode(names.to)}`, {
				params: {...place, limit: 1}
			});
			if (results.length) throw new Refusal(409, `${to} already exists.`, {field: 'merge'});
		}
		if (isFolder(from) || (await this.plan(job, 'POST', 'move', names)).total === 1)
			return this.apply(job, 'POST', 'move', {...names, update_links: links && true});
		const obstacle = `With its links, the folder ${from}/ would move, too. To move only the note, untick “Update links”.`;
		if (links) throw new Refusal(409, obstacle);
		return client.act('POST', 'moves', {params: place, json: {moves: [{from, to}]}});
	}

	/**
	 * Undoes a move with its links, and no later change.
	 * @param {{ undo_at: number }} move
	 * @param {string} from
	 * @param {string} to
	 */
	#undo({undo_at: at}, from, to) {
		return perform('Undo the move', async job => {
			const done = `Moved ${to} back to ${from}`;
			try {
				await this.apply(job, 'POST', 'restore/*', {recursive: true, at, operation: true});
			} catch (error) {
				if (!this.isOvertaken(error)) throw error;
				const move = {p: this.#p, undoAt: at, ends: {from, to}};
				return (await load('undo.js')).undoMove(this.#app, move, {done});
			}
			this.#app.say(done);
			this.#moved(to, from);
		});
	}

	/** Whether later events prevent an exact undo, so that a dialog must offer the rest. @param {unknown} error */
	isOvertaken(error) {
		const isRefused = error instanceof Refusal && [409, 410].includes(error.status);
		return isRefused && error.code !== 'cancelled' && this.#tenant === this.#app.client.tenant;
	}

	/** @param {string} from @param {string} to */
	#moved(from, to) {
		if (this.#tenant === this.#app.client.tenant) this.#app.moved(this.#p, from, to);
	}

	/** @param {string} address */
	#hasDraft(address) {
		const has = this.#app
			.unsaved()
			.some(
				({draft: {tenant, p, address: other}}) =>
					tenant === this.#tenant &&
					p === this.#p &&
					(isFolder(address) ? unmarked(other).startsWith(address) : other === address)
			);
		if (has) this.#app.say('Save or discard your changes first.');
		return has;
	}

	/** @param {string} address */
	delete(address) {
		if (this.#hasDraft(address)) return;
		return perform('Delete', async () => {
			const {askToDelete} = await load('deletion.js');
			const note = {tenant: this.#tenant, p: this.#p, address};
			if (this.#tenant === this.#app.client.tenant) askToDelete(this.#app, this, note);
		});
	}

	/**
	 * Brings a deleted scroll back, unless another one has its address by now.
	 * @param {Job} job
	 * @param {string} address
	 * @param {number} at
	 */
	restore(job, address, at) {
		return this.act(job, 'POST', `restore/${encode(address)}`, {at}, unchangedSince(0));
	}

	/** @param {string} folder @param {string} [text] why the dialog has opened */
	deleted(folder, text) {
		return perform('Deleted notes', async () => {
			const {showDeleted} = await load('deleted.js');
			if (this.#tenant === this.#app.client.tenant)
				showDeleted(this.#app, this.#p, folder, this.#mayWrite ? this : null, text);
		});
	}

	/** @param {string} folder */
	putBack(folder) {
		return perform('Put back', async () => {
			const {putBack} = await load('undo.js');
			if (this.#tenant === this.#app.client.tenant) putBack(this.#app, this.#p, folder);
		});
	}
}
