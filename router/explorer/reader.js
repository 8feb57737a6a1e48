// Shows one scroll: its text with outline and backlinks, its earlier versions, and its editor.
//
// A text stays on the screen while the next scroll loads. So whatever the user can do with a text is
// bound to the address and the revision from which it was rendered.

import {perform} from './action.js';
import {coordinate, isCanvas, isNoteName, nameOf, ORIGIN, originalOf} from './address.js';
import {Refusal} from './client.js';
import {button, bytes, failed, h, note, replace, span, time, tool, update} from './dom.js';
import {load} from './load.js';
import {isMarkdown} from './markdown.js';
import {Media, typeOf} from './media.js';
import {menu} from './menu.js';
import {movedAway} from './moves.js';
import {CUT_BYTES, isSameNote, mergeScroll, readScroll, writeScroll} from './scroll.js';
import {TextView} from './text.js';

/** Bytes up to which a file is shown, because the browser has to load all of it first. */
const SHOWN_BYTES_MAX = 64 << 20;
const OUTLINE_MAX = 200;
/** Time after which a slow answer is announced, in milliseconds. */
const PATIENCE_MS = 250;
/** @type {NoteAddress} */
const NOWHERE = {tenant: '', p: '', address: ''};

export class Reader {
	#app;
	#client;
	#say;
	#files;
	#loading = new AbortController();
	/** @type {Contents | null} */
	#contents = null;
	/** Replaced on navigation, so that a late response can tell that it is late. */
	#note = NOWHERE;
	/** @type {import('./history.js').History | null} */
	#history = null;
	/** The revision for which the history was last found outdated. */
	#outdatedAt = -1;
	/** What to show of the text: words to mark, one a line, or a heading. */
	#wanted = {find: '', heading: ''};
	/** The user's choice for this scroll; otherwise its name and text decide. @type {boolean | null} */
	#isRendered = null;
	/** Tasks that are being saved, one after the other. */
	#ticking = Promise.resolve();
	/** @type {TextView | null} */
	document = null;
	/** The newest version. @type {Scroll | null} */
	#scroll = null;
	/** What the page shows, and the number of known paths when its links were made. */
	#shown = {scroll: /** @type {Scroll | null} */ (null), isOld: false, known: 0};

	/** @type {HTMLElement | null} */
	#backlinks = null;
	#backlinksAskedAt = 0;
	#searching = new AbortController();
	/** Ends with the last request for the text. */
	#loaded = Promise.resolve();
	/** What has changed since the text was shown: the scroll's last revision, and its embeds. */
	#changed = {revision: 0, hasEmbeds: false};
	#mayWrite = false;

