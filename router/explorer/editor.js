// Edits one scroll. A save is repeated until the server gives a definite answer, with one
// idempotency key, so that it applies once. The typed text stays in the editor until then, also
// while the reader looks at other scrolls. The router merges it with what others have written.

import {encode} from './address.js';
import {Refusal, token} from './client.js';
import {button, h, replace} from './dom.js';
import {movedAway} from './moves.js';

const PAUSE_S_MAX = 15;

export class Editor {
	#app;
	#client;
	/** @type {import('./completion.js').Completion | undefined} */
	#completion;
	/** Ends when the pasted files are stored. */
	#attaching = Promise.resolve();
	#isSaving = false;
	#saveAgain = false;
	#isClosed = false;
	#skipPause = () => {};
	#lineBreak;

	/**
	 * @param {App} app
	 * @param {Draft} draft
	 * @param {(revision: number | null, isMerged: boolean) => void} closed null means not saved
	 */
	constructor(app, draft, closed) {
		this.#app = app;
		this.#client = app.client;
		this.draft = draft;
		this.closed = closed;
		// A text area turns every line break into "\n".
		this.#lineBreak = /\r\n/.test(draft.base) && !/(^|[^\r])\n/.test(draft.base) ? '\r\n' : '\n';
		this.area = h('textarea', {
			'aria-label': `Text of ${draft.address}`,
			spellcheck: 'false',
			keydown: event => this.#key(event),
			input: () => this.#changed(),
			paste: event => this.#attach(event, event.clipboardData),
			drop: event => this.#attach(event, event.dataTransfer)
		});
		this.area.value = draft.base;
		this.area.setSelectionRange(0, 0);
		this.status = h('p', {role: 'status'});
		this.conflict = h('section', {class: 'conflict', 'aria-label': 'Conflict', hidden: true});
		this.saveButton = button('Save', () => this.save(), {title: 'Ctrl+Enter', class: 'primary'});
		const cancel = button('Cancel', () => this.cancel(), {title: 'Esc'});
		const bar = h('div', {class: 'bar'}, this.saveButton, cancel, this.status);
		this.element = h('div', {class: 'editor'}, bar, this.conflict, this.area);
		// Readers do not need this module, and the editor works without it.
		import('./completion.js').then(
			({Completion}) => {
				this.#completion = new Completion(this.area, app.names(draft.p), draft.address);
				this.element.append(this.#completion.element);
			},
			() => {}
		);
	}

	get text() {
		const {value} = this.area;
		return this.#lineBreak === '\n' ? value : value.replaceAll('\n', this.#lineBreak);
	}

	get isChanged() {
		// Compared as the text area holds it: opening an editor is no change.
		return this.area.value !== this.draft.base.replace(/\r\n?/g, '\n');
	}

	#changed() {
		if (!this.#isSaving && this.status.className !== 'question') this.#say('');
	}

	/** @param {Event} event @param {DataTransfer | null} data */
	#attach(event, data) {
		// Office programs put a picture of the copied text on the clipboard, too.
		const isText = data?.types.includes('text/html') && data.types.includes('text/plain');
		if (!data?.files.length || (isText && event.type === 'paste')) return;
		event.preventDefault();
		event.stopPropagation();
		for (const file of data.files) {
			const stored = import('./attach.js')
				.then(({attach}) => attach(this.#app, this, file))
				.then(
					() => this.#app.say(`Stored ${file.name || 'the picture'}.`),
					error => this.#app.say(`The file was not stored. ${error.message}`)
				);
			this.#attaching = this.#attaching.then(() => stored);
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

	cancel() {
		if (!this.isChanged && !this.#isSaving) return this.#close(null);
		const discard = button('Discard', () => this.#close(null));
		const keep = () => {
			this.#say('');
			this.area.focus();
		};
		const stay = button('Keep editing', keep);
		this.#say('Discard your changes? ', 'question', discard, stay);
		stay.focus();
	}

	/** @param {number | null} revision */
	#close(revision, isMerged = false) {
		this.#isClosed = true;
		this.#skipPause();
		this.closed(revision, isMerged);
	}

	/**
	 * Waits before the next attempt; the reader can cut that short.
	 * @param {number} seconds
	 * @param {string} reason
	 */
	async #pause(seconds, reason) {
		await new Promise(resolve => {
			const timer = setTimeout(resolve, seconds * 1000);
			this.#skipPause = () => {
				clearTimeout(timer);
				resolve(null);
			};
			const retry = button('Try now', this.#skipPause);
			const text = `Not saved yet. ${reason} Your text is safe here; trying again in ${seconds} s. `;
			this.#say(text, 'waiting', retry);
		});
	}

	/**
	 * Repeats a request while it may succeed later.
	 * @template T
	 * @param {() => Promise<T>} attempt
	 * @returns {Promise<T | null>} null when the editor was closed meanwhile
	 */
	async #insist(attempt) {
		for (let pause = 1; !this.#isClosed; pause = Math.min(pause * 2, PAUSE_S_MAX)) {
			try {
				return await attempt();
			} catch (error) {
				if (!(error instanceof Refusal) || !error.isTemporary) throw error;
				await this.#pause(Math.max(pause, error.retryAfter), error.message);
				if (!this.#isClosed) this.#say('Saving …');
			}
		}
		return null;
	}

	async save() {
		if (this.#isSaving) {
			this.#saveAgain = true;
			this.#skipPause();
			return;
		}
		this.#isSaving = true;
		this.#saveAgain = false;
		this.#say('Saving …');
		await this.#attaching;
		const {text, draft} = this;
		/** @type {Record<string, string>} */
		const headers = draft.revision ? {'If-Match': `"${draft.revision}"`} : {'If-None-Match': '*'};
		try {
			const answer = await this.#write(text, {params: {keep_ttl: draft.ttl && true}, headers});
			if (answer) this.#saved(Number(answer.headers.get('x-ranch-revision')), text);
		} catch (error) {
			if (!(error instanceof Refusal)) throw error;
			if (error.status === 412) await this.#merge();
			else this.#say(`Not saved. ${error.message}`, 'bad');
		} finally {
			this.#isSaving = false;
		}
		if (this.#saveAgain && !this.#isClosed && this.conflict.hidden) await this.save();
	}

	/** @param {string} body @param {RequestOptions} options */
	#write(body, {params, headers}) {
		const {p, address, tenant} = this.draft;
		const request = {
			method: 'PUT',
			params: {p, tenant, ...params},
			headers: {
				...headers,
				'Idempotency-Key': token(),
				'Content-Type': 'text/plain; charset=utf-8'
			},
			body
		};
		return this.#insist(() => this.#client.request(`write/${encode(address)}`, request));
	}

	/** Another writer was faster. No revision could be the base of anything typed during a merge. */
	async #merge() {
		const {text, draft} = this;
		this.area.readOnly = true;
		try {
			const answer = await this.#write(text, {
				params: {merge_base: draft.revision, keep_ttl: true}
			});
			if (answer) this.#close(Number(answer.headers.get('x-ranch-revision')), true);
		} catch (error) {
			if (!(error instanceof Refusal)) throw error;
			await this.#settle(text);
		} finally {
			this.area.readOnly = false;
		}
	}

	/** @param {number} revision @param {string} text */
	#saved(revision, text) {
		this.draft.revision = revision;
		this.draft.base = text;
		if (this.text === text) this.#close(revision);
		else this.#say('Saved. What you typed since is not.');
	}

