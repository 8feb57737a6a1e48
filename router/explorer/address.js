// Addresses of scrolls: coordinates of nine numbers, and paths. A *prefix* names what is below it:
// '' (everything), '1.1.2', '1.1.2/3.5.8', or a folder such as 'notes/'.

export const DIMENSIONS = [
	'library',
	'shelf',
	'series',
	'collection',
	'volume',
	'book',
	'chapter',
	'section',
	'scroll'
];
export const ORIGIN = '1.1.1/1.1.1/1.1.1';
export const COMPONENT_MAX = 4_294_967_295;

/** Makes the text after it a literal path. */
const MARK = './';
/** The beginning of a named coordinate, and a whole coordinate of either kind. */
const FIRST_ARM = /^[\w-]+(\.[\w-]+){2}\//;
const ARMS = /^[\w-]+(\.[\w-]+){2}[/;][\w.-]+[/;][1-9]\d*(\.[1-9]\d*){2}$/;

/** An address without its mark. @param {string} address */
export const unmarked = address =>
	address.startsWith(MARK) ? address.slice(MARK.length) : address;

/** The slash of a mark is encoded, because URLs would lose the mark. @param {string} text */
export const encode = text =>
	(text.startsWith(MARK) ? '.%2F' : '') +
	unmarked(text).split('/').map(encodeURIComponent).join('/');

/** The text that the server takes for exactly this path or folder. @param {string} path */
export const literal = path =>
	!path || (/^[A-Za-z_][^./;%]*(\/|$)/.test(path) && !/[*;]/.test(path))
		? path
		: MARK + unmarked(path);

/** The address of a path, with a mark if it needs one. @param {string} path */
export function addressOf(path) {
	const isNumeric = /^[\d./;,]*\d[\d./;,]*$/.test(path) && !/^\d{4,}(\/\d+)+$/.test(path);
	return (isNumeric && !path.endsWith('/')) || ARMS.test(path) ? MARK + path : path;
}

/**
 * The pattern for an address or a prefix. Named coordinates are shown in folders, too, so a folder
 * that may have some gets no mark. The server refuses to change both kinds at once.
 * @param {string} address
 */
export function selector(address) {
	const mayBeNamed = address.endsWith('/') ? FIRST_ARM.test(address) : ARMS.test(address);
	const isArms = mayBeNamed || (!address.endsWith('/') && numbers(address));
	return isArms && !address.includes('*') ? address : literal(address);
}

/**
 * The folder of a path or of another folder, with its slash; '' at the top.
 * @param {string} address
 */
export function folderOf(address) {
	const path = unmarked(address);
	return path.slice(0, path.lastIndexOf('/', path.length - 2) + 1);
}

/** @param {string} path */
export const nameOf = path => unmarked(path).slice(folderOf(path).length).replace(/\/$/, '');

/** The name of a note without `.md`, or a coordinate. @param {string} address */
export const titleOf = address =>
	numbers(address) ? address : nameOf(address).replace(/(.)\.md$/i, '$1');

/** Whether an extension promises a text. @param {string} address */
export const isNoteName = address => /\.(md|mdx|markdown|txt|canvas|base)$/i.test(address);

/** @param {string} address */
export const isCanvas = address => /\.canvas$/i.test(address);

/**
 * The numbers of a coordinate or of its first arms; null for anything else.
 * @param {string} text
 * @returns {number[] | null}
 */
export function numbers(text) {
	const arms = text.trim().split(/[/;]/);
	if (arms.length > 3 || !arms.every(arm => /^\s*\d+(\s*\.\s*\d+){2}\s*$/.test(arm))) return null;
	const all = arms.flatMap(arm => arm.split('.').map(Number));
	return all.every(n => n >= 1 && n <= COMPONENT_MAX) ? all : null;
}

/** The coordinate that a text means, or null. @param {string} text */
export function coordinate(text) {
	const all = numbers(text);
	return all?.length === 9 ? all : null;
}

/** @param {number[]} all */
export function show(all) {
	const arms = [];
	for (let i = 0; i < all.length; i += 3) arms.push(all.slice(i, i + 3).join('.'));
	return arms.join('/');
}

/**
 * The prefixes that lead to an address, from '' to the one that lists it.
 * @param {string} address
 */
export function ancestors(address) {
	const all = numbers(address);
	const found = [''];
	if (all) {
		for (let i = 3; i < all.length; i += 3) found.push(show(all.slice(0, i)));
		return found;
	}
	const words = unmarked(address).replace(/\/$/, '').split('/');
	for (let i = 1; i < words.length; i += 1) found.push(`${words.slice(0, i).join('/')}/`);
	return found;
}

/**
 * Coordinates in numeric order, before paths.
 * @param {string} a
 * @param {string} b
 */
export function compare(a, b) {
	const [x, y] = [numbers(a), numbers(b)];
	if (!x || !y) return Number(!x) - Number(!y) || (a < b ? -1 : Number(a > b));
	for (let i = 0; i < 9; i += 1) {
		const difference = (x[i] ?? 0) - (y[i] ?? 0);
		if (difference) return difference;
	}
	return 0;
}

// Not a part of a longer number, word or path.
const COORDINATE =
	/https?:\/\/[^\s<>"]+|(?<![\w./;])\d+(?:\.\d+){2}[/;]\d+(?:\.\d+){2}[/;]\d+(?:\.\d+){2}(?![\w/;]|\.\d)/gu;
const WORD = /[^\s"'`()<>[\]{},;|*]+/gu;

/**
 * A word without the punctuation that follows it. A regular expression would need quadratic time
 * for a text of nothing but dots.
 * @param {string} word
 */
function bare(word) {
	let end = word.length;
	while (end && '.,;:!?)\'"]'.includes(word.charAt(end - 1))) end -= 1;
	return word.slice(0, end);
}

/**
 * Splits a text into what it says and what it points to.
 * @param {string} text
 * @param {Set<string>} known top-level folders ('notes/') and paths: only what begins with one of
 *   them is a path, so that "and/or" stays a word
 * @returns {{ text: string, address?: string, url?: string }[]}
 */
export function links(text, known) {
	/** @type {{ text: string, address?: string, url?: string }[]} */
	const parts = [];
	let end = 0;
	/** @param {number} until */
	const plain = until => {
		const rest = text.slice(end, until);
		let from = 0;
		for (const match of known.size ? rest.matchAll(WORD) : []) {
			const word = bare(match[0]);
			const [top] = word.split('/', 1);
			if (known.has(word) || (word !== top && known.has(`${top}/`))) {
				if (match.index > from) parts.push({text: rest.slice(from, match.index)});
				parts.push({text: word, address: word});
				from = match.index + word.length;
			}
		}
		if (from < rest.length) parts.push({text: rest.slice(from)});
	};
	for (const match of text.matchAll(COORDINATE)) {
		const found = match[0].startsWith('http') ? bare(match[0]) : match[0];
		const all = coordinate(found);
		if (!all && !found.startsWith('http')) continue;
		plain(match.index);
		parts.push(all ? {text: found, address: show(all)} : {text: found, url: found});
		end = match.index + found.length;
	}
	plain(text.length);
	return parts;
}

/** The note of which a scroll is a conflict copy, as a sync names them; or ''. @param {string} path */
export function originalOf(path) {
	const found = /^(.*) \(conflict \d{4}-\d\d-\d\d [\da-f]{6}(?: \d+)?\)(\.[^/]*)?$/.exec(path);
	return found ? addressOf(unmarked(`${found[1]}${found[2] ?? ''}`)) : '';
}
