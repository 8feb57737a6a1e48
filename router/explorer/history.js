// The earlier versions of one scroll: a slider and a list. It lives only as long as that scroll is
// shown, and the reader reloads it whenever the scroll changes.

import {perform} from './action.js';
import {encode} from './address.js';
import {Refusal} from './client.js';
import {ago, button, bytes, h, plural, replace, time} from './dom.js';
import {unchangedSince} from './scroll.js';

const VERSIONS_MAX = 200;

/** What a version is, and which key made it. @param {Version} version */
function what({op, bytes: size, key_id: key, key_label: label, cause, c}) {
	const causes = {expiry: 'expired', move: 'moved', copy: 'copied', restore: 'restored'};
	const facts = [
		op === 'delete' ? (cause === 'move' ? 'moved away' : 'deleted') : bytes(size),
		cause && (op !== 'delete' || cause !== 'move') && causes[cause],
		c && `as ${c}`,
		key && `by ${label ? `${label} (${key})` : key}`
	];
	return facts.filter(Boolean).join(', ');
}

export class History {
	#app;
	#note;
	#reader;
	/** Newest first. @type {Version[]} */
	#versions = [];
	/** The chosen revision; 0 follows the newest one. */
	#chosen;
	/** Numbers the requests, to ignore late responses. */
	#turn = 0;
	#compare = h('input', {type: 'checkbox', change: () => this.pick()});
	#slider = h('input', {type: 'range', min: 0, 'aria-label': 'Version', input: () => this.pick()});
	#count = h('span');
	#list = h('div', {class: 'versions'});
	#restoreButton = button('Restore this version', () => this.#restore(), {class: 'primary'});

	/**
	 * @param {App} app
	 * @param {NoteAddress} note
	 * @param {number} chosen
	 * @param {{ mayWrite: boolean, show(at: string, isCompared: boolean): unknown, close(): unknown }} reader
	 */
	constructor(app, note, chosen, reader) {
		this.#app = app;
		this.#note = note;
		this.#chosen = chosen;
		this.#reader = reader;
		this.element = h(
			'div',
			{class: 'history'},
			this.#count,
			this.#slider,
			h('label', {}, this.#compare, ' Differences to now'),
			reader.mayWrite && this.#restoreButton,
			button('Close', reader.close),
			this.#list
		);
	}

	/** The scroll's revision according to the list; 0 if it is gone. */
	get revision() {
		const [newest] = this.#versions;
		return newest && newest.op !== 'delete' ? newest.revision : 0;
	}

	focus() {
		this.#slider.focus();
	}

	/** Loads the versions, and shows the chosen one. @param {Client} client */
	async load(client) {
		const {tenant, p, address} = this.#note;
		this.#turn += 1;
		const turn = this.#turn;
		const params = {tenant, p, limit: VERSIONS_MAX};
		const {results, next} = await client.json(`history/${encode(address)}`, {params});
		if (turn !== this.#turn) return;
		const hadFocus = this.#list.contains(document.activeElement);
		this.#versions = results;
		const last = results.length - 1;
		const rows = this.#versions.map((version, i) => {
			const row = button(`Revision ${version.revision}`, () => {
				this.#slider.value = String(last - i);
				this.pick();
			});
			row.append(time(version.modified), h('span', {}, what(version)));
			return row;
		});
		replace(this.#list, ...rows);
		const none = 'There are no earlier versions of this scroll.';
		replace(this.#count, rows.length ? plural(rows.length, 'version') : none, next && ' or more');
		const chosen = this.#versions.findIndex(({revision}) => revision === this.#chosen);
		Object.assign(this.#slider, {max: last, value: last - Math.max(0, chosen), hidden: last < 0});
		if (hadFocus) this.focus();
		this.pick();
	}

	/** Shows the version that the slider names. */
	pick() {
		const index = this.#versions.length - 1 - Number(this.#slider.value);
		const version = this.#versions[index];
		this.#restoreButton.disabled = !index || !version || version.op === 'delete';
		if (!version) return;
		this.#chosen = index && version.revision;
		const {revision, modified} = version;
		this.#slider.ariaValueText = `revision ${revision}, ${what(version)}, ${ago(modified)}`;
		for (const [i, row] of [...this.#list.children].entries())
			row.ariaCurrent = String(i === index);
		this.#list.children[index]?.scrollIntoView({block: 'nearest'});
		this.#reader.show(index ? String(revision) : '', index > 0 && this.#compare.checked);
	}

	#restore() {
		const {tenant, p, address} = this.#note;
		const at = this.#chosen;
		const options = {params: {tenant, p, at}, headers: unchangedSince(this.revision)};
		perform(`Restore ${address}`, async job => {
			const client = this.#app.client.within(job);
			await client.act('POST', `restore/${encode(address)}`, options).catch(async error => {
				if (error.status !== 412) throw error;
				await this.load(client);
				throw new Refusal(412, 'Not restored: there is a newer version. Look at it first.');
			});
			this.#app.say(`Restored revision ${at} of ${address}.`);
			this.#reader.close();
		});
	}
}
