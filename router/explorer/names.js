// The paths of one phext. They resolve links as Obsidian does, and find notes by their names
// and aliases. `crates/text/markdown/src/links/names.rs` has the same rules for moves.

import {
	coordinate,
	encode,
	folderOf,
	isNoteName,
	nameOf,
	show,
	titleOf,
	unmarked
} from './address.js';
import {typeOf} from './media.js';
import {aliasesOf, propertyPattern} from './properties.js';

/** Paths that are loaded. Beyond them, each link is looked up on its own. */
const PATHS_MAX = 200_000;
const PAGE = 20_000;
/** Notes that are read to find an alias, and the characters of the aliases in one search. */
const [ALIASED_MAX, WANTED_LENGTH_MAX] = [20, 250];
/** Maximum requests for one alias search, if the server runs out of time. */
const SEARCH_PAGES_MAX = 5;
/** All paths are listed after this coordinate. */
const LAST_COORDINATE = show(Array(9).fill(4_294_967_295));

/** @param {string} text */
const fold = text => text.normalize().toLowerCase();

/** The folder that a scroll marks as a vault, as in `crates/text/markdown/src/links/vaults.rs`. */
const VAULT_MARK = /^(|.*?\/)(?:\.obsidian[^/]*\/|\.ranch-vault$)/s;

