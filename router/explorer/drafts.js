// The texts that are not saved. Each belongs to one owner and one note. The page has editors for
// its own owner's texts, and only keeps the others until their owner signs in again in this tab.
// An editor without changes holds no such text, and lives only while it is on the screen.

import {ask} from './dialogs.js';
import {button, copyButton, h, plural, replace} from './dom.js';
import {Editor} from './editor.js';
import {format} from './route.js';
import {isSameNote} from './scroll.js';
import {isSameOwner, keepDrafts, keptDrafts, OPEN} from './session.js';

/** @param {NoteAddress} note */
const hrefOf = ({tenant, p, address}) => format({p, address, params: {tenant}});

export class Drafts {
	#app;
	/** @type {Set<Editor>} */
	#editors = new Set();
	/** The texts of other owners. */
	others = keptDrafts();
	owner = OPEN;
	/** Called when an editor has closed, or has moved to another note. @type {(from: NoteAddress, to?: NoteAddress) => void} */
	left = () => {};

	/** @param {() => App} app @param {State} state */
	constructor(app, state) {
		this.#app = app;
		const own = () => [...this.#editors].filter(({draft}) => draft.tenant === app().client.tenant);
		state.follow({
			concerns: change => own().filter(editor => editor.outdate(change)).length > 0,
			refresh: () => Promise.all(own().map(editor => editor.catchUp()))
		});
		const click = (/** @type {Event} */ event) => {
			if (this.unsaved.length === 1 && !this.unsaved[0]?.element.isConnected) return;
			event.preventDefault();
			ask({title: 'Unsaved texts', fields: [this.list(true)]});
		};
		this.link = h('a', {class: 'unsaved', hidden: true, title: 'Show what is not saved', click});
		// A phone may discard a hidden page without further notice.
		addEventListener('pagehide', () => this.keep());
		addEventListener('visibilitychange', () => (document.hidden ? this.keep() : keepDrafts([])));
	}

	get unsaved() {
		return [...this.#editors].filter(editor => editor.isChanged);
	}

	/** Stores all texts for the next page. Returns whether they fit. */
	keep() {
		const own = this.unsaved.map(({draft, text}) => ({owner: this.owner, draft, text}));
		return keepDrafts([...this.others, ...own]);
	}

	/** Offers the texts of the page's owner. @param {string} owner */
	restore(owner) {
		this.owner = owner;
		this.others = this.others.filter(kept => {
			if (!isSameOwner(kept.owner ?? owner, owner) || this.of(kept.draft)) return true;
			const editor = this.open(kept.draft);
			editor.area.value = kept.text;
			editor.outdate({p: kept.draft.p, coordinate: kept.draft.address, revision: Infinity});
			return false;
		});
		this.changed();
	}

	/** @param {NoteAddress} note */
	of(note) {
		return [...this.#editors].find(({draft}) => isSameNote(draft, note));
	}

	/** Adds an editor, which appears whenever its note is shown. @param {Draft} draft */
	open(draft) {
		const editor = new Editor(this.#app(), draft);
		this.#editors.add(editor);
		return editor;
	}

	/** Closes the editors that have nothing to keep. @param {NoteAddress} [shown] the one that stays */
	closeIdle(shown) {
		for (const editor of this.#editors) {
			const stays = shown && isSameNote(editor.draft, shown) && editor.element.isConnected;
			if (editor.isIdle && !stays) this.#editors.delete(editor);
		}
	}

	/** @param {Editor} editor */
	remove(editor) {
		this.#editors.delete(editor);
		this.changed();
		this.left(editor.draft);
	}

	/**
	 * Lets a text follow its note, unless there is another one for the new address.
	 * @param {Editor} editor
	 * @param {NoteAddress} to
	 */
	move(editor, to) {
		if (this.of(to)?.isChanged) return false;
		const [from, unchanged] = [{...editor.draft}, this.of(to)];
		unchanged?.close();
		Object.assign(editor.draft, to);
		this.changed();
		this.left(from, to);
		return true;
	}

	changed() {
		const {unsaved} = this;
		this.link.hidden = !unsaved[0];
		if (unsaved[0]) this.link.href = hrefOf(unsaved[0].draft);
		replace(this.link, `${unsaved.length} unsaved`);
	}

	/**
	 * The texts, to copy or discard. This needs neither the server nor a valid key.
	 * @param {boolean} hasLinks
	 */
	list(hasLinks) {
		const rows = this.unsaved.map(editor => {
			const {p, address, tenant} = editor.draft;
			const name = [tenant, p, address].filter(Boolean).join(' / ');
			/** @type {() => void} */
			const click = () => row.closest('dialog')?.close();
			const title = hasLinks ? h('a', {href: hrefOf(editor.draft), click}, name) : h('b', {}, name);
			const text = h('textarea', {
				readonly: true,
				rows: 3,
				'aria-label': `Unsaved text of ${name}`
			});
			text.value = editor.text;
			const discardForGood = () => {
				editor.close();
				replace(row, `Discarded the text of ${name}.`);
			};
			const discard = button('Discard', () => {
				const confirm = button('Discard for good', discardForGood, {class: 'danger'});
				discard.replaceWith(confirm);
				confirm.focus();
			});
			const row = h(
				'li',
				{},
				title,
				copyButton('Copy', () => editor.text),
				discard,
				text
			);
			return row;
		});
		return h('ul', {class: 'rows drafts', 'aria-label': 'Unsaved texts'}, ...rows);
	}

	/** What the sign-in dialog says about the texts, if there are any. */
	offer() {
		const {length} = this.unsaved;
		const hint = `This tab keeps ${plural(length, 'unsaved text')} for this tenant. No other tenant sees or gets your work.`;
		return length ? h('div', {}, h('p', {class: 'hint'}, hint), this.list(false)) : undefined;
	}
}
