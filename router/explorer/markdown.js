// Builds elements from the tree that the router makes of Markdown. Kinds and attributes come from
// fixed lists, texts become text nodes, and no image is loaded.

import {h, icon} from './dom.js';

/** Characters that are parsed in one request. */
const PIECE_LENGTH = 60_000;
const SAFE_URL = /^(https?:\/\/|mailto:)/i;
const PLAIN_KINDS = new Set('p li em strong del br hr tr td'.split(' '));
const MARKUP = /^(#{1,6} \S|```| *[-*] \[[ x]\] |\|? ?:?--+:? ?\|)|\[\[[^\]\n]{1,200}\]\]|\]\(\S/m;

/**
 * Whether a scroll is shown as Markdown: by its ending, and without one by its text.
 * @param {string} address
 * @param {string} text
 */
export function isMarkdown(address, text) {
	const [, ending] = /\.([a-z][a-z\d]*)$/i.exec(address) ?? [];
	return ending ? /^(md|mdx|markdown)$/i.test(ending) : MARKUP.test(text.slice(0, 10_000));
}

/**
 * Splits a long text between blocks. A code block that has to be split is opened again.
 * @param {string} text
 * @returns {Generator<{ text: string, start: number, end: number }>} `start` is the index that the
 *   piece's first character would have in the text
 */
export function* pieces(text) {
	const definitions = text.length > PIECE_LENGTH && text.match(/^\[[^^\]\n]{1,99}\]: .{1,999}$/gm);
	const references = definitions ? `\n\n${definitions.join('\n').slice(0, 8000)}` : '';
	let fence = '';
	for (let from = 0; from < text.length; ) {
		// The line break keeps a rule from being read as front matter.
		const before = from ? `${fence}\n` : '';
		let part = text.slice(from, from + PIECE_LENGTH);
		if (from + part.length < text.length) {
			part = part.slice(0, part.lastIndexOf('\n') + 1) || part.replace(/[\ud800-\udbff]$/, '');
			let boundary = 0;
			for (const line of part.matchAll(/^ {0,3}(`{3,}(?=[^`\n]*$)|~{3,})(.*)|\n\r?\n(?=\S)/gm)) {
				const [all, marks, info = ''] = line;
				if (!marks) boundary = fence ? boundary : line.index + all.length;
				else if (!fence) fence = marks;
				else if (marks.startsWith(fence) && !info.trim()) fence = '';
			}
			if (boundary) [part, fence] = [part.slice(0, boundary), ''];
		}
		const start = from - before.length;
		from += part.length;
		yield {text: before + part + (fence ? '' : references), start, end: from};
	}
}

