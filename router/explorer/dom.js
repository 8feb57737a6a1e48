// Creates elements and words for numbers and times. Text always becomes text nodes, so markup in a
// scroll or in a name is never interpreted.

const SVG = 'http://www.w3.org/2000/svg';

/** @param {Element} element @param {Props} props @param {Child[]} children */
function fill(element, props, children) {
	for (const [name, value] of Object.entries(props)) {
		if (typeof value === 'function') {
			element.addEventListener(name, /** @type {EventListener} */ (value));
		} else if (name.startsWith('--')) {
			// The content security policy forbids the attribute `style`.
			/** @type {HTMLElement} */ (element).style.setProperty(name, String(value));
		} else if (value !== false && value !== null && value !== undefined) {
			element.setAttribute(name, value === true ? '' : String(value));
		}
	}
	replace(element, ...children);
}

/**
 * An HTML element; functions among its properties listen to the event of that name.
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {Props} [props]
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[K]}
 */
export function h(tag, props = {}, ...children) {
	const element = document.createElement(tag);
	fill(element, props, children);
	return element;
}

/**
 * @template {keyof SVGElementTagNameMap} K
 * @param {K} tag
 * @param {Props} [props]
 * @param {...Child} children
 * @returns {SVGElementTagNameMap[K]}
 */
export function svg(tag, props = {}, ...children) {
	const element = document.createElementNS(SVG, tag);
	fill(element, props, children);
	return element;
}

/** @param {Element | DocumentFragment} element @param {...Child} children */
export function replace(element, ...children) {
	const nodes = children.filter(child => child !== null && child !== undefined && child !== false);
	element.replaceChildren(...nodes.map(node => (node instanceof Node ? node : String(node))));
}

/**
 * Like `replace`, for views that change by themselves. It keeps the elements that are still there,
 * and with them focus, selection and scroll positions. A kept element keeps its listeners, so
 * controls that do different things must differ in their text or attributes.
 * @param {Element} element
 * @param {...Child} children
 */
export function update(element, ...children) {
	const active = document.activeElement;
	const identity = (/** @type {Element | null} */ control) =>
		control?.getAttribute('data-key') ?? control?.getAttribute('href');
	const next = document.createDocumentFragment();
	replace(next, ...children);
	patch(element, next);
	if (!identity(active) || active?.isConnected) return;
	const controls = /** @type {NodeListOf<HTMLElement>} */ (element.querySelectorAll('a, button'));
	[...controls].find(other => identity(other) === identity(active))?.focus({preventScroll: true});
}

/** @param {Node} parent @param {Node} model */
function patch(parent, model) {
	const [olds, news] = [[...parent.childNodes], [...model.childNodes]];
	for (const old of olds.slice(news.length)) old.remove();
	for (const [i, node] of news.entries()) {
		const old = olds[i];
		if (!old) parent.appendChild(node);
		else if (!old.isEqualNode(node)) {
			const isSame =
				!node.nodeName.match(/^(A|BUTTON)$/) && old.cloneNode().isEqualNode(node.cloneNode());
			if (isSame) patch(old, node);
			else old.replaceWith(node);
		}
	}
}

/** Outlines on a grid of 16 by 16. */
const ICONS = {
	panel: 'M2 3h12v10H2zM6 3v10',
	cube: 'M8 1.5l6 3v7l-6 3-6-3v-7zM2 4.5l6 3 6-3M8 7.5v7',
	plus: 'M8 3v10M3 8h10',
	upload: 'M8 10V2M5 5l3-3 3 3M2 10v3h12v-3',
	trash: 'M2 4h12M6 4V2h4v2M4 4l.5 10h7l.5-10',
	more: 'M2.5 8h1M7.5 8h1M12.5 8h1',
	edit: 'M2 14l1-4 8-8 3 3-8 8zM9 4l3 3',
	source: 'M5 4L1 8l4 4M11 4l4 4-4 4',
	history: 'M2.2 9.5A6 6 0 1 0 3 4.7M2 2v3.5h3.5M8 5v3l2 2',
	file: 'M3 2h6l4 4v8H3zM9 2v4h4',
	left: 'M10 3L5 8l5 5',
	right: 'M6 3l5 5-5 5'
};

/** @param {keyof typeof ICONS} name */
export const icon = name =>
	svg(
		'svg',
		{class: 'icon', viewBox: '0 0 16 16', 'aria-hidden': 'true'},
		svg('path', {d: ICONS[name]})
	);

/**
 * @param {string} name
 * @param {(event: MouseEvent) => unknown} click
 * @param {Props} [props]
 */
export const button = (name, click, props = {}) =>
	h('button', {type: 'button', click, ...props}, name);

/**
 * A button that copies a text, and then says whether that has worked.
 * @param {string} name
 * @param {() => string} text
 * @param {Props} [props]
 */
