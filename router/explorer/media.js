// Shows pictures, sound and video, and downloads files. An element cannot send the key, so the page
// fetches the bytes and gives them a URL.
//
// A `blob:` URL has the origin of the page, and the user can open it in a tab. So its type never comes
// from the server or the file: it is one of the types below, which cannot run scripts. SVG can, and
// gets a `data:` URL, which has no origin.

import {encode, nameOf} from './address.js';
import {HASH} from './client.js';
import {h} from './dom.js';
import {load} from './load.js';

/** @type {Record<string, string>} */
const TYPES = {
	avif: 'image/avif',
	bmp: 'image/bmp',
	gif: 'image/gif',
	jpeg: 'image/jpeg',
	jpg: 'image/jpeg',
	png: 'image/png',
	svg: 'image/svg+xml',
	webp: 'image/webp',
	flac: 'audio/flac',
	m4a: 'audio/mp4',
	mp3: 'audio/mpeg',
	ogg: 'audio/ogg',
	wav: 'audio/wav',
	mov: 'video/mp4',
	mp4: 'video/mp4',
	ogv: 'video/ogg',
	webm: 'video/webm'
};
/** Bytes of files that are kept for the next note that shows them. */
const CACHE_BYTES_MAX = 128 << 20;
/** Browsers have six connections to a server, and the page needs some for its other requests. */
const LANES = 3;

/** The type under which a file is shown, or ''. @param {string} address */
export function typeOf(address) {
	const [, ending = ''] = /\.(\w+)$/.exec(address.toLowerCase()) ?? [];
	return Object.hasOwn(TYPES, ending) ? (TYPES[ending] ?? '') : '';
}

/** The extension for a type that can be shown. @param {string} type */
export const endingOf = type => Object.keys(TYPES).findLast(ending => TYPES[ending] === type);

/** @param {Blob} blob @returns {Promise<string>} */
const dataUrl = blob =>
	new Promise((resolve, reject) => {
		const reader = new FileReader();
		reader.onload = () => resolve(String(reader.result));
		reader.onerror = reject;
		reader.readAsDataURL(blob);
	});

export class Media {
	#client;
	/** The least recently used first. @type {Map<string, Promise<{ url: string, size: number }>>} */
	#cache = new Map();
	#cachedBytes = 0;
	#lanes = Array.from({length: LANES}, () => Promise.resolve());

	/** @param {Client} client */
	constructor(client) {
		this.#client = client;
	}

	/**
	 * Runs a download after earlier ones, unless the user has left by then.
	 * @param {() => Promise<void>} work
	 * @param {AbortSignal} signal
	 */
	queue(work, signal) {
		const done = Promise.resolve(this.#lanes.shift()).then(() =>
			signal.aborted ? undefined : work()
		);
		this.#lanes.push(done.catch(() => {}));
		return done;
	}

	/** @type {(p: string, address: string, at?: number) => string} */
	#key = (p, address, at = 0) => [this.#client.scope, p, address, at].join('\n');

	/** @param {string} p @param {string} address */
	changed(p, address) {
		this.#forget(this.#key(p, address));
	}

	clear() {
		for (const key of [...this.#cache.keys()]) this.#forget(key);
	}

	/** @param {string} key */
	async #forget(key) {
		const entry = this.#cache.get(key);
		this.#cache.delete(key);
		const {url = '', size = 0} = (await entry?.catch(() => {})) ?? {};
		this.#cachedBytes -= size;
		// An element may be about to load it.
		if (size) setTimeout(() => URL.revokeObjectURL(url), 10_000);
	}

	/** @type {(p: string, address: string, at: number | undefined, type: string) => Promise<Blob>} */
	async #fetch(p, address, at, type) {
		const response = await this.#client.request(`files/${encode(address)}`, {params: {p, at}});
		const blob = new Blob([await response.blob()], {type});
		if (!response.headers.has(HASH)) {
			const params = {p, at: response.headers.get('x-ranch-revision')};
			await (await load('transfer.js')).verifyParts(this.#client, address, params, blob);
		}
		return blob;
	}

	/**
	 * A preview of a note that is stored as a file. It names the encoding, which may be a guess.
	 * @param {string} p
	 * @param {string} address
	 * @param {{ at?: number }} options
	 */
	async text(p, address, {at}) {
		const blob = await this.#fetch(p, address, at, 'application/octet-stream');
		const {guess} = await load('encodings.js');
		const {text, encoding} = guess(new Uint8Array(await blob.arrayBuffer()));
		const cause = encoding === 'UTF-8' ? 'has control characters' : 'is not in UTF-8';
		const hint = `This note ${cause}, so it cannot be edited or searched. It is shown as ${encoding}.`;
		return h('div', {}, h('p', {class: 'cut'}, hint), h('pre', {class: 'source'}, text));
	}

	/**
	 * The element for a file that has a `typeOf`.
	 * @param {string} p
	 * @param {string} address
	 * @param {{ at?: number, label?: string }} options `at` is a revision
	 */
	async element(p, address, {at, label = nameOf(address)}) {
		const [key, type] = [this.#key(p, address, at), typeOf(address)];
		const get = async () => {
			const blob = await this.#fetch(p, address, at, type);
			const url = type === TYPES.svg ? await dataUrl(blob) : URL.createObjectURL(blob);
			this.#cachedBytes += blob.size;
			return {url, size: blob.size};
		};
		const entry = this.#cache.get(key) ?? get();
		this.#cache.delete(key);
		this.#cache.set(key, entry);
		const {url: src} = await entry.catch(error => {
			this.#cache.delete(key);
			throw error;
		});
		for (const old of this.#cache.keys()) {
			if (this.#cachedBytes <= CACHE_BYTES_MAX || old === key) break;
			await this.#forget(old);
		}
		if (!type.startsWith('image/')) {
			return h(type[0] === 'a' ? 'audio' : 'video', {src, controls: true, 'aria-label': label});
		}
		const picture = h('img', {src, alt: label});
		await new Promise((resolve, reject) =>
			Object.assign(picture, {onload: resolve, onerror: reject})
		);
		return picture;
	}

	/** @param {string} p @param {string} address @param {number | undefined} at */
	async download(p, address, at) {
		const href = URL.createObjectURL(await this.#fetch(p, address, at, 'application/octet-stream'));
		const name = nameOf(address);
		const download = /\.[a-z]\w*$/i.test(name)
			? name
			: `${p}-${address.replace(/[/\\]/g, '-')}.txt`;
		h('a', {href, download}).click();
		setTimeout(() => URL.revokeObjectURL(href), 60_000);
	}
}