/** @param {string} yaml */
function properties(yaml) {
	const list = h('dl', {class: 'properties'});
	const unquote = (/** @type {string} */ text) => text.trim().replace(/^(["'])(.*)\1$/, '$2');
	for (const line of yaml.split(/\r?\n/).filter(line => line.trim())) {
		const [, name, value = ''] = /^([^\s:#-][^:]*):(?: (.*))?$/.exec(line) ?? [];
		if (name) list.append(h('dt', {}, name), h('dd', {dir: 'auto'}));
		if (!list.lastChild) return h('pre', {}, yaml);
		const rest = name ? value.trim() : line.trim();
		const items = /^\[[^[].*\]$/.test(rest) ? rest.slice(1, -1).split(',') : null;
		const tags = items ?? (!name && rest.startsWith('- ') ? [rest.slice(2)] : null);
		const nodes = tags?.map(tag => h('span', {class: 'tag'}, unquote(tag)));
		list.lastElementChild?.append(...(nodes ?? [`${unquote(rest)} `]));
	}
	return list;
}

/** Turns a quote that begins with `[!kind] Title` into a callout. @param {HTMLElement} quote */
function callout(quote) {
	const first = quote.firstElementChild;
	const start = first?.tagName === 'P' ? first.firstChild : null;
	const [mark, kind = ''] = /^\[!([\w-]+)\][+-]? */.exec(start?.nodeValue ?? '') ?? [];
	if (!first || !(start instanceof Text) || !mark) return quote;
	start.deleteData(0, mark.length);
	const title = h('p', {class: 'callout-title', dir: 'auto'});
	for (const node of [...first.childNodes]) {
		const end = node instanceof Text ? node.data.indexOf('\n') : -1;
		if (node instanceof Text && end >= 0) node.splitText(end).deleteData(0, 1);
		title.append(node);
		if (end >= 0) break;
	}
	if (!title.textContent) title.append(kind.charAt(0).toUpperCase() + kind.slice(1));
	if (!first.textContent) first.remove();
	quote.prepend(title);
	quote.className = 'callout';
	quote.dataset.kind = kind.toLowerCase();
	return quote;
}

/**
 * @param {{ target: string, wiki: boolean }} attributes
 * @param {boolean} isImage
 * @param {(Node | string)[]} children
 * @param {Hooks} hooks
 */
function link({target, wiki}, isImage, children, hooks) {
	const element = h('a', {class: isImage ? 'embed' : null}, ...children);
	// In an embed, a number after the bar is a width.
	if (!element.textContent.trim() || (isImage && /^[\dx]+$/.test(element.textContent))) {
		element.replaceChildren(target || 'link');
	}
	if (isImage) element.prepend(icon('file'));
	const isPicture = /\.(png|jpe?g|gif|svg|webp|avif|mp[34]|ogg|pdf)(#|\\?$)/i.test(target);
	if (SAFE_URL.test(target)) {
		Object.assign(element, {href: target, rel: 'noopener noreferrer', target: '_blank'});
	} else if ((!wiki && /^([^/#]*:|\/\/)/.test(target)) || (isImage && isPicture)) {
		return h('span', {class: element.className || null, title: target}, ...element.childNodes);
	} else hooks.link(element, target, wiki);
	return element;
}

/** @param {HTMLElement[]} rows @param {string[]} align */
function table([head, ...rows], align) {
	for (const cell of [...(head?.children ?? [])]) {
		if (cell.textContent) cell.replaceWith(h('th', {scope: 'col'}, ...cell.childNodes));
	}
	for (const row of [head, ...rows]) {
		for (const [i, cell] of [...(row?.children ?? [])].entries())
			cell.setAttribute('data-align', align[i] ?? '');
	}
	const all = h('table', {dir: 'auto'}, h('thead', {}, head), h('tbody', {}, ...rows));
	return h('div', {class: 'wide', tabindex: 0}, all);
}

/**
 * @param {TreeNode} node
 * @param {Hooks} hooks
 * @param {boolean} [isLiteral] within a link or code, where nothing more becomes a link
 * @returns {(Node | string)[]}
 */
export function build(node, hooks, isLiteral = false) {
	if (typeof node === 'string') {
		if (isLiteral) return [node];
		const parts = node.replace(/ \^[\w-]{1,40}$/, '').split(/==(\S[^=\n]{0,500})==/);
		return parts.flatMap((part, i) => (i % 2 ? [h('mark', {}, part)] : hooks.text(part)));
	}
	const [kind, ...rest] = node;
	const attributes = rest[0]?.constructor === Object ? rest.shift() : {};
	const literal = isLiteral || /^(link|image|pre|html|source|front|ref|code)$/.test(kind);
	const children = rest.flatMap(child => build(child, hooks, literal));
	const make = (/** @type {any} */ tag, props = {}) => {
		const element = /** @type {HTMLElement} */ (h(tag, props));
		// A note can have more children than a call can have arguments.
		for (const child of children) element.append(child);
		return element;
	};
	const dir = /^(heading|blockquote|li|p)$/.test(kind) && direction(children);
	switch (kind) {
		case 'heading':
			return children.length ? [make(`h${Number(attributes.level)}`, {dir})] : [];
		case 'blockquote':
			return [callout(make(kind, {dir}))];
		case 'ul':
		case 'ol':
			return [make(kind, {start: attributes.start})];
		case 'pre':
			return [h('pre', {dir: 'ltr', 'data-language': attributes.info || null}, make('code'))];
		case 'code':
			return [h('code', {}, ...(isLiteral ? children : hooks.text(rest[0] ?? '')))];
		case 'html':
		case 'source':
			return [make('pre', {class: kind})];
		case 'front':
			return [properties(rest[0] ?? '')];
		case 'link':
		case 'image':
			if (isLiteral) return [make('span')];
			return [link(attributes, kind === 'image', [...make('span').childNodes], hooks)];
		case 'table':
			return [table(/** @type {HTMLElement[]} */ (children), attributes.align)];
		case 'ref':
			return [make('sup')];
		case 'footnote':
			children.unshift(h('sup', {}, attributes.label));
			return [make('div', {class: kind})];
		case 'task': {
			const box = h('input', {type: 'checkbox', checked: attributes.done});
			hooks.task(box, attributes.offset);
			return [box];
		}
		default:
			return [make(PLAIN_KINDS.has(kind) ? kind : 'span', {dir})];
	}
}

/**
 * The direction of most letters in a block. `dir="auto"` goes by the first one, often of a name.
 * @param {(Node | string)[]} children
 */
function direction(children) {
	const texts = children.slice(0, 20).map(one => (one instanceof Node ? one.textContent : one));
	const letters = texts.join('').slice(0, 500).replace(/\P{L}/gu, '');
	const others = letters.replace(/[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc]/g, '');
	return others.length < 0.6 * letters.length ? 'rtl' : 'ltr';
}
