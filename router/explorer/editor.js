// Edits one scroll. The typed text stays in the editor until it is stored or discarded, even while
// the reader looks at other scrolls. A save names the revision that was edited. If others were
// faster, it follows their move, and the router merges the text with their edits. A text also
// follows a move as soon as the state has it, so that it never hides the next note of that name.

import {perform} from './action.js';
import {button, copyButton, h, replace} from './dom.js';
import {load} from './load.js';
import {movedAway} from './moves.js';
import {isSameNote, mergeScroll, readScroll, writeScroll} from './scroll.js';

export class Editor {
	#app;
	/** @type {import('./completion.js').Completion | undefined} */
	#completion;
	/** Ends when the pasted files are stored. */
	#attaching = Promise.resolve();
	/** The save in progress. @type {Job | undefined} */
	#job;
	#saveAgain = false;
	/** Whether the note that the draft began with has been deleted. */
	#isDeleted = false;
	#isClosed = false;
	#hasReturns = false;
	/** Whether the note has a change that the editor has not looked at. */
	#isOutdated = false;
	/** The address at which the edit began, if the note has moved since. */
	#movedFrom = '';

	/** @param {App} app @param {Draft} draft */
	constructor(app, draft) {
		this.#app = app;
		this.draft = draft;
		this.area = h('textarea', {
			'aria-label': `Text of ${draft.address}`,
			spellcheck: 'false',
			keydown: event => this.#key(event),
			input: () => this.#changed(),
			focus: () => this.#complete(),
			paste: event => this.#attach(event, event.clipboardData),
			drop: event => this.#attach(event, event.dataTransfer)
		});
		this.#showBase(0);
		this.status = h('p', {role: 'status'});
		this.progress = h('p', {role: 'status'});
		this.conflict = h('section', {class: 'conflict', 'aria-label': 'Conflict', hidden: true});
		this.saveButton = button('Save', () => this.save(), {title: 'Ctrl+Enter', class: 'primary'});
		const cancel = button('Cancel', () => this.cancel(), {title: 'Esc'});
		const copy = copyButton('Copy', () => this.text);
		const bar = h('div', {class: 'bar'}, this.saveButton, cancel, copy, this.status, this.progress);
		this.element = h('div', {class: 'editor'}, bar, this.conflict, this.area);
	}

