// Builds elements from the tree that the router makes of Markdown. Kinds and attributes come from
// fixed lists, texts become text nodes, and nothing is loaded from another server.

import {h, icon} from './dom.js';
import {BLOCK_ID} from './excerpt.js';
import {formula} from './formula.js';
import {isTags, propertyValue} from './properties.js';

/** Characters that are parsed in one request. */
const PIECE_LENGTH = 60_000;
const SAFE_URL = /^(https?:\/\/|mailto:)/i;
/** A tag has a character that is not a digit. */
const TAG = /(?<!\S)#(\p{N}{0,99}[\p{L}\p{M}_/-][\p{L}\p{M}\p{N}_/-]{0,99})/u;
/** A footnote within the text, or a reference to one in another piece of the note. */
const FOOTNOTE = /(\^\[[^\]\n]{1,999}\]|\[\^[^\]\s]{1,99}\])/;
const PROPERTY_LINK =
	/\[\[([^[\]|]+)(?:\|([^[\]]*))?\]\]|\[([^[\]]*)\]\((?:<([^<>]+)>|([^()\s]+))\)/g;
const INLINE_TAG = /^<(\/?)(br|u|s|sub|sup|kbd|span)(?:[ /][^<>]*)?>$/;
const PLAIN_KINDS = new Set('p li em strong del br hr tr td u s sub sup kbd'.split(' '));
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
	for (let from = 0; from < text.length;) {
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

/** @param {string} name @param {Hooks} hooks @param {string} text */
const tag = (name, hooks, text) => h('a', {class: 'tag', href: hooks.tag(name)}, text);

/** A value of a property, with its links. @param {string} text @param {Hooks} hooks */
function linked(text, hooks) {
	const parts = [];
	let end = 0;
	for (const {0: all, 1: name, 2: alias, 3: label, 4: angled, 5: url, index} of text.matchAll(
		PROPERTY_LINK
	)) {
		const attributes = {target: name ?? angled ?? url ?? '', wiki: Boolean(name)};
		parts.push(
			...hooks.text(text.slice(end, index)),
			link(attributes, [alias ?? name ?? label ?? ''], hooks)
		);
		end = index + all.length;
	}
	return [...parts, ...hooks.text(text.slice(end))];
}

/** @param {string} yaml @param {Hooks} hooks */
function properties(yaml, hooks) {
	const all = hooks.properties;
	if (!all) return h('pre', {}, yaml);
	const list = h('dl', {class: 'properties', hidden: !all.length});
	for (const property of all) {
		const [name, value] = [property[0], propertyValue(property)];
		const item = (/** @type {string} */ text) =>
			isTags(name)
				? tag(text.replace(/^#/, ''), hooks, text)
				: h('span', {class: Array.isArray(value) && 'tag'}, ...linked(text, hooks));
		list.append(h('dt', {}, name), h('dd', {dir: 'auto'}, ...[value].flat().map(item)));
	}
	return list;
}

/**
 * Turns a quote that begins with `[!kind] Title` into a callout, which `[!kind]-` folds.
 * @param {HTMLElement} quote
 */
function callout(quote) {
	const first = quote.firstElementChild;
	const start = first?.tagName === 'P' ? first.firstChild : null;
	const [mark, kind = '', fold] =
		/^\[!([\w-]+)(?:\|[^\]]*)?\]([+-])? */.exec(start?.nodeValue ?? '') ?? [];
	if (!first || !(start instanceof Text) || !mark) return quote;
	start.deleteData(0, mark.length);
	const title = h(fold ? 'summary' : 'p', {class: 'callout-title', dir: 'auto'});
	for (const node of [...first.childNodes]) {
		const end = node instanceof Text ? node.data.indexOf('\n') : -1;
		if (node instanceof Text && end >= 0) node.splitText(end).deleteData(0, 1);
		title.append(node);
		if (end >= 0) break;
	}
	if (!title.textContent) title.append(kind.charAt(0).toUpperCase() + kind.slice(1));
	if (!first.textContent && !first.firstElementChild) first.remove();
	if (fold) quote.append(h('details', {open: fold === '+'}, title, ...quote.childNodes));
	else quote.prepend(title);
	quote.className = 'callout';
	quote.dataset.kind = kind.toLowerCase();
	return quote;
}

/**
 * @param {Target} attributes
 * @param {(Node | string)[]} children
 * @param {Hooks} hooks
 */
function link({target, wiki}, children, hooks) {
	const element = h('a', {}, ...children);
	if (
		(!element.textContent.trim() && !element.firstElementChild) ||
		(wiki && element.textContent === target)
	) {
		const words = wiki ? target.replace(/^#/, '').replaceAll('#', ' › ') : target;
		element.replaceChildren(words || 'link');
	}
	if (SAFE_URL.test(target)) {
		Object.assign(element, {href: target, rel: 'noopener noreferrer', target: '_blank'});
	} else if (!wiki && /^([^/#]*:|\/\/)/.test(target)) {
		return h('span', {title: target}, ...element.childNodes);
	} else hooks.link(element, target, wiki);
	return element;
}

/**
 * A link, which the picture or note replaces when it is loaded.
 * @param {Target} attributes
 * @param {string} text its description, with a size such as `|100` or `|100x50` at the end
 * @param {Hooks} hooks
 * @param {boolean} isInLink
 */
function embed(attributes, text, hooks, isInLink) {
	const [, label = '', width, height] =
		/^(.*?)(?:(?:^|\\?\|) ?(\d{1,5})(?:x(\d{1,5}))?)?$/s.exec(text) ?? [];
	const box = h('span', {class: 'embed'});
	const own = {...hooks};
	own.link = (element, target, isWiki) => {
		hooks.link(element, target, isWiki);
		hooks.embed({
			box,
			target,
			isWiki,
			isInLink,
			label: label === target ? '' : label,
			width,
			height
		});
	};
	const name = link(attributes, [label], own);
	name.prepend(icon('file'));
	box.append(...(isInLink ? name.childNodes : [name]));
	return box;
}

/** A text with what the parser does not know: tags and more footnotes. @type {(text: string, hooks: Hooks) => (Node | string)[]} */
const decorated = (text, hooks) =>
	text.split(FOOTNOTE).flatMap((part, i) => {
		if (i % 2 === 0) {
			const words = part.split(TAG);
			return words.flatMap((word, k) =>
				k % 2 ? [tag(word, hooks, `#${word}`)] : hooks.text(word)
			);
		}
		const inner = part.slice(2, -1);
		return [
			part[0] === '^'
				? hooks.footnotes.inline(hooks.text(inner))
				: (hooks.footnotes.ifDefined(inner) ?? part)
		];
	});

/**
 * Turns the few tags of HTML that notes use for lack of Markdown into nodes, without their attributes.
 * @param {TreeNode[]} nodes
 */
function withInlineTags(nodes) {
	/** @type {TreeNode[]} */
	const result = [];
	let [kind, start] = ['', 0];
	for (const node of nodes) {
		const [, end, name] = (typeof node === 'string' && INLINE_TAG.exec(node)) || [];
		if (name === 'br') result.push(['br']);
		else if (end && name === kind) {
			result.push([kind, ...result.splice(start).slice(1)]);
			kind = '';
		} else {
			if (name && !end) [kind, start] = [name, result.length];
			result.push(node);
		}
	}
	return result;
}

/** Puts what is between two `==` into a mark, also across other markup. @param {(Node | string)[]} nodes */
function marked(nodes) {
	/** @type {(Node | string)[]} */
	const result = [];
	let start = -1;
	for (const node of nodes) {
		const parts = typeof node === 'string' ? node.split(/(?<!=)(==)(?!=)/) : [node];
		for (const [i, part] of parts.entries()) {
			if (i % 2 && start >= 0 && !/\s$/.test(String(parts[i - 1]))) {
				result.push(h('mark', {}, ...result.splice(start).slice(1)));
				start = -1;
			} else if (part) {
				if (i % 2 && !/^\s/.test(String(parts[i + 1]))) start = result.length;
				result.push(part);
			}
		}
	}
	return result;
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
	if (typeof node === 'string') return isLiteral ? [node] : decorated(node, hooks);
	const [kind, ...rest] = node;
	const attributes = rest[0]?.constructor === Object ? rest.shift() : {};
	if (kind === 'math') {
		const {tex, block} = attributes;
		const content = rest.length ? formula(rest, tex, block) : h('code', {}, tex.trim());
		return [h('span', {class: block && 'wide formula', tabindex: block && 0, dir: 'ltr'}, content)];
	}
	const last = /^(p|li)$/.test(kind) ? rest.findLastIndex(child => !/^[uo]l$/.test(child[0])) : -1;
	const [mark, id] = (typeof rest[last] === 'string' && BLOCK_ID.exec(rest[last])) || [];
	if (mark) rest[last] = rest[last].slice(0, -mark.length);
	const literal = isLiteral || /^(link|image|pre|html|source|front|ref|code)$/.test(kind);
	const built = (literal ? rest : withInlineTags(rest)).flatMap(child =>
		build(child, hooks, literal)
	);
	const children = literal ? built : marked(built);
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
			return [properties(rest[0] ?? '', hooks)];
		case 'link':
			return [isLiteral ? make('span') : link(attributes, children, hooks)];
		case 'image':
			return [embed(attributes, make('span').textContent, hooks, isLiteral)];
		case 'table':
			return [table(/** @type {HTMLElement[]} */ (children), attributes.align)];
		case 'ref':
			return [isLiteral ? make('sup') : hooks.footnotes.reference(rest[0] ?? '')];
		case 'footnote':
			hooks.footnotes.define(attributes.label, children);
			return [];
		case 'task': {
			const box = h('input', {type: 'checkbox', checked: attributes.done});
			hooks.task(box, attributes.offset);
			return [box];
		}
		default:
			return [make(PLAIN_KINDS.has(kind) ? kind : 'span', {dir, 'data-block': id})];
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