	/** Shows both versions. @param {string} mine */
	async #settle(mine) {
		const {draft} = this;
		let revision = 0;
		let theirs = '';
		try {
			const answer = await this.#insist(() =>
				this.#client.request(`read/${encode(draft.address)}`, {
					params: {p: draft.p, tenant: draft.tenant}
				})
			);
			if (!answer) return;
			draft.ttl = answer.headers.get('x-ranch-ttl');
			revision = Number(answer.headers.get('etag')?.replace(/\D/g, ''));
			theirs = new TextDecoder('utf-8', {ignoreBOM: true}).decode(await answer.arrayBuffer());
		} catch (error) {
			if (!(error instanceof Refusal)) throw error;
			if (error.status !== 404) return this.#say(`Not saved. ${error.message}`, 'bad');
		}
		// An earlier attempt of this very save may have got through.
		if (theirs === mine) return this.#saved(revision, mine);
		const move = !revision && (await movedAway(this.#client, draft.p, draft.address));
		const gone = move ? `moved to ${move.to?.coordinate ?? 'another place'}` : 'deleted';
		this.#say('Not saved: this scroll changed while you were editing.', 'bad');
		const {compared, marked} = await import('./diff.js');
		const done = () => {
			// Only a choice changes the base. After a reload, the conflict must appear again.
			Object.assign(draft, {revision, base: theirs});
			this.conflict.hidden = true;
			this.area.hidden = false;
			this.saveButton.disabled = false;
			this.#say('');
		};
		const edit = (/** @type {string} */ text) => () => {
			done();
			this.area.value = text;
			this.area.focus();
		};
		const choices = [
			button('Edit mine', edit(mine)),
			revision > 0 && button('Edit both together', edit(marked(theirs, mine))),
			button('Save mine over theirs', () => {
				done();
				this.area.value = mine;
				this.save();
			}),
			button('Keep theirs', () => this.#close(null))
		];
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
