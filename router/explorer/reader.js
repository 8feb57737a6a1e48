// Shows one scroll: its text with outline and backlinks, its earlier versions, and its editor.

import {encode, isCanvas, nameOf, originalOf} from './address.js';
import {Refusal, sizeOf} from './client.js';
import {TextView} from './text.js';
import {
	ago,
	button,
	bytes,
	failed,
	h,
	note,
	plural,
	replace,
	span,
	time,
	tool,
	update
} from './dom.js';
import {Editor} from './editor.js';
import {isMarkdown} from './markdown.js';
import {typeOf} from './media.js';
import {menu} from './menu.js';
import {movedAway} from './moves.js';

/** Bytes up to which a text is loaded and can be edited, and those that are shown of a longer one. */
const [WHOLE_BYTES_MAX, CUT_BYTES] = [8 << 20, 1 << 20];
/** Bytes up to which a file is shown, because the browser has to load all of it first. */
const SHOWN_BYTES_MAX = 64 << 20;
/** The status with which `read` refuses a file. */
const IS_FILE = 409;
const VERSIONS_MAX = 200;
const OUTLINE_MAX = 200;
/** Time after which a slow answer is announced, in milliseconds. */
const PATIENCE_MS = 250;

/**
 * Reads the beginning of an answer and leaves the rest.
 * @param {Response} response
 * @returns {Promise<Scroll>}
 */
async function beginning(response) {
	const parts = [];
	let size = 0;
	const reader = response.body?.getReader();
	const length = sizeOf(response);
	const limit = length > WHOLE_BYTES_MAX ? CUT_BYTES : WHOLE_BYTES_MAX;
	let isCut = false;
	while (reader && !isCut) {
		const {done, value} = await reader.read();
		if (done) break;
		parts.push(value.subarray(0, limit - size));
		size += value.length;
		isCut = size > limit;
	}
	if (isCut) reader?.cancel().catch(() => {});
	// A byte order mark is a part of the text, and a character at the cut may be incomplete.
	const decoder = new TextDecoder('utf-8', {ignoreBOM: true});
	const text = parts.map(part => decoder.decode(part, {stream: true})).join('');
	const {headers} = response;
	const revision = headers.get('x-ranch-revision') ?? headers.get('etag') ?? '';
	return {
		text: text + (isCut ? '' : decoder.decode()),
		isCut,
		size: length || size,
		revision: Number(revision.replace(/\D/g, '')),
		modified: headers.get('last-modified'),
		ttl: headers.get('x-ranch-ttl')
	};
}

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

export class Reader {
	#app;
	#client;
	#say;
	#files;
	#loading = new AbortController();
	/** Open editors by scroll. @type {Map<string, Editor>} */
	#editors = new Map();
	/** @type {Contents | null} */
	#contents = null;
	#p = '';
	#address = '';
	/** What to show of the text: words to mark, one a line, or a heading. */
	#wanted = {find: '', heading: ''};
	/** The user's choice for this scroll; otherwise its name and text decide. @type {boolean | null} */
	#isRendered = null;
	/** Tasks that are being saved, one after the other. */
	#ticking = {count: 0, done: Promise.resolve()};
	/** @type {TextView | null} */
	document = null;
	/** The newest version. @type {Scroll | null} */
	#scroll = null;
	/** What the page shows, and the number of known paths when its links were made. */
	#shown = {scroll: /** @type {Scroll | null} */ (null), isOld: false, known: 0};

	/** @type {HTMLElement | null} */
	#backlinks = null;
	#mayWrite = false;

	/** @param {App} app @param {() => Files} files */
	constructor(app, files) {
		this.#app = app;
		this.#client = app.client;
		this.#say = app.say;
		this.#files = files;
		this.tools = h('div', {class: 'tools'});
		this.facts = h('footer', {class: 'facts'});
		this.history = h('div', {class: 'history', hidden: true});
		this.body = h('div', {class: 'text', tabindex: 0, role: 'region', 'aria-label': 'Text'});
		this.element = h('article', {}, this.history, this.body, this.facts);
	}

	get unsaved() {
		return [...this.#editors.values()].filter(editor => editor.isChanged);
	}

	get #name() {
		return `${this.#client.tenant}\n${this.#p}\n${this.#address}`;
	}