	/** @param {number} caret */
	#showBase(caret) {
		const {base} = this.draft;
		// A text area turns every line break into "\n".
		this.#hasReturns = /\r\n/.test(base) && !/(^|[^\r])\n/.test(base);
		this.area.value = base;
		this.area.setSelectionRange(caret, caret);
	}

	get text() {
		const {value} = this.area;
		return this.#hasReturns ? value.replaceAll('\n', '\r\n') : value;
	}

	get isChanged() {
		// Compared as the text area holds it: opening an editor is no change.
		return this.area.value !== this.draft.base.replace(/\r\n?/g, '\n');
	}

	/** Whether closing it would lose nothing. */
	get isIdle() {
		return !this.isChanged && !this.#job && this.conflict.hidden;
	}

	/** Notes a change. Returns whether it is a later one of this note. @param {Pick<Change, 'p' | 'coordinate' | 'revision'>} change */
	outdate({p, coordinate, revision}) {
		const {draft} = this;
		const isLater = p === draft.p && coordinate === draft.address && revision > draft.revision;
		this.#isOutdated ||= isLater;
		return isLater;
	}

	/** Lets a typed text follow its note. Without one, shows the note as it is now. */
	async catchUp() {
		// A save finds out by itself.
		if (!this.#isOutdated || this.#job) return;
		const {draft} = this;
		const {client, drafts, say} = this.#app;
		const {revision: edited, address: from} = draft;
		const isWanted = () => !this.#job && drafts.of(draft) === this && edited === draft.revision;
		this.#isOutdated = false;
		try {
			const now = this.isIdle && (await readScroll(client, draft));
			if (!isWanted() || from !== draft.address) return;
			if (now && this.isIdle) {
				if (now.revision === edited) return;
				if (!now.revision || now.type || now.isCut) return this.close();
				Object.assign(draft, {revision: now.revision, base: now.text, ttl: now.ttl});
				return this.#showBase(this.area.selectionStart);
			}
			await this.#follow(client, isWanted);
			if (isWanted() && from !== draft.address)
				say(`${from} was moved to ${draft.address}. Your unsaved text has followed it.`);
		} catch (error) {
			this.#isOutdated = true;
			throw error;
		}
	}

	/** Readers do not need this module, and the editor works without it. */
	async #complete() {
		const module = await load('completion.js').catch(() => null);
		// Only on the screen does `names` belong to the draft's tenant.
		if (!module || this.#completion || !this.area.isConnected) return;
		this.#completion = new module.Completion(this.area, this.#app.names(this.draft.p), this.draft);
		this.element.append(this.#completion.element);
	}

	#changed() {
		if (this.status.className !== 'question') this.#say('');
		if (!this.#job) replace(this.progress);
		this.#app.drafts.changed();
	}

	/** @param {Event} event @param {DataTransfer | null} data */
	#attach(event, data) {
		// Office programs put a picture of the copied text on the clipboard, too.
		const isText = data?.types.includes('text/html') && data.types.includes('text/plain');
		if (!data?.files.length || (isText && event.type === 'paste')) return;
		event.preventDefault();
		event.stopPropagation();
		for (const file of data.files) {
			const name = file.name || 'the picture';
			const stored = perform(`Store ${name}`, async job => {
				const app = {...this.#app, client: this.#app.client.within(job)};
				await (await load('attach.js')).attach(app, this, file);
				app.say(`Stored ${name}.`);
			});
			this.#attaching = this.#attaching.then(async () => void (await stored));
		}
	}

	/** @param {KeyboardEvent} event */
	#key(event) {
		if (this.#completion?.key(event)) return event.preventDefault();
		const isSave = event.key === 'Enter' || event.key === 's';
		if (isSave && (event.ctrlKey || event.metaKey)) this.save();
		else if (event.key === 'Escape') this.cancel();
		else return;
		event.preventDefault();
	}

	/** @param {string} text @param {string} [kind] @param {...Node} more */
	#say(text, kind = '', ...more) {
		this.status.className = kind;
		replace(this.status, text, ...more);
	}

	/** Stops a save in progress, and otherwise leaves the editor. */
	cancel() {
		if (this.#job) return this.#job.cancel();
		if (!this.isChanged) return this.close();
		const discard = button('Discard', () => this.close());
		const keep = () => {
			this.#say('');
			this.area.focus();
		};
		const stay = button('Keep editing', keep);
		this.#say('Discard your changes? ', 'question', discard, stay);
		stay.focus();
	}

	/** Ends the draft, and a save in progress. */
	close() {
		if (this.#isClosed) return;
		this.#isClosed = true;
		this.#job?.cancel();
		this.#app.drafts.remove(this);
	}

	async save() {
		this.#saveAgain = Boolean(this.#job);
		if (this.#job || this.#isClosed) return;
		// An earlier "Saved" must not pass for this save's result.
		this.#app.say('');
		this.#say('');
		const work = async (/** @type {Job} */ job) => {
			const end = () => {
				if (this.#job === job) [this.#job, this.area.readOnly] = [undefined, false];
			};
			this.#job = job;
			// A cancelled job may wait long for its outcome, and must not block the editor.
			job.signal.addEventListener('abort', end);
			job.progress('Saving …');
			try {
				await this.#attaching;
				const saved = await this.#store(this.#app.client.within(job), job);
				end();
				if (saved) this.#saved(saved);
			} catch (error) {
				if (!job.isCancelled) this.#say('Not saved.', 'bad');
				throw error;
			} finally {
				end();
			}
		};
		const options = {into: this.progress, hasCancel: true};
		const isDone = await perform(`Save ${this.draft.address}`, work, options);
		if (isDone && this.#saveAgain && !this.#job && this.conflict.hidden) await this.save();
	}

	/**
	 * @param {Client} client
	 * @param {Job} job
	 * @returns {Promise<Saved | void>} nothing after a conflict
	 */
	async #store(client, job) {
		const {draft} = this;
		let {text} = this;
		let revision = await writeScroll(client, draft, draft, text);
		if (revision) return {revision, text};
		job.signal.throwIfAborted();
		// No revision could be the base of anything typed during a merge.
		this.area.readOnly = true;
		text = this.text;
		const lost = await this.#follow(client);
		revision = lost || this.#isDeleted ? 0 : await mergeScroll(client, draft, draft.revision, text);
		if (revision) return {revision, text, isMerged: !this.#movedFrom, mayDiffer: true};
		const theirs = await readScroll(client, draft);
		const isText = theirs.revision > 0 && !theirs.type && !theirs.isCut && !lost;
		// An earlier attempt of this very save may have got through.
		if (isText && theirs.text === text) return {revision: theirs.revision, text};
		if (isText && theirs.text === draft.base && !this.#isDeleted)
			revision = await writeScroll(client, draft, theirs, text);
		if (revision) return {revision, text};
		const diff = await load('diff.js');
		job.signal.throwIfAborted();
		this.#showConflict(diff, theirs, text, lost);
	}

	/**
	 * Takes the draft to its note's present address.
	 * @param {Client} client
	 * @param {() => boolean} [isWanted]
	 * @returns {Promise<string>} where the note went, if the draft cannot follow
	 */
	async #follow(client, isWanted = () => true) {
		const {draft} = this;
		const {tenant, p, address: from, revision} = draft;
		// Only at this address does the revision identify the note. An undo may also lead back there.
		const origin =
			draft.origin?.revision === revision ? draft.origin : {tenant, p, address: from, revision};
		const move = revision > 0 ? await movedAway(client, origin, revision) : null;
		this.#isDeleted = Boolean(move?.isDeleted);
		if (!move || !isWanted() || from !== draft.address) return '';
		if (!move.to) return 'a place that your key cannot see';
		if (isSameNote(move.to, draft)) return '';
		draft.origin = origin;
		if (!this.#app.drafts.move(this, move.to)) return move.to.address;
		this.#movedFrom ||= from;
		this.area.ariaLabel = `Text of ${draft.address}`;
		return '';
	}

	/** @param {Saved} saved */
	#saved({revision, text, isMerged, mayDiffer}) {
		const {draft} = this;
		const movedFrom = this.#movedFrom !== draft.address && this.#movedFrom;
		// After a merge, the text lacks the others' changes, so it is not based on the new revision.
		if (!mayDiffer && revision > draft.revision) Object.assign(draft, {revision, base: text});
		this.#app.drafts.changed();
		if (this.text !== text) return this.#say('Saved. What you typed since is not.');
		const facts = [
			`Saved ${draft.address}`,
			`revision ${revision}`,
			isMerged && 'merged with changes by others',
			movedFrom && `which was moved from ${movedFrom} while you were editing`
		];
		this.#app.say(`${facts.filter(Boolean).join(', ')}.`);
		this.close();
	}

	/**
	 * Shows both versions.
	 * @param {Modules['diff.js']} diff
	 * @param {Scroll} theirs
	 * @param {string} mine
	 * @param {string} movedTo
	 */
	#showConflict({compared, marked}, {revision, text: theirs, ttl}, mine, movedTo) {
		const why =
			this.#isDeleted && revision
				? 'your note was deleted, and another one has its name'
				: 'this scroll changed while you were editing';
		this.#say(`Not saved: ${why}.`, 'bad');
		if (!this.element.isConnected)
			this.#app.say(
				`${this.draft.address} is not saved, because it has changed. Open it to decide.`
			);
		const edit = (/** @type {string} */ text) => {
			// Only a choice changes the base. After a reload, the conflict must appear again.
			Object.assign(this.draft, {revision, base: theirs, ttl});
			this.conflict.hidden = true;
			this.area.hidden = false;
			this.saveButton.disabled = false;
			this.area.value = text;
			this.area.focus();
			this.#changed();
		};
		const choices = [
			button('Edit mine', () => edit(mine)),
			revision > 0 && button('Edit both together', () => edit(marked(theirs, mine))),
			button(revision ? 'Save mine over theirs' : 'Save mine as a new note', () => {
				edit(mine);
				this.save();
			}),
			button(revision ? 'Keep theirs' : 'Discard mine', () => this.close())
		];
		const gone = movedTo ? `moved to ${movedTo}` : 'deleted';
		const what = revision ? `Theirs, revision ${revision}` : `Theirs: ${gone}`;
		replace(
			this.conflict,
			h('div', {class: 'bar'}, ...choices),
			compared(theirs, mine, [what, 'Mine, not saved'])
		);
		this.conflict.hidden = false;
		this.area.hidden = true;
		this.saveButton.disabled = true;
		this.conflict.querySelector('button')?.focus();
	}
}