	/** @param {App} app @param {() => Files} files */
	constructor(app, files) {
		this.#app = app;
		this.#client = app.client;
		this.#say = app.say;
		this.#files = files;
		this.tools = h('div', {class: 'tools'});
		this.facts = h('footer', {class: 'facts'});
		this.body = h('div', {class: 'text', tabindex: 0, role: 'region', 'aria-label': 'Text'});
		this.element = h('article', {}, this.body, this.facts);
		app.drafts.left = (from, to) => this.#editorLeft(from, to);
		const element = this.body;
		app.state.follow({element, concerns: it => this.#outdate(it), refresh: () => this.#refresh()});
		// Any note may have gained or lost a link, and a new name can capture one.
		const concerns = (/** @type {Change} */ {p}) => p === this.#note.p;
		app.state.follow({element, concerns, refresh: () => this.#loadBacklinks(this.#backlinks)});
	}

	get isEditing() {
		return Boolean(this.#app.drafts.of(this.#note));
	}

	/** Removes everything from the screen, because its phext is no longer the page's. */
	clear() {
		this.#turnTo(NOWHERE);
		this.#blank();
		this.#showText();
	}

	/** Shows an error in place of the text. @param {Refusal} error @param {() => unknown} retry */
	fail(error, retry) {
		this.#backlinks = null;
		this.#blank();
		this.body.append(failed(error, retry));
	}

	#blank() {
		for (const element of [this.tools, this.body, this.facts]) replace(element);
	}

	/** @param {NoteAddress} to */
	#turnTo(to) {
		this.#loading.abort();
		this.#note = to;
		this.#scroll = null;
		this.#shown = {scroll: null, isOld: false, known: 0};
		this.#dropHistory();
		this.#isRendered = null;
		this.#backlinks = null;
		this.#changed = {revision: 0, hasEmbeds: false};
	}

	/**
	 * @param {Contents} contents
	 * @param {string} address
	 * @param {{ at?: string, find?: string, heading?: string }} params `at` is an earlier revision
	 */
	async show(contents, address, {at = '', find = '', heading = ''}) {
		if (contents !== this.#contents || address !== this.#note.address)
			this.#turnTo({tenant: this.#client.tenant, p: contents.p, address});
		this.#contents = contents;
		this.#wanted = {find, heading};
		const wanted = this.#note;
		const editor = this.#app.drafts.of(wanted);
		if (editor) return editor.element.isConnected ? undefined : this.#showEditor(editor);
		if (!this.body.isConnected) this.#showText();
		this.#findBacklinks();
		await this.#load(at);
		if (at && !this.#history && wanted === this.#note) await this.openHistory(Number(at));
	}

	/** Notes a change. Returns whether the text or its links may depend on it. @param {Change} change */
	#outdate({p, coordinate: address, revision}) {
		if (p !== this.#note.p) return false;
		if (address === this.#note.address) this.#changed.revision = revision;
		else if (this.document?.embedded.addresses.has(address)) this.#changed.hasEmbeds = true;
		return true;
	}

	async #refresh() {
		await Promise.all([this.#ticking, this.#loaded]);
		if (this.isEditing || this.#note === NOWHERE) return;
		const {revision, hasEmbeds} = this.#changed;
		this.#changed = {revision: 0, hasEmbeds: false};
		if (hasEmbeds || revision > (this.#scroll?.revision ?? 0)) await this.#reload();
		await this.#loaded;
		await this.document?.resolveLinks();
	}

	/** Shows the scroll's present state, in the text and in the open history. */
	async #reload() {
		const history = this.#history;
		if (!history) return this.#load('');
		await history.load(this.#client).catch(error => {
			if (!(error instanceof Refusal)) throw error;
			// An outdated list would offer the wrong versions.
			if (history === this.#history) this.#closeHistory();
		});
	}

	/** Makes the links again when the phext turns out to have more paths than were known. */
	relink() {
		const {scroll, isOld, known} = this.#shown;
		const pre = this.body.querySelector('pre.source');
		if (!scroll || !pre || pre.contains(document.activeElement) || !this.body.isConnected) return;
		if (this.#contents?.known.size !== known) this.#render(scroll, isOld);
	}

	/** @param {string} at @param {boolean} [isCompared] with the newest version */
	#load(at, isCompared) {
		this.#loaded = this.#fetch(at, isCompared);
		return this.#loaded;
	}

	/** @param {string} at @param {boolean} [isCompared] */
	async #fetch(at, isCompared) {
		this.#loading.abort();
		this.#loading = new AbortController();
		const [{signal}, wanted] = [this.#loading, this.#note];
		const timer = setTimeout(() => this.element.setAttribute('aria-busy', 'true'), PATIENCE_MS);
		try {
			const [scroll, mayWrite] = await Promise.all([
				readScroll(this.#client, wanted, {at, signal}),
				this.#app.permissions.mayWrite(wanted.p, wanted.address)
			]);
			const {p, address} = wanted;
			const mayBeTitle = !scroll.revision && !at && !this.#shown.scroll && !coordinate(address);
			const meant = mayBeTitle && (await this.#contents?.shownAs(address));
			if (signal.aborted) return;
			if (meant && this.element.isConnected) return this.#app.go({p, address: meant}, 'replace');
			this.#mayWrite = mayWrite;
			if (!at) this.#scroll = scroll;
			await this.#render(scroll, Boolean(at));
			if (isCompared) await this.#compare(scroll, signal);
			const listed = this.#history?.revision ?? scroll.revision;
			if (at || signal.aborted || [listed, this.#outdatedAt].includes(scroll.revision)) return;
			this.#outdatedAt = scroll.revision;
			this.#reload();
		} catch (error) {
			if (signal.aborted) return;
			if (!(error instanceof Refusal)) throw error;
			this.fail(error, () => wanted === this.#note && this.#load(at, isCompared));
		} finally {
			clearTimeout(timer);
			if (this.#loading.signal === signal) this.element.removeAttribute('aria-busy');
		}
	}

	/** @param {Scroll} scroll @param {boolean} isOld */
	async #render(scroll, isOld) {
		const {text, isCut, size, revision, type} = scroll;
		const [own, known] = [this.#note, this.#contents?.known ?? new Set()];
		const {p, address} = own;
		const isNew = !this.#shown.scroll;
		const shown = {scroll, isOld, known: known.size};
		this.#shown = shown;
		const isPicture = !type && size > 0 && typeOf(address).startsWith('image/');
		const canvas =
			isCanvas(address) && this.#isRendered !== false ? await this.#canvas(own, text) : null;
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
		if (mayEdit && !canvas) view.tick = (index, box) => this.#tick(own, scroll, index, box);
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
		this.#showFacts(scroll);
		const cut = `These are the first ${bytes(CUT_BYTES)} of ${bytes(size)}. `;
		const whole = button('Download all of it', () =>
			this.#download(own, isOld ? revision : undefined)
		);
		if (isFile) replace(view.content, this.#file(own, scroll, isOld));
		else if (isCut) view.element.prepend(h('p', {class: 'cut'}, cut, whole));
		if (originalOf(address) && !isOld) {
			const compare = () =>
				perform('Compare', async () => (await load('conflicts.js')).compare(this.#app, p, address));
			const offer = button('Compare with the note', compare);
			view.element.prepend(h('p', {class: 'cut'}, 'This is a conflict copy. ', offer));
		}
		if (revision && !size) replace(view.element, note('This note is empty.'));
		if (!revision)
			replace(view.element, isOld ? note('There was no scroll here then.') : this.#absent(own));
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

	/** @param {Scroll} scroll */
	#showFacts({type, size, revision, modified, ttl}) {
		const facts = [
			type,
			bytes(size),
			`revision ${revision}`,
			modified && time(modified),
			ttl && `expires in ${span(Number(ttl))}`
		];
		replace(
			this.facts,
			h('bdi', {}, this.#note.address),
			...(revision ? facts : []).map(fact => fact && h('span', {}, fact))
		);
	}

	/**
	 * The Markdown that stands for a canvas; null if it is invalid.
	 * @param {NoteAddress} canvas
	 * @param {string} text
	 */
	async #canvas({p, address}, text) {
		const names = this.#app.names(p);
		const {canvasAsMarkdown} = await load('canvas.js');
		// Without the paths, the links lead to the most likely addresses.
		await names.load().catch(() => {});
		return canvasAsMarkdown(address, text, path => names.fromRoot(path, address));
	}

	/**
	 * Shows a file if the browser can, and offers it for download.
	 * @param {NoteAddress} file
	 * @param {Scroll} scroll
	 * @param {boolean} isOld
	 */
	#file(file, {revision, size}, isOld) {
		const [{p, address}, at] = [file, isOld ? revision : undefined];
		const download = button(`Download, ${bytes(size)}`, () => this.#download(file, at));
		const isText = isNoteName(address);
		const isLarge = size > (isText ? CUT_BYTES : SHOWN_BYTES_MAX);
		const obstacle =
			isText || typeOf(address)
				? isLarge && 'This file is too large to be shown here.'
				: 'This kind of file cannot be shown here.';
		const shown = h('p', {class: 'hint'}, obstacle || 'Loading …');
		if (!obstacle) {
			this.#app.media[isText ? 'text' : 'element'](p, address, {at: revision}).then(
				element => (isText ? shown.replaceWith(element) : replace(shown, element)),
				error =>
					replace(shown, error.message ?? 'This file is damaged, or is not what its name says.')
			);
		}
		return h('div', {}, h('h1', {dir: 'auto'}, nameOf(address)), shown, download);
	}

	/** @param {NoteAddress} from */
	#absent(from) {
		const create = button('Create this note', () => this.edit(), {class: 'primary'});
		const more =
			'If there was one, History can bring it back. You can also drop files and folders here.';
		const title = h('h2', {}, 'There is no scroll here.');
		const hint = h('p', {}, this.#mayWrite && more);
		const show = (/** @type {{ to?: NoteAddress } | null} */ move) => {
			if (!move) return;
			replace(title, 'This note was moved.');
			const {p = '', address: to = ''} = move.to ?? {};
			const link = h('a', {href: this.#app.href(p, to), dir: 'auto'}, to);
			replace(hint, ...(to ? ['It is now at ', link, p !== from.p && ` in ${p}`] : []));
			create.className = '';
		};
		movedAway(this.#client, from).then(show, () => {});
		// An empty phext opens here, and a narrow window hides the buttons above the contents.
		const begin = this.#mayWrite && from.address === ORIGIN ? this.#files().beginnings('') : [];
		const bar = h('div', {class: 'bar narrow'}, ...begin.map(([name, act]) => button(name, act)));
		return note(title, hint, this.#mayWrite && create, begin.length > 0 && bar);
	}

	/** Searches once for each scroll, and not for those that the user only passes. */
	#findBacklinks() {
		if (this.#backlinks) return this.#backlinks;
		const element = h('div', {}, h('p', {class: 'hint'}, 'Searching …'));
		this.#backlinks = element;
		const wait = Date.now() - this.#backlinksAskedAt < PATIENCE_MS ? PATIENCE_MS : 0;
		setTimeout(() => this.#loadBacklinks(element), wait);
		this.#backlinksAskedAt = Date.now();
		return element;
	}

	/** @param {HTMLElement | null} element */
	async #loadBacklinks(element) {
		if (!element || element !== this.#backlinks) return;
		this.#searching.abort();
		this.#searching = new AbortController();
		const [own, {signal}] = [this.#note, this.#searching];
		try {
			await (await load('backlinks.js')).showBacklinks(this.#app, own, element, signal);
		} catch (error) {
			if (signal.aborted) return;
			if (!(error instanceof Refusal)) throw error;
			replace(
				element,
				failed(error, () => this.#loadBacklinks(element))
			);
		}
	}

	async toggleSource() {
		await this.#ticking;
		const {scroll, isOld} = this.#shown;
		if (!scroll || !this.body.isConnected) return;
		this.#isRendered = !this.document?.content.matches('.markdown');
		this.#render(scroll, isOld);
	}

	menu() {
		const [own, {scroll, isOld}] = [this.#note, this.#shown];
		if (!scroll?.revision || this.tools.hidden) return;
		menu(this.tools.lastElementChild ?? this.tools, own.address, [
			!scroll.isCut && !scroll.type && ['Copy the text', () => this.copy(scroll.text)],
			['Download', () => this.#download(own, isOld ? scroll.revision : undefined)],
			...(isOld || !this.#mayWrite ? [] : this.#files().items(own.address))
		]);
	}

	/**
	 * Saves the state of a task, and keeps what others have written.
	 * @param {NoteAddress} own
	 * @param {Scroll} scroll
	 * @param {number} index of the opening bracket
	 * @param {HTMLInputElement} box
	 */
	#tick(own, scroll, index, box) {
		const mark = box.checked ? 'x' : ' ';
		let isShownRight = false;
		const save = async (/** @type {Job} */ job) => {
			const client = this.#client.within(job);
			const at = scroll.text.indexOf('[', index) + 1;
			const text = scroll.text.slice(0, at) + mark + scroll.text.slice(at + 1);
			const revision = await writeScroll(client, own, scroll, text);
			isShownRight = revision > 0;
			// After a merge, the text on the screen is still based on the old revision.
			if (!revision && !(await mergeScroll(client, own, scroll.revision, text)))
				throw new Refusal(412, 'Not saved, because the note has changed or moved.');
			Object.assign(scroll, {revision: revision || scroll.revision, text});
			if (!revision) return;
			scroll.modified = new Date().toISOString();
			if (scroll === this.#shown.scroll) this.#showFacts(scroll);
		};
		this.#ticking = this.#ticking.then(async () => {
			await perform(`Task in ${own.address}`, save);
			const isStale = !isShownRight || this.#history || scroll !== this.#shown.scroll;
			if (isStale && isSameNote(own, this.#note) && !this.isEditing) this.#reload();
		});
	}

	edit() {
		const scroll = this.#scroll;
		if (!scroll || scroll.isCut || scroll.type || this.isEditing) return;
		if (!this.#mayWrite) return this.#say('Your key cannot change this scroll.');
		const {revision, text: base, ttl} = scroll;
		this.#showEditor(this.#app.drafts.open({...this.#note, revision, base, ttl}));
	}

	/** @param {NoteAddress} from @param {NoteAddress} [to] if the editor has followed its note */
	#editorLeft(from, to) {
		const arrived = to && isSameNote(to, this.#note) && this.#app.drafts.of(to);
		if (arrived) return this.#showEditor(arrived);
		if (!isSameNote(from, this.#note)) return;
		const isShown = this.element.isConnected;
		if (to && isShown) return this.#app.go(to, 'replace');
		this.#showText();
		this.#reload().then(() => {
			if (document.activeElement === document.body) this.body.focus();
		});
	}

	/** @param {Editor} editor */
	#showEditor(editor) {
		this.#loading.abort();
		// Whatever the editor ends with, the text behind it may be outdated by then.
		[this.#scroll, this.#backlinks] = [null, null];
		this.#shown = {...this.#shown};
		// The save finds out, too.
		editor.catchUp().catch(() => {});
		this.#blank();
		this.tools.hidden = true;
		this.element.replaceChildren(editor.element);
		(editor.conflict.hidden ? editor.area : editor.conflict.querySelector('button'))?.focus();
	}

	#showText() {
		this.tools.hidden = false;
		replace(this.element, this.#history?.element, this.body, this.facts);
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

	/** @param {NoteAddress} file @param {number | undefined} at */
	#download({p, address}, at) {
		perform(`Download ${nameOf(address)}`, async job => {
			job.progress('Downloading …');
			await new Media(this.#client.within(job)).download(p, address, at).catch(error => {
				throw error instanceof TypeError ? new Refusal(0, 'The download broke off.') : error;
			});
			this.#say('Downloaded.');
		});
	}

	/**
	 * Shows the versions; closes them when they are open.
	 * @param {number} [revision] to begin with
	 */
	async openHistory(revision = 0) {
		if (this.#history) return this.#closeHistory();
		const own = this.#note;
		await perform('History', async job => {
			const {History} = await load('history.js');
			const mayWrite = await this.#app.permissions.mayWrite(own.p, own.address);
			const isShown = () => history === this.#history && !this.isEditing;
			const history = new History(this.#app, own, revision, {
				mayWrite,
				show: (at, isCompared) => isShown() && this.#load(at, isCompared),
				close: () => isShown() && this.#closeHistory().then(() => this.body.focus())
			});
			await history.load(this.#client.within(job));
			if (own !== this.#note || this.#history || this.isEditing) return;
			this.#history = history;
			this.element.prepend(history.element);
			history.pick();
			history.focus();
		});
	}

	#dropHistory() {
		this.#history?.element.remove();
		this.#history = null;
		this.#outdatedAt = -1;
	}

	#closeHistory() {
		this.#dropHistory();
		return this.#load('');
	}

	/** @param {Scroll} old @param {AbortSignal} signal */
	async #compare(old, signal) {
		const now = await readScroll(this.#client, this.#note, {signal});
		const {compared} = await load('diff.js');
		if (!signal.aborted)
			replace(this.body, compared(old.text, now.text, [`Revision ${old.revision}`, 'Now']));
	}
}
