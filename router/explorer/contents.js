// What a phext contains, loaded level by level: each level lists the groups below a prefix with
// their numbers of scrolls. The cubes, the tree and all moves read the same levels.

import {ancestors, compare, coordinate, encode, numbers, show, selector} from './address.js';

/** Groups in the first request for a level, which a large phext answers at once, and in others. */
const FIRST = 200;
const PAGE = 5000;
const GROUPS_MAX = 100_000;
/** Changed groups of a level that are counted one by one; with more, the whole level is. */
const RECOUNTS_MAX = 8;
/** Scrolls whose first lines are loaded at once, and the size up to which they are. */
const TITLES_MAX = 60;
const TITLED_BYTES_MAX = 16_384;

/** @param {Group} group */
export const isScroll = group => !group.folder && (numbers(group.group)?.length ?? 9) === 9;

/** The last three numbers of a group. @param {Group} group */
export const arm = group => numbers(group.group)?.slice(-3) ?? null;

/**
 * The group whose last arm is nearest to the one wished for, the first components counting most.
 * @param {Group[]} groups
 * @param {number[]} wish
 */
function nearest(groups, wish) {
	let best = groups[0];
	let least = [Infinity, 0, 0];
	for (const group of groups) {
		const at = arm(group);
		if (!at) continue;
		const distance = at.map((n, i) => Math.abs(n - (wish[i] ?? 1)));
		const first = distance.findIndex((n, i) => n !== least[i]);
		if (first >= 0 && (distance[first] ?? 0) < (least[first] ?? 0)) {
			best = group;
			least = distance;
		}
	}
	return best;
}

const BY_NAME = new Intl.Collator(undefined, {numeric: true});

/** Coordinates in their order, then folders and notes by name. @param {Group[]} groups */
function arranged(groups) {
	const paths = groups.filter(({group}) => !numbers(group));
	paths.sort((a, b) => Number(!a.folder) - Number(!b.folder) || BY_NAME.compare(a.group, b.group));
	return groups.filter(({group}) => numbers(group)).concat(paths);
}

/**
 * Adds groups to others. A folder that is on two pages becomes one.
 * @param {Group[]} groups
 * @param {Group[]} more
 */
function joined(groups, more) {
	const all = new Map(groups.map(group => [group.group, group]));
	for (const group of more) {
		const {scrolls = 0, bytes = 0} = all.get(group.group) ?? {};
		const sum = {scrolls: scrolls + group.scrolls, bytes: bytes + group.bytes};
		all.set(group.group, group.folder ? {...group, ...sum} : group);
	}
	return arranged([...all.values()]);
}

export class Contents {
	#client;
	/** @type {Map<string, Level>} */
	#shown = new Map();
	/** @type {Map<string, Promise<Level>>} */
	#loading = new Map();
	/** The groups that have changed since they were counted, by level. @type {Map<string, Set<string>>} */
	#stale = new Map();
	/** First lines by address. @type {Map<string, string>} */
	titles = new Map();

	/**
	 * @param {Client} client
	 * @param {string} p
	 * @param {() => void} grown called when a level has more groups than before
	 */
	constructor(client, p, grown) {
		this.#client = client;
		this.p = p;
		this.grown = grown;
	}

	/** A level as last loaded, without waiting. @param {string} prefix */
	peek(prefix) {
		return this.#shown.get(prefix);
	}

	/** @param {string} prefix @returns {Promise<Level>} */
	level(prefix) {
		let loading = this.#loading.get(prefix);
		if (!loading) {
			loading = this.#load(prefix);
			this.#loading.set(prefix, loading);
			loading.catch(() => this.#loading.delete(prefix));
		}
		return loading;
	}

	/**
	 * One page of the groups below a prefix.
	 * @param {string} prefix
	 * @param {number} group the number of components by which coordinates are grouped
	 * @param {string | null} [after]
	 * @param {number} [limit]
	 * @returns {Promise<{ results: Group[], next: string | null }>}
	 */
	#page(prefix, group, after, limit = PAGE) {
		const params = {p: this.p, group, limit, after};
		return this.#client.json(`list${prefix && `/${encode(selector(prefix))}`}`, {params});
	}

