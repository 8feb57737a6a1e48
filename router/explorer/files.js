// What the user does with notes and folders: create, rename, move, delete, and bring back.

import {perform} from './action.js';
import {
	coordinate,
	encode,
	folderOf,
	nameOf,
	numbers,
	titleOf,
	addressOf,
	selector,
	unmarked
} from './address.js';
import {Refusal} from './client.js';
import {ask} from './dialogs.js';
import {button, bytes, count, h, note, plural, replace, time} from './dom.js';
import {load} from './load.js';
import {menu} from './menu.js';
import {withEnding} from './names.js';
import {choose} from './upload.js';

const DELETED_PAGE = 200;
export const AGES = {
	'10m': '10 minutes ago',
	'1h': '1 hour ago',
	'1d': '1 day ago',
	'7d': '1 week ago'
};
export const RESTORED = {
	created: 'comes back',
	replaced: 'gets its old text',
	deleted: 'is deleted'
};

/** @param {string} address '' is the whole phext */
const isFolder = address =>
	!address || address.endsWith('/') || (numbers(address)?.length ?? 9) < 9;
/** @param {string} folder */
const asFolder = folder => `${folder.trim()}/`.replace(/\/+/g, '/').replace(/^\//, '');

/**
 * @param {PlannedChange[]} changes the first ones
 * @param {number} total
 * @param {Record<string, string>} words for each kind of change
 */
export function preview(changes, total, words) {
	const rows = changes.map(({c, change}) =>
		h('li', {}, h('bdi', {}, c), h('span', {class: `tag ${change}`}, words[change]))
	);
	const rest = total > rows.length && h('li', {}, `and ${count(total - rows.length)} more`);
	return h('ul', {class: 'rows', tabindex: 0, 'aria-label': 'Preview'}, ...rows, rest);
}

export class Files {
	#app;
	#p;
	#mayWrite;

	/** @param {App} app @param {string} p @param {boolean} mayWrite */
	constructor(app, p, mayWrite) {
		this.#mayWrite = mayWrite;
		this.#app = app;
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
			hasPaths && ['New note', () => this.create(address), 'n'],
			hasPaths && ['Upload files', () => choose(this.#app, this.#p, address, false)],
			hasPaths && ['Upload a folder', () => choose(this.#app, this.#p, address, true)],
			!!address && !numbers(address) && ['Rename', () => this.rename(address), 'F2'],
			!!address && ['Move', () => this.move(address), 'm'],
			...lists,
			isFolder(address) && [`Put this ${kind} back to…`, () => this.putBack(address)],
			[address ? 'Delete' : 'Delete this phext', () => this.delete(address), address && 'Del']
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

	/**
	 * Runs an operation on many scrolls to its end.
	 * @param {string} method
	 * @param {string} path
	 * @param {Record<string, any>} params
	 * @param {Progress} [progress] without it, nothing is changed
	 */
	async range(method, path, params, progress) {
		const {client} = this.#app;
		const all = {p: this.#p, ...params, [progress ? 'progress' : 'dry_run']: true};
		const options = client.once({params: all});
		for (;;) {
			const result = await client.act(method, path, options);
			if (result.done || !progress) return result;
			progress(`${count(result.scrolls)} of ${plural(result.total, 'note')} …`);
		}
	}

	/**
	 * The path of an operation on all that is in a folder.
	 * @param {string} verb
	 * @param {string} folder
	 */
	#below(verb, folder) {
		return `${verb}/${encode(selector(folder)) || '*'}`;
	}

	/** @param {string} opened the open folder, if any */
	async create(opened) {
		const value = opened || (await this.#app.names(this.#p).home());
		const hint = 'A name such as Ideas or Plans/Spring, or a coordinate.';
		ask({
			title: 'New note',
			fields: [
				{name: 'name', label: 'Name', required: true, hint},
				{name: 'folder', label: 'Folder', value, hint: 'Leave it empty for the top.'}
			],
			action: 'Create',
			run: async ({name = '', folder = ''}) => {
				const address = coordinate(name)
					? name
					: addressOf(withEnding(asFolder(folder) + name.replace(/^\/+/, '')));
				const options = {params: {p: this.#p}};
				try {
					await (await this.#app.client.request(`read/${encode(address)}`, options)).body?.cancel();
				} catch (error) {
					if (!(error instanceof Refusal) || error.status !== 404) throw error;
					return () => this.#app.write(this.#p, address);
				}
				throw new Refusal(409, `${address} already exists.`);
			}
		});
	}

	/** @param {string} from */
	rename(from) {
		const ending = isFolder(from) ? '/' : nameOf(from).slice(titleOf(from).length);
		const field = {
			name: 'to',
			label: 'Name',
			value: isFolder(from) ? nameOf(from) : titleOf(from),
			required: true
		};
		this.#move('Rename', from, field, name => {
			const path = folderOf(from) + name.replace(/^\/+|\/+$/g, '');
			return addressOf(path.endsWith(ending) ? path : path + ending);
		});
	}

	/** @param {string} from */
	move(from) {
		if (numbers(from)) {
			const field = {name: 'to', label: 'Coordinate or path', value: from, required: true};
			return this.#move('Move', from, field, to => to);
		}
		const hint = 'An existing or a new folder. Leave it empty for the top.';
		const field = {
			name: 'to',
			label: 'Folder',
			value: folderOf(from),
			hint,
			suggestions: this.#app.names(this.#p).folders()
		};
		this.#move('Move', from, field, folder =>
			addressOf(asFolder(folder) + unmarked(from).slice(folderOf(from).length))
		);
	}

	/**
	 * @param {string} action
	 * @param {string} from
	 * @param {Field} field
	 * @param {(typed: string) => string} target
	 */
	#move(action, from, field, target) {
		if (this.#hasDraft(from)) return;
		ask({
			title: `${action} ${from}`,
			text: 'The history moves along.',
			fields: [field, {name: 'links', label: 'Update links', type: 'checkbox', value: 'on'}],
			action,
			run: async ({to: typed = '', links: update}, progress) => {
				const to = target(typed);
				if (to === from) return;
				const names = {from: selector(from), to: selector(to)};
				if (!isFolder(from) && (await this.range('POST', 'move', names)).total > 1) {
					throw new Refusal(409, `The folder ${from}/ would move, too. Rename it first.`);
				}
				const done = await this.range(
					'POST',
					'move',
					{...names, update_links: update && true},
					progress
				);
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
				return () => this.#app.moved(this.#p, from, to);
			}
		});
	}

	/**
	 * Undoes a move with its links, and no later change.
	 * @param {{ undo_at: number, revision: number }} move
	 * @param {string} from
	 * @param {string} to
	 */
	async #undo({undo_at: at, revision: until}, from, to) {
		const {say} = this.#app;
		try {
			await this.range('POST', 'restore/*', {recursive: true, at, until}, say);
			say(`Moved ${to} back to ${from}`);
			this.#app.moved(this.#p, to, from);
		} catch (error) {
			if (!(error instanceof Refusal)) throw error;
			say(error.message);
		}
	}

	/** @param {string} address */
	#hasDraft(address) {
		const has = this.#app
			.unsaved()
			.some(
				({draft: {p, address: other}}) =>
					p === this.#p &&
					(isFolder(address) ? unmarked(other).startsWith(address) : other === address)
			);
		if (has) this.#app.say('Save or discard your changes first.');
		return has;
	}

	/** @param {string} address */
	delete(address) {
		if (this.#hasDraft(address)) return;
		const {client, say} = this.#app;
		const params = {p: this.#p};
		ask({
			title: `Delete ${address || this.#p}`,
			text: 'You can bring it back from the deleted notes as long as the history keeps it.',
			// The history may be too short for a whole phext.
			confirm: address ? '' : this.#p,
			action: 'Delete',
			isDangerous: true,
			preview: async () => {
				if (!isFolder(address)) return null;
				const {changes, total} = await this.range('DELETE', this.#below('delete', address), {
					recursive: true
				});
				return preview(changes, total, {deleted: 'deleted'});
			},
			run: async (_, progress) => {
				if (isFolder(address)) {
					const {scrolls} = await this.range(
						'DELETE',
						this.#below('delete', address),
						{recursive: true},
						progress
					);
					return say(`Deleted ${plural(scrolls, 'note')}.`);
				}
				const {revision} = await client.act('DELETE', `delete/${encode(address)}`, {params});
				const undo = () =>
					this.#restore(address, revision - 1).then(say, error => say(error.message));
				const versions = await client
					.json(`history/${encode(address)}`, {params: {...params, limit: 2}})
					.catch(() => null);
				const before = versions?.results[1];
				say(`Deleted ${address}.`, before && !before.dropped && button('Undo', undo));
			}
		});
	}

	/**
	 * Brings a deleted scroll back, unless another one has its address by now.
	 * @param {string} address
	 * @param {number} at
	 */
	async #restore(address, at) {
		const options = {params: {p: this.#p, at}, headers: {'If-None-Match': '*'}};
		await this.#app.client.act('POST', `restore/${encode(address)}`, options);
		return `Restored ${address}.`;
	}

	/** @param {string} folder */
	deleted(folder) {
		const list = h('ul', {class: 'rows'});
		/** @type {(after: string, more?: HTMLElement) => Promise<void>} */
		const load = async (after, more) => {
			const params = {p: this.#p, deleted: true, limit: DELETED_PAGE, after};
			const {results, next} = await this.#app.client.json(`list/${encode(selector(folder))}`, {
				params
			});
			more?.parentElement?.remove();
			for (const {coordinate: address, size, revision, modified, cause} of results) {
				if (cause === 'move') continue;
				const status = h('span', {role: 'status'}, `${bytes(size)}, deleted `, time(modified));
				const click = async () => {
					replace(status, await this.#restore(address, revision).catch(error => error.message));
				};
				const href = this.#app.href(this.#p, address, {at: String(revision)});
				const link = h(
					'a',
					{href, dir: 'auto', click: () => list.closest('dialog')?.close()},
					address
				);
				list.append(
					h(
						'li',
						{},
						link,
						status,
						this.#mayWrite && button('Restore', click, {'aria-label': `Restore ${address}`})
					)
				);
			}
			if (next && !list.firstChild) return load(next);
			const another = button('More', () =>
				load(next, another).catch(error => replace(another, error.message))
			);
			if (next) list.append(h('li', {}, another));
		};
		ask({
			title: `Deleted notes in ${folder || this.#p}`,
			preview: async () => {
				await load('');
				return list.firstChild ? list : note('The history has no deleted notes here.');
			}
		});
	}

	/** @param {string} folder */
	putBack(folder) {
		/** The moment of the preview. An age would mean a later one when the user confirms. */
		let at = '';
		const path = () => this.#below('restore', folder);
		ask({
			title: `Put ${folder || this.#p} back to…`,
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
			preview: async ({at: typed = ''}, isCurrent) => {
				const local = new Date(
					typed.replace(' ', 'T') + (/^[\d-]{10}$/.test(typed) ? 'T00:00' : '')
				);
				const moment = /^\d{4}-/.test(typed) && local.getTime() ? local.toISOString() : typed;
				const params = {p: this.#p, at: moment, limit: 1};
				const listing = await this.#app.client.request(`list/${encode(selector(folder))}`, {
					params
				});
				const revision = listing.headers.get('x-ranch-revision') ?? moment;
				const {changes, total, ...counts} = await this.range('POST', path(), {
					recursive: true,
					at: revision
				});
				if (isCurrent()) at = revision;
				if (!total) throw new Refusal(400, 'Nothing has changed here since then.');
				const summary = `${count(counts.created)} to bring back, ${count(counts.replaced)} to revert, ${count(counts.deleted)} to delete`;
				return h('div', {}, h('p', {}, summary), preview(changes, total, RESTORED));
			},
			run: async (_, progress) => {
				const result = await this.range('POST', path(), {recursive: true, at}, progress);
				this.#app.say(
					`Put ${plural(result.scrolls, 'note')} back. Revision ${result.undo_at} has the state before.`
				);
			}
		});
	}
}
