// Shows a canvas (https://jsoncanvas.org) as a note: the list of its files and web pages, and then
// its cards. Each group is a section.

import {nameOf, titleOf} from './address.js';

/** @typedef {{ type: string, x: number, y: number, width: number, height: number }} Box */
/** @typedef {Box & Record<'file' | 'subpath' | 'url' | 'text' | 'label', unknown>} CanvasNode */

/** Groups that get a section. Finding the group of each node takes a step for each of them. */
const GROUPS_MAX = 200;

/** Text that Markdown shows as it is. @param {unknown} text */
const plain = text =>
	String(text)
		.replace(/\s+/g, ' ')
		.replace(/[!-/:-@[-`{-~]/g, '\\$&');

/** @param {unknown} label @param {string} url */
const item = (label, url) =>
	`- [${plain(label)}](<${url.replace(/[<>\\\r\n]/g, encodeURIComponent).replaceAll('&', '\\&')}>)`;

/** @param {Box} group @param {Box} node */
const contains = (group, {x, y, width, height}) =>
	group.x <= x &&
	group.y <= y &&
	x + width <= group.x + group.width &&
	y + height <= group.y + group.height;

/** @param {CanvasNode[]} nodes @param {(path: string) => string} find */
function section(nodes, find) {
	const items = nodes.flatMap(({type, file, subpath, url}) => {
		if (type === 'link' && typeof url === 'string') return [item(url, url)];
		if (type !== 'file' || typeof file !== 'string') return [];
		const heading = typeof subpath === 'string' ? subpath.replace(/^#/, '') : '';
		const target = [`/${find(file)}`, heading].map(part =>
			part.replace(/[%#]/g, encodeURIComponent)
		);
		return [item([titleOf(file), heading].filter(Boolean).join(' › '), target.join('#'))];
	});
	const cards = nodes.flatMap(({type, text}) =>
		type === 'text' && typeof text === 'string' ? [text.replace(/^/gm, '> ')] : []
	);
	return [items.join('\n'), ...cards];
}

/**
 * The Markdown for a canvas; null if the text is no canvas.
 * @param {string} address
 * @param {string} text
 * @param {(path: string) => string} find returns the address of a file of the canvas
 */
export function canvasAsMarkdown(address, text, find) {
	/** @type {CanvasNode[]} */
	let nodes;
	try {
		nodes = (JSON.parse(text.replace(/^\ufeff/, '')).nodes ?? []).filter(Boolean);
	} catch {
		return null;
	}
	nodes.sort((a, b) => a.y - b.y || a.x - b.x);
	const groups = nodes.filter(({type}) => type === 'group').slice(0, GROUPS_MAX);
	/** @type {Map<CanvasNode | undefined, CanvasNode[]>} */
	const members = new Map([undefined, ...groups].map(group => [group, []]));
	for (const node of nodes)
		members.get(groups.findLast(group => contains(group, node)))?.push(node);
	const blocks = [...members].flatMap(([group, own]) => [
		group ? `## ${plain(group.label ?? 'Group')}` : `# ${plain(nameOf(address))}`,
		...section(own, find)
	]);
	return blocks.filter(Boolean).join('\n\n');
}
