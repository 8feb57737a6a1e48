// One text on the screen, as Markdown or as its source, with its links and embeds. A long text is
// shown piece by piece as the user scrolls.

import {encode, links, titleOf} from './address.js';
import {Refusal, sizeOf} from './client.js';
import {button, failed, h, RETRY_MS, replace} from './dom.js';
import {excerpt, slug, withoutComments} from './excerpt.js';
import {Footnotes} from './footnotes.js';
import {build, isMarkdown, pieces} from './markdown.js';
import {typeOf} from './media.js';
import {splitTarget} from './names.js';

/** Characters of the source that are added at once. */
const SOURCE_PIECE_LENGTH = 200_000;
const MARKS_MAX = 500;
/** Links of a note that are looked up in a phext whose paths are not all known. */
const LOOKUPS_MAX = 30;
/** Embeds that are loaded at once. Further ones are loaded when they come into view. */
const EAGER_EMBEDS = 60;
/** Limits of embedded notes: their nesting, their number in one note, and the size of each in bytes. */
const [EMBED_DEPTH_MAX, EMBEDDED_NOTES_MAX, EMBEDDED_BYTES_MAX] = [3, 200, 1 << 20];

/** @param {Element} element @param {() => unknown} action */
function whenVisible(element, action) {
	const observer = new IntersectionObserver(entries => {
		if (!entries.some(entry => entry.isIntersecting)) return;
		observer.disconnect();
		action();
	});
	observer.observe(element);
}