export function copyButton(name, text, props = {}) {
	// Without HTTPS, there is no `navigator.clipboard`.
	const copySelection = () => {
		const area = h('textarea', {readonly: true}, text());
		element.after(area);
		area.select();
		const isCopied = document.execCommand('copy');
		area.remove();
		element.focus();
		return isCopied;
	};
	const click = async () => {
		const written = navigator.clipboard?.writeText(text()).then(() => true, copySelection);
		replace(element, (await (written ?? copySelection())) ? 'Copied' : 'Could not copy');
	};
	const element = button(name, click, {'aria-live': 'polite', ...props});
	return element;
}

/**
 * A button with an icon. Its name is visible if it has the class `named` and there is room.
 * @param {keyof typeof ICONS} picture
 * @param {string} name
 * @param {(event: MouseEvent) => unknown} click
 * @param {Props} [props]
 */
export function tool(picture, name, click, props = {}) {
	const element = button('', click, {
		title: name,
		'aria-label': name,
		'data-key': name,
		...props
	});
	element.classList.add('tool');
	element.append(icon(picture), h('span', {}, name));
	return element;
}

/**
 * A table that scrolls sideways in a narrow window. A heading that begins with '#' is one of numbers.
 * @param {string} label
 * @param {(string | HTMLElement)[]} headings
 * @param {Child[][]} rows
 */
export function table(label, headings, rows) {
	const heads = headings.map(name => {
		if (typeof name !== 'string') return name;
		return h('th', {scope: 'col', class: name[0] === '#' && 'number'}, name.replace('#', ''));
	});
	const cell = (/** @type {Child} */ child, /** @type {number} */ i) => {
		const {className, textContent} = heads[i] ?? {};
		const props = {scope: !i && 'row', class: className, 'data-heading': textContent};
		return h(i ? 'td' : 'th', props, child ?? '–');
	};
	const body = h('tbody', {}, ...rows.map(row => h('tr', {}, ...row.map(cell))));
	const all = h('table', {}, h('thead', {}, h('tr', {}, ...heads)), body);
	return h('div', {class: 'wide', role: 'region', tabindex: 0, 'aria-label': label}, all);
}

/** @param {...Child} children */
export const note = (...children) => h('div', {class: 'note'}, ...children);

/** @param {string} text a message of the server, which is made for terminals */
export const sentence = text =>
	text.charAt(0).toUpperCase() + text.slice(1) + (/[.!?]$/.test(text) ? '' : '.');

/** Time after which a view that could not be loaded tries again, in milliseconds. */
export const RETRY_MS = 3000;

/**
 * Says why something could not be loaded. Tries again by itself as long as that can help.
 * @param {{ message: string, isTemporary: boolean }} error
 * @param {() => unknown} retry
 */
export function failed({message, isTemporary}, retry) {
	const element = note(h('p', {}, message), button('Try again', retry));
	if (isTemporary) setTimeout(() => element.isConnected && retry(), RETRY_MS);
	return element;
}

// Formatters are expensive to make: lists use them for every row.
const COUNT = new Intl.NumberFormat('en');
const TIME = new Intl.DateTimeFormat(undefined, {dateStyle: 'medium', timeStyle: 'medium'});

/** @param {number} n */
export const count = n => COUNT.format(n);

/**
 * "1 scroll", "2 scrolls".
 * @param {number} n
 * @param {string} noun
 */
export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? '' : 's'}`;

/** @param {number} n @param {boolean} [isBinary] for a size beside a quota, which is in MiB */
export function bytes(n, isBinary) {
	const step = isBinary ? 1024 : 1000;
	if (n < step) return `${Math.round(n)} B`;
	const units = isBinary ? ['KiB', 'MiB', 'GiB', 'TiB'] : ['kB', 'MB', 'GB', 'TB'];
	let value = n / step;
	let unit = 0;
	while (value >= step - 0.5 && unit < units.length - 1) {
		value /= step;
		unit += 1;
	}
	return `${value < 9.95 ? value.toFixed(1) : Math.round(value)} ${units[unit]}`;
}

/** @param {number} seconds */
export function span(seconds) {
	if (seconds < 90) return `${Math.round(seconds)} s`;
	if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
	if (seconds < 172_800) return `${Math.round(seconds / 3600)} h`;
	return plural(Math.round(seconds / 86_400), 'day');
}

/** @param {string | number | Date} when */
export function ago(when) {
	const time = new Date(when);
	const seconds = Math.max(0, (Date.now() - time.getTime()) / 1000);
	if (seconds < 50) return 'just now';
	if (seconds < 3570) return `${Math.round(seconds / 60)} min ago`;
	if (seconds < 84_600) return `${Math.round(seconds / 3600)} h ago`;
	if (seconds < 86_400 * 14) return plural(Math.round(seconds / 86_400), 'day').concat(' ago');
	return time.toISOString().slice(0, 10);
}

/** @param {string | number | Date} when */
export function time(when) {
	const date = new Date(when);
	if (Number.isNaN(date.getTime())) return h('span', {}, '–');
	const iso = date.toISOString();
	return h('time', {datetime: iso, title: TIME.format(date)}, ago(date));
}