/** The root and all folders that contain a path, from the outermost. @param {string} path */
const foldersAbove = path => [
	'',
	...[...path.matchAll(/\//g)].map(({index}) => path.slice(0, index + 1))
];

/** A path without `.` and `..`. @param {string} path */
export function normalize(path) {
	const words = [];
	for (const word of path.split('/')) {
		if (word === '..') words.pop();
		else if (word && word !== '.') words.push(word);
	}
	return words.join('/');
}

/**
 * Splits the target of a link into its path and its heading.
 * @param {string} target
 * @param {boolean} isWiki
 */
export function splitTarget(target, isWiki) {
	const decode = (/** @type {string} */ text) => {
		try {
			// In a table, the bar before the text of a wiki link is escaped.
			return (isWiki ? text.replace(/\\$/, '') : decodeURIComponent(text)).trim();
		} catch {
			return text;
		}
	};
	const [path = '', ...headings] = target.split('#').map(decode);
	return {path, heading: headings.at(-1) ?? ''};
}

export class Names {
	#client;
	/** Paths by their last word in lowercase. @type {Map<string, Set<string>>} */
	#paths = new Map();
	/** @type {Promise<void> | null} */
	#loading = null;
	#asked = new Set();
	/** For each pending list, whether the paths exist that have changed since its request. */
	#overtaken = /** @type {Set<Map<string, boolean>>} */ (new Set());
	/** The scrolls that mark each vault, by its folder. @type {Map<string, Set<string>>} */
	#vaults = new Map();
	/** Notes by their aliases in lowercase. @type {Map<string, string[]>} */
	#aliases = new Map();
	/** The aliases that were searched since the last change. @type {Set<string>} */
	#searched = new Set();
	isComplete = false;

	/** @param {Pick<Client, 'request' | 'json'>} client @param {string} p */
	constructor(client, p) {
		this.#client = client;
		this.p = p;
	}

	load() {
		this.#loading ??= (async () => {
			let after = LAST_COORDINATE;
			for (let count = 0; count < PATHS_MAX && !this.isComplete; count += PAGE) {
				const paths = await this.#list('', {after, limit: PAGE});
				this.isComplete = paths.length < PAGE;
				after = paths.at(-1) ?? '';
			}
			if (this.isComplete) return;
			for (const mark of ['.obsidian/*', '.ranch-vault'])
				await this.#list(`/**/${mark}`, {limit: PAGE});
		})().catch(error => {
			this.#loading = null;
			throw error;
		});
		return this.#loading;
	}

	/** Asks the server for the paths that a link may mean. @param {string} path */
	async lookUp(path) {
		if (this.#asked.has(path)) return;
		await this.#list(`/**/${encode(nameOf(path))}*`, {limit: 100});
		this.#asked.add(path);
	}

	/** @param {string} pattern @param {{ after?: string, limit: number }} params */
	async #list(pattern, params) {
		const options = {params: {p: this.p, ...params}};
		const changed = new Map();
		this.#overtaken.add(changed);
		try {
			const response = await this.#client.request(`list${pattern}`, options);
			const paths = (await response.text()).split('\n').filter(Boolean);
			for (const path of paths) this.set(path, changed.get(path) ?? true);
			return paths;
		} finally {
			this.#overtaken.delete(changed);
		}
	}

	/** Notes that a scroll was written or deleted. @param {string} path @param {boolean} exists */
	change(path, exists) {
		this.set(path, exists);
		for (const changed of this.#overtaken) changed.set(path, exists);
		// Its text may have gained any alias. Until the next search, links keep their targets.
		this.#searched = new Set();
	}

	/** @param {string} path @param {boolean} exists */
	set(path, exists) {
		if (coordinate(path)) return;
		const name = fold(nameOf(path));
		const paths = this.#paths.get(name) ?? new Set();
		this.#paths.set(name, paths);
		if (exists) paths.add(path);
		else paths.delete(path);
		for (const [alias, notes] of this.#aliases)
			if (!exists && notes.includes(path)) this.#aliases.delete(alias);
		const vault = VAULT_MARK.exec(path)?.[1];
		if (vault === undefined) return;
		const marks = this.#vaults.get(vault) ?? new Set();
		if (exists) marks.add(path);
		else marks.delete(path);
		if (marks.size) this.#vaults.set(vault, marks);
		else this.#vaults.delete(vault);
	}

	/** The folder of the innermost vault that contains a scroll, if any does. @param {string} address */
	vaultOf(address) {
		return foldersAbove(address).findLast(folder => this.#vaults.has(folder));
	}

	/** Whether a note finds a scroll by its name. @param {string} from @param {string} address */
	#sees(from, address) {
		const vault = this.vaultOf(from);
		return vault === undefined ? this.vaultOf(address) === undefined : address.startsWith(vault);
	}

	/** The scrolls that have the name of a path. @param {string} path */
	#named(path) {
		return [...(this.#paths.get(fold(nameOf(path))) ?? [])];
	}

	/** The path itself, or else one that differs only in case. @param {string} path */
	#exactly(path) {
		const named = this.#named(path);
		return named.find(other => other === path) ?? named.find(other => fold(other) === fold(path));
	}

	/**
	 * The address for a path that begins at the root of a vault, as in a canvas. If that root is
	 * unknown, it is the outermost folder from which the path leads to a scroll.
	 * @param {string} path
	 * @param {string} from
	 */
	fromRoot(path, from) {
		const vault = this.vaultOf(from);
		const roots = vault === undefined ? foldersAbove(from) : [vault];
		return roots.map(root => this.#exactly(root + path)).find(Boolean) ?? path;
	}

	/**
	 * Where new files go if no folder is open, so that a sync finds them: a marked vault, or else the
	 * folder that has nearly all notes.
	 */
	async home() {
		await this.load().catch(() => {});
		const [vault] = [...this.#vaults.keys()].sort();
		if (vault !== undefined) return vault;
		const all = [...this.#paths.values()].flatMap(paths => [...paths].map(unmarked)).sort();
		const inside = (/** @type {string} */ folder) => all.filter(it => it.startsWith(folder)).length;
		// A folder with most of the paths has the middle one.
		const folders = foldersAbove(all[all.length >> 1] ?? '').slice(1);
		const most = inside(folders[0] ?? '');
		return (most >= 0.8 * all.length && folders.findLast(it => inside(it) === most)) || '';
	}

	/** All folders, as suggestions for a field. */
	folders() {
		const all = [...this.#paths.values()].flatMap(paths => [...paths].map(folderOf));
		return Object.fromEntries(
			[...new Set(all)]
				.sort()
				.slice(0, 500)
				.map(folder => [folder, ''])
		);
	}

	/**
	 * The scroll that a link means: beside the note, from the top of its vault, or the nearest there
	 * with that name. For a missing one, the address at which to create it.
	 * @param {string} path
	 * @param {string} from the note with the link
	 */
	resolve(path, from) {
		const numbers = coordinate(path);
		if (!path || numbers) return {address: numbers ? show(numbers) : from, exists: true};
		const folder = coordinate(from) ? '' : folderOf(from);
		const words = normalize(path);
		const top = (this.vaultOf(from) ?? '') + words;
		const beside = path.startsWith('/') ? top : normalize(folder + path);
		const isRelative = /^\.\.?\//.test(path);
		const distance = (/** @type {string} */ other) =>
			other.length - (folder.startsWith(folderOf(other)) ? 2000 * folderOf(other).length + 1e4 : 0);
		if (path.endsWith('/')) return {address: `${beside}/`, exists: true};
		const exactly = (/** @type {string} */ wanted) =>
			this.#exactly(wanted) ?? this.#exactly(`${wanted}.md`);
		const nearest = (/** @type {string} */ wanted) =>
			this.#named(wanted)
				.filter(other => fold(other).endsWith(fold(`/${wanted}`)) && this.#sees(from, other))
				.sort((a, b) => distance(a) - distance(b) || (a < b ? -1 : 1))[0];
		const [first = '', second = ''] = nameOf(words).includes('.')
			? [words, `${words}.md`]
			: [`${words}.md`, words];
		let found = exactly(beside);
		if (!isRelative) found ??= exactly(top) ?? nearest(first) ?? nearest(second);
		if (!isRelative && words.includes('/')) found ??= exactly(words);
		if (found) return {address: found, exists: true};
		const address = isRelative || !words.includes('/') ? beside : top;
		return {address: withEnding(address), exists: false};
	}

	/**
	 * As `resolve`, but a name that no scroll has may be a known alias.
	 * @param {string} path
	 * @param {string} from
	 */
	follow(path, from) {
		const found = this.resolve(path, from);
		const address =
			!found.exists && this.#aliases.get(fold(path))?.find(it => this.#sees(from, it));
		return address ? {address, exists: true} : found;
	}

	/**
	 * As `follow`, for a link with its heading. As in a move, the `#` of a wiki link belongs to the
	 * name if the link leads to a scroll only so.
	 * @param {string} target
	 * @param {boolean} isWiki
	 * @param {string} from
	 */
	followLink(target, isWiki, from) {
		const {path, heading} = splitTarget(target, isWiki);
		if (isWiki && /^[^#]*#[^/]*$/.test(target) && !this.resolve(path, from).exists) {
			const titled = this.resolve(target.replace(/\\$/, '').trim(), from);
			if (titled.exists) return {...titled, heading: '', isTitle: true};
		}
		return {...this.follow(path, from), heading, isTitle: false};
	}

	/**
	 * A link to a scroll whose path a wiki link cannot hold, such as `C# tips`; otherwise ''.
	 * @param {string} address
	 * @param {string} from
	 * @param {string} [label]
	 */
	markdownLink(address, from, label = titleOf(address)) {
		const path = this.spell(address, from);
		if (!/[#|[\]]/.test(path)) return '';
		const escaped = (/** @type {string} */ sign) =>
			`%${sign.charCodeAt(0).toString(16).toUpperCase()}`;
		const whole = address.endsWith('.md') && !path.endsWith('.md') ? `${path}.md` : path;
		return `[${label.replace(/[[\]\\|]/g, '\\$&')}](${whole.replace(/[ "#$%():<>[\\\]`|]/g, escaped)})`;
	}

	/** The shortest text for a wiki link to a scroll. @param {string} address @param {string} from */
	spell(address, from) {
		const isUnique = this.#named(address).filter(other => this.#sees(from, other)).length === 1;
		const inVault = this.#sees(from, address) ? address.slice(this.vaultOf(from)?.length) : address;
		const whole = [isUnique ? nameOf(address) : inVault, `/${inVault}`];
		const forms = whole.flatMap(path => [path.replace(/\.md$/, ''), path]);
		return forms.find(path => this.resolve(path, from).address === address) ?? address;
	}

	/**
	 * Searches for notes with an alias that contains one of some texts.
	 * @param {string[]} texts
	 * @returns {Promise<{ address: string, alias: string }[]>}
	 */
	async findAliases(texts) {
		const {p} = this;
		const params = {p, re: propertyPattern('alias(?:es)?', texts), limit: ALIASED_MAX};
		/** @type {Result[]} */
		const results = [];
		let after = '';
		for (let page = 0; page < SEARCH_PAGES_MAX; page += 1) {
			const answer = await this.#client.json('search', {params: {...params, after}});
			results.push(...answer.results);
			after = answer.next;
			if (!after || answer.complete !== false) break;
		}
		const ops = results.slice(0, ALIASED_MAX).map(({coordinate: c}) => ({op: 'read', p, c}));
		const body = JSON.stringify({ops});
		const read = ops.length && (await this.#client.json('batch', {method: 'POST', body}));
		const aliases = await Promise.all(
			ops.map((_, i) => aliasesOf(this.#client, read.results[i].text ?? ''))
		);
		return ops.flatMap(({c: address}, i) =>
			(aliases[i] ?? [])
				.filter(alias => texts.some(text => fold(alias).includes(fold(text))))
				.map(alias => ({address, alias}))
		);
	}

	/** Looks for each name once between two changes. Returns whether it has found an alias. @param {string[]} paths */
	async learnAliases(paths) {
		const searched = this.#searched;
		let length = 0;
		const wanted = [...new Set(paths)].filter(path => {
			if (path.includes('/') || searched.has(fold(path))) return false;
			length += path.length + 1;
			return length <= WANTED_LENGTH_MAX;
		});
		const found = wanted.length ? await this.findAliases(wanted) : [];
		// Only now, because a failed or pending search does not show that there is no alias.
		for (const name of wanted.map(fold)) {
			const notes = found.filter(({alias}) => fold(alias) === name).map(({address}) => address);
			// A search from before the last change must not replace a later one.
			if (searched === this.#searched || !this.#searched.has(name))
				this.#aliases.set(name, notes.reverse());
			searched.add(name);
		}
		return found.length > 0;
	}

	/**
	 * The paths that contain all words, one of them in the name. Lower ranks are better.
	 * @param {string} query
	 */
	find(query) {
		const whole = fold(query).trim();
		const words = whole.split(/[\s/]+/).filter(Boolean);
		const found = [];
		for (const [name, paths] of this.#paths) {
			if (words.length && !words.some(word => name.includes(word))) continue;
			const grades = [
				name === whole || name === `${whole}.md`,
				name.startsWith(whole),
				words.every(word => name.includes(word)),
				true
			];
			for (const address of paths) {
				const folded = fold(address);
				if (!words.every(word => folded.includes(word))) continue;
				found.push({p: this.p, address, rank: grades.indexOf(true) * 2000 + address.length});
			}
		}
		return found;
	}
}

/**
 * Breaks ties, because the order of `find` depends on past changes.
 * @type {(a: { address: string }, b: { address: string }) => number}
 */
export const byAddress = (a, b) => Number(a.address > b.address) - Number(a.address < b.address);

/** Other files that links lead to. Any further dot belongs to a title, as in Node.js. */
const DOCUMENT = /\.(pdf|csv|zip|docx|xlsx|pptx|phext)$/i;

/** The path for a link's missing target: a note, unless it names a file. @param {string} path */
export const withEnding = path =>
	isNoteName(path) || DOCUMENT.test(path) || typeOf(path) || coordinate(path) ? path : `${path}.md`;

/** The path for a new note's title. @param {string} path */
export const asNote = path => (/\.(md|mdx|markdown|txt)$/i.test(path) ? path : `${path}.md`);

/** The extension of a file with its dot, or ''. @param {string} path */
export const extensionOf = path =>
	/(?<=.)(\.tar)?\.(?=\d*[a-z])[a-z\d]{1,8}$/i.exec(nameOf(path))?.[0] ?? '';

/** A typed folder with its slash, or '' for the top. @param {string} folder */
export const asFolder = folder => `${folder.trim()}/`.replace(/\/+/g, '/').replace(/^\//, '');

/** Why a typed name cannot be used, or ''. It may begin with folders. @param {string} name */
export function faultOf(name) {
	const words = name.replace(/^\/+/, '').split('/');
	if (!name.trim()) return 'Enter a name.';
	if (/^\s*(\.md)?$/i.test(words.at(-1) ?? ''))
		return 'Enter a name, not only a folder or an extension.';
	if (words.some(word => /^\s*\.{0,2}\s*$/.test(word)))
		return 'A name or folder cannot be empty, “.” or “..”.';
	return words.some(word => word !== word.trim()) ? 'Remove the spaces next to the slash.' : '';
}