	/** @param {string} prefix */
	async #load(prefix) {
		const components = 3 + (numbers(prefix)?.length ?? 0);
		const first = await this.#page(prefix, components, null, FIRST);
		/** @type {Level} */
		const level = {
			groups: arranged(first.results),
			more: Boolean(first.next),
			all: Promise.resolve()
		};
		const rest = async () => {
			let {next} = first;
			while (next && level.groups.length < GROUPS_MAX) {
				const answer = await this.#page(prefix, components, next);
				level.groups = joined(level.groups, answer.results);
				next = answer.next;
				level.more = Boolean(next);
				this.grown();
			}
		};
		if (level.more) level.all = rest().catch(() => {});
		this.#shown.set(prefix, level);
		return level;
	}

	/** Notes that a scroll was written or deleted. @param {string} address */
	change(address) {
		this.titles.delete(address);
		const trail = [...ancestors(address), address];
		for (const [i, prefix] of trail.slice(0, -1).entries())
			this.#outdate(prefix, trail[i + 1] ?? '');
	}

	/** @param {string} prefix @param {string} group */
	#outdate(prefix, group) {
		const groups = this.#stale.get(prefix) ?? new Set();
		const isKnown = this.#loading.has(prefix) || this.#shown.has(prefix);
		if (isKnown && groups.size <= RECOUNTS_MAX) this.#stale.set(prefix, groups.add(group));
	}

	/** Counts the groups again that list changed scrolls, and nothing else: phexts can be large. */
	async refresh() {
		const updates = [...this.#stale].map(async ([prefix, groups]) => {
			try {
				// A page that is under way may be older than the changes.
				await (await this.level(prefix)).all;
				if (groups.size <= RECOUNTS_MAX)
					return await Promise.all([...groups].map(group => this.#recount(prefix, group)));
				this.#loading.delete(prefix);
				await this.level(prefix);
			} catch (error) {
				for (const group of groups) this.#outdate(prefix, group);
				throw error;
			}
		});
		this.#stale.clear();
		const ended = await Promise.allSettled(updates);
		this.grown();
		for (const update of ended) if (update.status === 'rejected') throw update.reason;
	}

	/**
	 * @param {string} prefix
	 * @param {string} name of a group in that level
	 */
	async #recount(prefix, name) {
		/** @type {Group | undefined} */
		let found;
		if (name.endsWith('/')) {
			let {results, next} = await this.#page(name, 3);
			const sum = {group: name, folder: true, scrolls: 0, bytes: 0};
			for (;;) {
				for (const {scrolls, bytes} of results) {
					sum.scrolls += scrolls;
					sum.bytes += bytes;
				}
				if (!next) break;
				({results, next} = await this.#page(name, 3, next));
			}
			if (sum.scrolls) found = sum;
		} else {
			const {results} = await this.#page(name, numbers(name)?.length ?? 3);
			found = results.find(({group}) => group === name);
		}
		const level = this.peek(prefix);
		if (!level) return;
		const groups = [...level.groups];
		const here = groups.findIndex(({group}) => group === name);
		const behind = groups.findIndex(({group}) => compare(group, name) > 0);
		if (here >= 0) groups.splice(here, 1, ...(found ? [found] : []));
		else if (found && behind >= 0) groups.splice(behind, 0, found);
		else if (found && !level.more) groups.push(found);
		level.groups = arranged(groups);
	}

	/**
	 * Top-level folders and paths, which tell paths in a text from other words with a slash.
	 * @returns {Set<string>}
	 */
	get known() {
		const groups = this.peek('')?.groups ?? [];
		return new Set(groups.filter(({group}) => !numbers(group)).map(({group}) => group));
	}

	/**
	 * The first scroll below a prefix, without loading the levels that lead to it.
	 * @param {string} prefix
	 * @returns {Promise<string | null>}
	 */
	async first(prefix) {
		const path = `list${prefix && `/${encode(selector(prefix))}`}`;
		const {results} = await this.#client.json(path, {params: {p: this.p, limit: 1}});
		return results[0]?.coordinate ?? null;
	}

	/**
	 * The note or folder that the page shows under a name, at which there never was a scroll. The
	 * page omits `.md`, and puts the phext before a path.
	 * @param {string} name
	 * @returns {Promise<string | undefined>}
	 */
	async shownAs(name) {
		const path = name.replace(/\s*\/\s*/g, '/');
		const paths = [path, ...(path.startsWith(`${this.p}/`) ? [path.slice(this.p.length + 1)] : [])];
		const meant = paths.flatMap(it => [it, `${it}.md`, `${it}/`]).filter(it => it !== name);
		const firsts = await Promise.all(meant.map(it => this.first(it).catch(() => null)));
		const found = meant.find((it, i) => (it.endsWith('/') ? firsts[i] : firsts[i] === it));
		if (!found) return undefined;
		const params = {p: this.p, limit: 1};
		const {results} = await this.#client.json(`history/${encode(name)}`, {params});
		return results.length ? undefined : found;
	}

	/**
	 * The scroll below a prefix that is nearest to a coordinate, or the first or last one.
	 * @param {string} prefix
	 * @param {number[] | 'first' | 'last'} wish
	 * @returns {Promise<string | null>}
	 */
	async find(prefix, wish) {
		let at = prefix;
		for (;;) {
			const level = await this.level(at);
			if (wish !== 'first') await level.all;
			const start = numbers(at)?.length ?? 0;
			const group =
				typeof wish === 'string'
					? level.groups.at(wish === 'last' ? -1 : 0)
					: nearest(level.groups, wish.slice(start, start + 3));
			if (!group) return null;
			if (isScroll(group)) return group.group;
			at = group.group;
		}
	}

	/**
	 * The next (1) or previous (-1) scroll.
	 * @param {string} address
	 * @param {1 | -1} direction
	 */
	async step(address, direction) {
		let at = address;
		for (const prefix of ancestors(address).reverse()) {
			const level = await this.level(prefix);
			await level.all;
			const here = level.groups.findIndex(({group}) => group === at);
			const behind = level.groups.findIndex(({group}) => compare(group, at) > 0);
			const end = behind < 0 ? level.groups.length : behind;
			const index = here >= 0 ? here + direction : direction > 0 ? end : end - 1;
			const group = level.groups[index];
			if (group && isScroll(group)) return group.group;
			if (group) return this.find(group.group, direction > 0 ? 'first' : 'last');
			at = prefix;
		}
		return null;
	}

	/**
	 * The scroll to go to along a dimension (0 to 8): the next occupied value in that direction,
	 * or the value itself when one is given, and in the lower dimensions as near as possible.
	 * @param {string} address
	 * @param {number} dimension
	 * @param {{ direction?: 1 | -1, value?: number }} where
	 */
	async move(address, dimension, {direction = 1, value}) {
		const at = coordinate(address);
		if (!at) return null;
		const start = dimension - (dimension % 3);
		const level = await this.level(show(at.slice(0, start)));
		await level.all;
		const k = dimension % 3;
		const wish = at.slice(start, start + 3);
		const ahead = level.groups.filter(group => {
			const there = arm(group);
			if (!there || there.slice(0, k).some((n, i) => n !== wish[i])) return false;
			const n = there[k] ?? 0;
			return value === undefined ? (n - (wish[k] ?? 0)) * direction > 0 : n === value;
		});
		const group = nearest(ahead, wish);
		if (!group) return null;
		return isScroll(group) ? group.group : this.find(group.group, at);
	}

	/** Loads first lines of short scrolls. @param {Group[]} groups */
	async loadTitles(groups) {
		const wanted = groups
			.filter(({group, bytes}) => bytes <= TITLED_BYTES_MAX && !this.titles.has(group))
			.slice(0, TITLES_MAX);
		if (!wanted.length) return;
		for (const {group} of wanted) this.titles.set(group, '');
		const ops = wanted.map(({group}) => ({op: 'read', p: this.p, c: group}));
		const reading = this.#client.json('batch', {
			method: 'POST',
			headers: {'Content-Type': 'application/json'},
			body: JSON.stringify({ops})
		});
		const {results} = await reading.catch(error => {
			for (const {group} of wanted) this.titles.delete(group);
			throw error;
		});
		for (const [i, {group}] of wanted.entries()) {
			const line = (results[i]?.text ?? '').split('\n').find((/** @type {string} */ l) => l.trim());
			// Without the entry, the scroll has changed in the meantime.
			if (this.titles.has(group)) this.titles.set(group, (line ?? '').trim().slice(0, 120));
		}
		this.grown();
	}
}