export class TextView {
	#app;
	#place;
	#pieces;
	/** The piece that is being parsed. @type {Piece | undefined} */
	#piece;
	shownLength = 0;
	#observer = new IntersectionObserver(([entry]) => {
		if (entry?.isIntersecting) this.showUpTo(this.shownLength);
	});
	#adding = Promise.resolve();
	/** @type {{ link: HTMLAnchorElement, target: string, isWiki: boolean, path: string }[]} */
	#links = [];
	#retryTimer = 0;
	/** Embeds that wait for the paths of the phext. @type {Embed[]} */
	#embeds = [];
	#footnotes;
	/** @type {(nodes: TreeNode[]) => TreeNode[]} */
	#select = nodes => nodes;
	/** What a note shares with the notes in it: the embedded addresses, and counts. */
	embedded = {addresses: new Set(), all: 0, notes: 0};
	/** The levels of the headings that enclose the end of the text. @type {number[]} */
	#levels = [];
	/** @type {HTMLElement[]} */
	headings = [];
	/** Called when a piece was added. */
	grown = () => {};
	/** Saves a task. @type {((index: number, box: HTMLInputElement) => void) | null} */
	tick = null;

	/**
	 * @param {App} app
	 * @param {Place} place
	 * @param {string} text
	 * @param {boolean} isRendered
	 */
	constructor(app, place, text, isRendered) {
		this.#app = app;
		this.#place = place;
		this.text = text;
		this.#pieces = isRendered ? pieces(text) : null;
		this.#footnotes = new Footnotes(text);
		const {part} = place;
		if (part !== undefined) this.#select = excerpt(part);
		const props = {class: part === undefined && 'markdown'};
		this.content = isRendered ? h('div', props) : h('pre', {class: 'source'});
		this.more = h('div', {class: 'bar rest'});
		this.element = h('div', {class: 'document'}, this.content, this.more);
	}

	/** Shows the text at least up to an index. @param {number} index */
	showUpTo(index) {
		this.#adding = this.#adding.then(async () => {
			const {length} = this.text;
			try {
				while (this.shownLength <= Math.max(index, 0) && this.shownLength < length) {
					if (this.shownLength && index === length && !this.element.isConnected) return;
					await (this.#pieces ? this.#addMarkdown() : this.#addSource());
					const rest = `${Math.floor((100 * this.shownLength) / length)} % of the text is shown.`;
					const all = button('Show all', () => this.showUpTo(length));
					replace(this.more, ...(this.shownLength < length ? [rest, all] : []));
					this.grown();
				}
				this.#observer.disconnect();
				if (this.shownLength < length) this.#observer.observe(this.more);
			} catch (error) {
				if (!(error instanceof Refusal)) throw error;
				replace(
					this.more,
					failed(error, () => this.showUpTo(index))
				);
			}
		});
		return this.#adding;
	}

	async #addSource() {
		const from = this.shownLength;
		const limit = from + SOURCE_PIECE_LENGTH;
		const lineEnd = this.text.lastIndexOf('\n', limit) + 1;
		this.shownLength = limit < this.text.length && lineEnd > from ? lineEnd : limit;
		const piece = h('span', {class: from ? 'piece' : null});
		for (const part of this.#linked(this.text.slice(from, this.shownLength))) piece.append(part);
		this.content.append(piece);
	}

	async #addMarkdown() {
		this.#piece ??= this.#pieces?.next().value;
		if (!this.#piece) return;
		const {text, start, end} = this.#piece;
		const {nodes, properties} = await this.#app.client.json('markdown', {
			method: 'POST',
			body: text
		});
		/** @type {Hooks} */
		const hooks = {
			text: words => this.#linked(words),
			link: (link, target, isWiki) =>
				this.#links.push({link, target, isWiki, path: splitTarget(target, isWiki).path}),
			embed: embed => this.#embeds.push(embed),
			tag: name => this.#app.href('', '', {q: `tag:${name}`, p: this.#place.p}),
			footnotes: this.#footnotes,
			properties,
			task: (box, offset) => {
				box.disabled = !this.tick;
				box.onchange = () => {
					const before = new TextEncoder().encode(text).subarray(0, offset);
					this.tick?.(
						start + new TextDecoder('utf-8', {ignoreBOM: true}).decode(before).length,
						box
					);
				};
			}
		};
		const piece = h('div', {class: this.shownLength && !this.#place.outer ? 'piece' : null});
		for (const node of this.#select(withoutComments(nodes))) piece.append(...build(node, hooks));
		const hasTitle = piece.querySelector(':scope > h1:is(:first-child, .properties + *)');
		if (
			!this.shownLength &&
			!hasTitle &&
			!this.#place.outer &&
			/\.md$/i.test(this.#place.address)
		) {
			piece.prepend(h('h1', {dir: 'auto'}, titleOf(this.#place.address)));
		}
		for (const box of piece.querySelectorAll('input')) {
			box.ariaLabel = box.parentElement?.textContent.trim().slice(0, 100) || 'Task';
		}
		for (const heading of piece.querySelectorAll('h1, h2, h3, h4, h5, h6')) {
			// Notes skip levels, which confuses screen readers.
			const level = Number(heading.tagName[1]);
			this.#levels = [...this.#levels.filter(outer => outer < level), level];
			heading.ariaLevel = String(this.#levels.length + (this.#place.outer ? 1 : 0));
			this.headings.push(/** @type {HTMLElement} */ (heading));
		}
		this.content.append(piece, ...this.#footnotes.list(Boolean(this.#place.part)));
		[this.shownLength, this.#piece] = [end, undefined];
		this.resolveLinks();
	}

	/** @param {string} text */
	#linked(text) {
		const {p, known} = this.#place;
		return links(text, known).map(({text: words, address, url}) => {
			if (url) return h('a', {href: url, rel: 'noopener noreferrer', target: '_blank'}, words);
			return address ? h('a', {href: this.#app.href(p, address)}, words) : words;
		});
	}

	/** Points the links at their scrolls, as far as the paths of the phext are known. */
	async resolveLinks() {
		if (!this.#links.length) return;
		const {p, address: from} = this.#place;
		const names = this.#app.names(p);
		const point = (/** @type {boolean} */ isKnown) =>
			this.#links.filter(({link, target, isWiki}) => {
				const {address, exists, heading, isTitle} = names.followLink(target, isWiki, from);
				link.href = this.#app.href(p, address, {heading});
				if (isTitle && link.textContent === target.replaceAll('#', ' › ')) replace(link, target);
				link.classList.toggle('missing', isKnown && !exists);
				link.title = isKnown && !exists ? `${address} does not exist yet` : address;
				return !exists;
			});
		if (!names.isComplete) point(false);
		try {
			await names.load();
			if (!names.isComplete) {
				const missing = [...new Set(point(false).map(({path}) => path))];
				for (const path of missing.slice(0, LOOKUPS_MAX)) await names.lookUp(path);
			}
			point(true);
			this.#loadEmbeds();
			const unnamed = this.#links.filter(({target, isWiki, path}) => {
				return !names.resolve(path, from).exists && !names.followLink(target, isWiki, from).isTitle;
			});
			await names.learnAliases([...new Set(unnamed.map(({path}) => path))].slice(0, LOOKUPS_MAX));
			point(true);
			this.#loadEmbeds();
		} catch (error) {
			// Meanwhile, the links lead to the most likely addresses.
			if (!(error instanceof Refusal && error.isTemporary)) return;
			const retry = () => this.element.isConnected && this.resolveLinks();
			clearTimeout(this.#retryTimer);
			this.#retryTimer = window.setTimeout(retry, Math.max(RETRY_MS, 1000 * error.retryAfter));
		}
	}

	/** Begins to load the embeds whose scrolls exist. */
	#loadEmbeds() {
		const {p, address: from, signal} = this.#place;
		this.#embeds = this.#embeds.filter(embed => {
			const {target, isWiki} = embed;
			const {address, exists, heading} = this.#app.names(p).followLink(target, isWiki, from);
			if (!exists) return true;
			this.embedded.addresses.add(address);
			this.embedded.all += 1;
			const show = () =>
				typeOf(address) ? this.#showMedia(embed, address) : this.#showNote(embed, address, heading);
			// If an embed cannot be loaded, its link stays.
			const load = () => this.#app.media.queue(show, signal).catch(() => {});
			if (this.embedded.all <= EAGER_EMBEDS) load();
			else whenVisible(embed.box, load);
			return false;
		});
	}

	/** @param {Embed} embed @param {string} address */
	async #showMedia({box, label, width, height, isInLink}, address) {
		const {media, href} = this.#app;
		const element = () => media.element(this.#place.p, address, {label: label || undefined});
		if (!typeOf(address).startsWith('image/')) {
			// Sound and video are large, and are loaded as a whole.
			const play = button('Play', async () => {
				play.disabled = true;
				const player = await element().catch(error => this.#app.say(error.message));
				play.disabled = false;
				if (player) replace(box, Object.assign(player, {autoplay: true}));
			});
			return isInLink ? undefined : box.append(' ', play);
		}
		const picture = await element();
		Object.assign(picture.style, {
			width: width ? `${width}px` : '',
			maxHeight: height ? `${height}px` : ''
		});
		replace(box, isInLink ? picture : h('a', {href: href(this.#place.p, address)}, picture));
	}

	/** @param {Embed} embed @param {string} address @param {string} part */
	async #showNote({box, isInLink}, address, part) {
		const {p, address: from, part: own = '', outer = []} = this.#place;
		const chain = [...outer, `${from}#${own}`];
		const isTooDeep = chain.length > EMBED_DEPTH_MAX || chain.includes(`${address}#${part}`);
		if (isInLink || isTooDeep || !isMarkdown(address, '# x')) return;
		this.embedded.notes += 1;
		if (this.embedded.notes > EMBEDDED_NOTES_MAX) return;
		const response = await this.#app.client.request(`read/${encode(address)}`, {params: {p}});
		if (sizeOf(response) > EMBEDDED_BYTES_MAX) return response.body?.cancel();
		const text = await response.text();
		const view = new TextView(this.#app, {...this.#place, address, part, outer: chain}, text, true);
		view.embedded = this.embedded;
		await view.showUpTo(part ? text.length - 1 : 0);
		if (part && !view.content.textContent) return;
		box.classList.add('embedded');
		box.append(view.element);
	}

	/** @param {string} name a heading, or `^` and the id of a block */
	async reveal(name) {
		const find = () =>
			name[0] === '^'
				? this.content.querySelector(`[data-block="${CSS.escape(name.slice(1))}"]`)
				: this.headings.find(heading => slug(heading.textContent) === slug(name));
		if (!find()) await this.showUpTo(this.text.lastIndexOf(name));
		const found = find();
		(found?.textContent ? found : found?.previousElementSibling)?.scrollIntoView();
	}

	/** Marks what a search found, and brings the first place into view. @param {string[]} terms */
	async mark(terms) {
		if (!('highlights' in CSS)) return;
		CSS.highlights.delete('found');
		if (!terms.length) return;
		await this.showUpTo(this.text.indexOf(terms[0] ?? ''));
		const ranges = [];
		const walker = document.createTreeWalker(this.content, NodeFilter.SHOW_TEXT);
		while (walker.nextNode() && ranges.length < MARKS_MAX) {
			const node = walker.currentNode;
			const text = node.textContent ?? '';
			for (const term of terms) {
				let from = text.indexOf(term);
				while (from >= 0 && ranges.length < MARKS_MAX) {
					const range = new Range();
					range.setStart(node, from);
					range.setEnd(node, from + term.length);
					ranges.push(range);
					from = text.indexOf(term, from + term.length);
				}
			}
		}
		CSS.highlights.set('found', new Highlight(...ranges));
		const [first] = ranges.sort((a, b) => a.compareBoundaryPoints(Range.START_TO_START, b));
		const top = first?.getBoundingClientRect().top ?? 0;
		if (top > innerHeight - 60) this.element.closest('.text')?.scrollBy(0, top - innerHeight / 3);
	}
}