	/**
	 * @param {Contents} contents
	 * @param {string} address
	 * @param {{ at?: string, find?: string, heading?: string }} params `at` is an earlier revision
	 */
	async show(contents, address, {at = '', find = '', heading = ''}) {
		const isNew = contents !== this.#contents || address !== this.#address;
		this.#contents = contents;
		this.#p = contents.p;
		this.#address = address;
		this.#wanted = {find, heading};
		if (isNew) {
			this.#scroll = null;
			this.#shown = {scroll: null, isOld: false, known: 0};
			this.history.hidden = true;
			this.#isRendered = null;
			this.#backlinks = null;
		}
		const editor = this.#editors.get(this.#name);
		if (editor) return editor.element.isConnected ? undefined : this.#showEditor(editor);
		if (!this.body.isConnected) this.#showText();
		await this.#load(at);
		if (at && this.history.hidden) await this.openHistory(Number(at));
	}

	/** Another writer has changed a scroll of the phext. @param {string} address @param {number} revision */
	changed(address, revision) {
		if (this.#editors.has(this.#name) || !this.history.hidden || this.#ticking.count) return;
		const isNewer = address === this.#address && revision > (this.#scroll?.revision ?? 0);
		if (isNewer || (address !== this.#address && this.document?.embedded.addresses.has(address)))
			this.#load('');
	}

	/** Makes the links again when the phext turns out to have more paths than were known. */
	relink() {
		const {scroll, isOld, known} = this.#shown;
		const pre = this.body.querySelector('pre.source');
		if (!scroll || !pre || pre.contains(document.activeElement) || !this.body.isConnected) return;
		if (this.#contents?.known.size !== known) this.#render(scroll, isOld);
	}

	/** @param {string} at */
	async #load(at) {
		this.#loading.abort();
		const loading = new AbortController();
		this.#loading = loading;
		const timer = setTimeout(() => this.element.setAttribute('aria-busy', 'true'), PATIENCE_MS);
		try {
			const [scroll, mayWrite] = await Promise.all([
				this.#read(at, loading.signal),
				this.#app.permissions.mayWrite(this.#p, this.#address)
			]);
			if (loading.signal.aborted) return;
			this.#mayWrite = mayWrite;
			if (!at) this.#scroll = scroll;
			await this.#render(scroll, Boolean(at));
		} catch (error) {
			if (loading.signal.aborted) return;
			if (!(error instanceof Refusal)) throw error;
			replace(this.tools);
			replace(this.facts);
			replace(
				this.body,
				failed(error, () => this.#load(at))
			);
		} finally {
			clearTimeout(timer);
			if (this.#loading === loading) this.element.removeAttribute('aria-busy');
		}
	}

	/** @param {string} at @param {AbortSignal} signal @returns {Promise<Scroll>} */
	async #read(at, signal) {
		const [path, options] = [encode(this.#address), {params: {p: this.#p, at}, signal}];
		try {
			return await this.#client.request(`read/${path}`, options).then(beginning, async error => {
				if (error.status !== IS_FILE) throw error;
				const head = await this.#client.request(`files/${path}`, {...options, method: 'HEAD'});
				const scroll = await beginning(head);
				// An empty file is a note that has no text yet.
				return {...scroll, type: (scroll.size && head.headers.get('content-type')) || ''};
			});
		} catch (error) {
			if (!(error instanceof Refusal) || error.status !== 404) throw error;
			return {text: '', isCut: false, size: 0, revision: 0, modified: null, ttl: null};
		}
	}

	/** @param {Scroll} scroll @param {boolean} isOld */
	async #render(scroll, isOld) {
		const {text, isCut, size, revision, modified, ttl, type} = scroll;
		const [p, address, known] = [this.#p, this.#address, this.#contents?.known ?? new Set()];
		const isNew = !this.#shown.scroll;
		const shown = {scroll, isOld, known: known.size};
		this.#shown = shown;
		const isPicture = !type && size > 0 && typeOf(address).startsWith('image/');
		const canvas =
			isCanvas(address) && this.#isRendered !== false ? await this.#canvas(text) : null;
		const isRendered =
			this.#isRendered ?? (isPicture || Boolean(canvas) || isMarkdown(address, text));
		const isFile = Boolean(type) || (isPicture && isRendered);
		const place = {p, address, known, signal: this.#loading.signal};
		const view = new TextView(
			this.#app,
			place,
			isFile ? '' : (canvas ?? text),
			isRendered || isFile
		);
		const mayEdit = this.#mayWrite && !isOld && !isCut && !type;
		if (mayEdit && !canvas) view.tick = (index, box) => this.#tick(scroll, view, index, box);
		const outline = h('div', {class: 'outline'});
		view.grown = () => {
			const rows = view.headings.slice(1, OUTLINE_MAX).map((heading, i) =>
				button(heading.textContent, () => heading.scrollIntoView(), {
					'--depth': heading.ariaLevel,
					'data-key': i,
					dir: 'auto'
				})
			);
			update(outline, ...rows);
		};
		// The text on the screen stays until the new one can replace it.
		await view.showUpTo(isNew ? 0 : (this.document?.shownLength ?? 1) - 1);
		if (this.#shown !== shown) return;
		this.document = view;
		update(
			this.tools,
			revision > 0 &&
				!type &&
				tool('source', 'Source', () => this.toggleSource(), {
					'aria-pressed': String(!isRendered),
					class: 'named'
				}),
			mayEdit && tool('edit', revision ? 'Edit' : 'Write', () => this.edit(), {class: 'named'}),
			tool('history', 'History', () => this.openHistory(), {class: 'named'}),
			revision > 0 && tool('more', 'More actions', () => this.menu())
		);
		const facts = [
			type,
			bytes(size),
			`revision ${revision}`,
			modified && time(modified),
			ttl && `expires in ${span(Number(ttl))}`
		];
		replace(
			this.facts,
			h('bdi', {}, address),
			...(revision ? facts : []).map(fact => fact && h('span', {}, fact))
		);
		const cut = `These are the first ${bytes(CUT_BYTES)} of ${bytes(size)}. `;
		const whole = button('Download all of it', () => this.download(isOld ? revision : undefined));
		if (isFile) replace(view.content, this.#file(scroll, isOld));
		else if (isCut) view.element.prepend(h('p', {class: 'cut'}, cut, whole));
		if (originalOf(address) && !isOld) {
			const compare = async () => (await import('./conflicts.js')).compare(this.#app, p, address);
			const offer = button('Compare with the note', compare);
			view.element.prepend(h('p', {class: 'cut'}, 'This is a conflict copy. ', offer));
		}
		if (!revision)
			replace(view.element, isOld ? note('There was no scroll here then.') : this.#absent());
		const section = (/** @type {string} */ name, /** @type {Node} */ content) =>
			h('details', {open: true}, h('summary', {}, name), content);
		const aside = h(
			'div',
			{class: 'aside'},
			section('Backlinks', this.#findBacklinks()),
			view.headings.length > 2 && section('Outline', outline)
		);
		const hadFocus = this.body.contains(document.activeElement);
		replace(this.body, view.element, aside);
		if (hadFocus) this.body.focus({preventScroll: true});
		if (isNew) this.body.scrollTop = 0;
		const {find, heading} = this.#wanted;
		this.#wanted = {find, heading: ''};
		if (heading) await view.reveal(heading);
		await view.mark(find.split('\n').filter(Boolean));
	}

	/** The Markdown that stands for the current canvas; null if it is invalid. @param {string} text */
	async #canvas(text) {
		const [names, address] = [this.#app.names(this.#p), this.#address];
		const {canvasAsMarkdown} = await import('./canvas.js');
		// Without the paths, the links lead to the most likely addresses.
		await names.load().catch(() => {});
		return canvasAsMarkdown(address, text, path => names.fromRoot(path, address));
	}

	/** Shows a file if the browser can, and offers it for download. @param {Scroll} scroll @param {boolean} isOld */
	#file({revision, size}, isOld) {
		const [address, at] = [this.#address, isOld ? revision : undefined];
		const download = button(`Download, ${bytes(size)}`, () => this.download(at));
		const obstacle = !typeOf(address)
			? 'This kind of file cannot be shown here.'
			: size > SHOWN_BYTES_MAX && 'This file is too large to be shown here.';
		const shown = h('p', {class: 'hint'}, obstacle || 'Loading …');
		if (!obstacle) {
			this.#app.media.element(this.#p, address, {at: revision}).then(
				element => replace(shown, element),
				error =>
					replace(shown, error.message ?? 'This file is damaged, or is not what its name says.')
			);
		}
		return h('div', {}, h('h1', {dir: 'auto'}, nameOf(address)), shown, download);
	}

	#absent() {
		const create = button('Create this note', () => this.edit(), {class: 'primary'});
		const more =
			'If there was one, History can bring it back. You can also drop files and folders here.';
		const title = h('h2', {}, 'There is no scroll here.');
		const hint = h('p', {}, this.#mayWrite && more);
		movedAway(this.#client, this.#p, this.#address).then(move => {
			if (!move) return;
			replace(title, 'This note was moved.');
			const {p = '', coordinate: to = ''} = move.to ?? {};
			const link = h('a', {href: this.#app.href(p, to), dir: 'auto'}, to);
			replace(hint, ...(to ? ['It is now at ', link, p !== this.#p && ` in ${p}`] : []));
			create.className = '';
		});
		return note(title, hint, this.#mayWrite && create);
	}

	/** Searches once for each scroll, and not for those that the user only passes. */
	#findBacklinks() {
		if (this.#backlinks) return this.#backlinks;
		const element = h('div', {}, h('p', {class: 'hint'}, 'Searching …'));
		this.#backlinks = element;
		setTimeout(async () => {
			const {backlinks} = await import('./backlinks.js');
			if (this.#backlinks === element)
				replace(element, await backlinks(this.#app, this.#p, this.#address));
		}, PATIENCE_MS);
		return element;
	}

	async toggleSource() {
		await this.#ticking.done;
		const {scroll, isOld} = this.#shown;
		if (!scroll || !this.body.isConnected) return;
		this.#isRendered = !this.document?.content.matches('.markdown');
		this.#render(scroll, isOld);
	}

	menu() {
		const {scroll, isOld} = this.#shown;
		if (!scroll?.revision || this.tools.hidden) return;
		menu(this.tools.lastElementChild ?? this.tools, this.#address, [
			!scroll.isCut && !scroll.type && ['Copy the text', () => this.copy(scroll.text)],
			['Download', () => this.download(isOld ? scroll.revision : undefined)],
			...(isOld || !this.#mayWrite ? [] : this.#files().items(this.#address))
		]);
	}

	/**
	 * Saves the state of a task, and keeps what others have written.
	 * @param {Scroll} scroll
	 * @param {TextView} view
	 * @param {number} index of the opening bracket
	 * @param {HTMLInputElement} box
	 */
	#tick(scroll, view, index, box) {
		const [path, p, mark] = [`write/${encode(this.#address)}`, this.#p, box.checked ? 'x' : ' '];
		const save = async () => {
			const at = scroll.text.indexOf('[', index) + 1;
			const body = scroll.text.slice(0, at) + mark + scroll.text.slice(at + 1);
			const options = {
				params: {p, keep_ttl: scroll.ttl && true},
				headers: {'If-Match': `"${scroll.revision}"`},
				body
			};
			const merge = async (/** @type {Refusal} */ error) => {
				if (error.status !== 412) throw error;
				const params = {p, keep_ttl: true, merge_base: scroll.revision};
				await this.#client.act('PUT', path, {params, body});
				if (this.document === view) this.#load('');
				// The text on the screen is still based on the old revision.
				return scroll;
			};
			const {revision} = await this.#client.act('PUT', path, options).catch(merge);
			Object.assign(scroll, {revision, text: body});
		};
		this.#ticking.count += 1;
		this.#ticking.done = this.#ticking.done
			.then(save)
			.catch(error => {
				this.#say(`Not saved. ${error.status === 412 ? 'The note has changed.' : error.message}`);
				if (this.document === view) this.#load('');
			})
			.finally(() => {
				this.#ticking.count -= 1;
			});
	}

	edit() {
		const scroll = this.#scroll;
		if (!scroll || scroll.isCut || scroll.type || this.#editors.has(this.#name)) return;
		if (!this.#mayWrite) return this.#say('Your key cannot change this scroll.');
		const draft = {
			p: this.#p,
			address: this.#address,
			tenant: this.#client.tenant,
			revision: scroll.revision,
			base: scroll.text,
			ttl: scroll.ttl
		};
		this.#showEditor(this.addEditor(draft));
	}

	/** Adds an editor, which appears whenever its scroll is shown. @param {Draft} draft */
	addEditor(draft) {
		const name = `${draft.tenant}\n${draft.p}\n${draft.address}`;
		const editor = new Editor(this.#app, draft, (revision, isMerged) => {
			this.#editors.delete(name);
			this.#app.drafts();
			const how = isMerged ? ', merged with changes by others' : '';
			if (revision !== null) this.#say(`Saved ${draft.address}, revision ${revision}${how}.`);
			if (this.#name !== name) return;
			this.#showText();
			this.#load('').then(() => this.body.focus());
		});
		editor.area.addEventListener('input', this.#app.drafts);
		this.#editors.set(name, editor);
		return editor;
	}

	/** @param {Editor} editor */
	#showEditor(editor) {
		this.#loading.abort();
		this.tools.hidden = true;
		this.element.replaceChildren(editor.element);
		(editor.conflict.hidden ? editor.area : editor.conflict.querySelector('button'))?.focus();
	}

	#showText() {
		this.tools.hidden = false;
		this.element.replaceChildren(this.history, this.body, this.facts);
	}

	/** @param {string} text */
	async copy(text) {
		try {
			await navigator.clipboard.writeText(text);
			this.#say('Copied.');
		} catch {
			// Without a secure context there is no clipboard: the selection is one keystroke from it.
			if (this.document) getSelection()?.selectAllChildren(this.document.content);
			this.#say('Selected. Press Ctrl+C to copy.');
		}
	}

	/** @param {number | undefined} at */
	async download(at) {
		this.#say('Downloading …');
		try {
			await this.#app.media.download(this.#p, this.#address, at);
			this.#say('Downloaded.');
		} catch (error) {
			this.#say(error instanceof Refusal ? error.message : 'The download broke off.');
		}
	}

	/**
	 * Shows a slider over the versions; closes it when it is open.
	 * @param {number} [revision] to begin with
	 */
	async openHistory(revision) {
		if (!this.history.hidden && revision === undefined) {
			this.history.hidden = true;
			return this.#load('');
		}
		const name = this.#name;
		try {
			const {results, next} = await this.#client.json(`history/${encode(this.#address)}`, {
				params: {p: this.#p, limit: VERSIONS_MAX}
			});
			if (name === this.#name) this.#showHistory(results, revision, Boolean(next));
		} catch (error) {
			if (!(error instanceof Refusal)) throw error;
			this.#say(error.message);
		}
	}

	/** @param {Version[]} versions @param {number | undefined} revision @param {boolean} hasMore */
	#showHistory(versions, revision, hasMore) {
		this.history.hidden = false;
		if (!versions.length) {
			return replace(this.history, h('p', {}, 'There are no earlier versions of this scroll.'));
		}
		const last = versions.length - 1;
		const wanted = versions.findIndex(version => version.revision === revision);
		const restore = h('button', {type: 'button', class: 'primary'}, 'Restore this version');
		const compare = h('input', {type: 'checkbox', change: () => pick()});
		const slider = h('input', {
			type: 'range',
			min: 0,
			max: last,
			value: last - Math.max(0, wanted),
			'aria-label': 'Version',
			input: () => pick()
		});
		const pick = async () => {
			const version = versions[last - Number(slider.value)];
			if (!version) return;
			const isNewest = version === versions[0];
			slider.setAttribute(
				'aria-valuetext',
				`revision ${version.revision}, ${what(version)}, ${ago(version.modified)}`
			);
			for (const [i, row] of rows.entries()) row.ariaCurrent = String(versions[i] === version);
			list.querySelector('[aria-current=true]')?.scrollIntoView({block: 'nearest'});
			restore.disabled = isNewest || version.op === 'delete';
			restore.onclick = () => this.#restore(version.revision);
			await this.#load(isNewest ? '' : String(version.revision));
			if (compare.checked && !isNewest) await this.#compare(version.revision);
		};
		const rows = versions.map((version, i) => {
			const row = button(`Revision ${version.revision}`, () => {
				slider.value = String(last - i);
				pick();
			});
			row.append(time(version.modified), h('span', {}, what(version)));
			return row;
		});
		const list = h('div', {class: 'versions'}, ...rows);
		const close = button('Close', () => this.openHistory().then(() => this.body.focus()));
		replace(
			this.history,
			h('span', {}, plural(versions.length, 'version'), hasMore && ' or more'),
			slider,
			h('label', {}, compare, ' Differences to now'),
			this.#mayWrite && restore,
			close,
			list
		);
		slider.focus();
		pick();
	}

	/** @param {number} revision */
	async #compare(revision) {
		const old = this.#shown.scroll?.text ?? '';
		const now = this.#scroll ?? (await this.#read('', this.#loading.signal));
		const {compared} = await import('./diff.js');
		replace(this.body, compared(old, now.text, [`Revision ${revision}`, 'Now']));
	}

	/** @param {number} revision */
	async #restore(revision) {
		try {
			await this.#client.act('POST', `restore/${encode(this.#address)}`, {
				params: {p: this.#p, at: revision}
			});
			this.#say(`Restored revision ${revision}.`);
			this.history.hidden = true;
			await this.#load('');
			this.body.focus();
		} catch (error) {
			if (!(error instanceof Refusal)) throw error;
			this.#say(`Not restored. ${error.message}`);
		}
	}
}
