// Recognizes credentials and Ranch's own data before they leave the browser. The commands apply the
// same rules; crates/base/api/src/secrets.rs describes their fields.

import {loadJson} from './load.js';

/** Minimum characters of a key that is also found within a text. */
const KEY_MIN = 16;
/** Bytes that are searched at once, and those that the next search repeats. No secret is longer. */
const [PIECE_BYTES, OVERLAP_BYTES] = [4 << 20, 16 << 10];
const ENTITIES = new Map(Object.entries({'&quot;': '"', '&lt;': '<', '&gt;': '>'}));

export class Secrets {
	#rules;
	#key;

	/** @param {SecretRules} rules @param {string} key one that may have any form */
	constructor(rules, key) {
		this.#rules = rules;
		this.#key = key;
	}

	/** @param {string} key */
	static async load(key) {
		return new Secrets(await loadJson('secrets.json'), key);
	}

	/** Finds only what is certainly a credential of Ranch. */
	withoutGuesses() {
		const contents = this.#rules.contents.filter(rule => !rule.guess);
		return new Secrets({...this.#rules, contents}, this.#key);
	}

	/** As `inFile`, piece by piece. @param {string} path @param {Blob} file */
	async inBlob(path, file) {
		for (let start = 0, lines = 0; start < file.size; start += PIECE_BYTES) {
			const piece = await file.slice(start, start + PIECE_BYTES + OVERLAP_BYTES).arrayBuffer();
			const found = this.inFile(path, piece, lines);
			if (found || start + piece.byteLength === file.size) return found;
			lines += narrowed(piece.slice(0, PIECE_BYTES)).split('\n').length - 1;
		}
		return '';
	}

	/** Why a file must not be uploaded, or ''. @param {string} path @param {ArrayBuffer} content */
	inFile(path, content, linesBefore = 0) {
		const [name, text] = [nameOf(path).toLowerCase(), narrowed(content)];
		const texts = [...new Set([text, text.replace(new RegExp(this.#rules.escape, 'g'), decoded)])];
		/** @type {(what: string, text: string, at: number) => string} */
		const found = (what, text, at) =>
			`contains ${what} in line ${linesBefore + text.slice(0, at).split('\n').length}`;
		for (const rule of this.#rules.contents) {
			if (!name.match(rule.name ?? '') || (rule.except && name.match(rule.except))) continue;
			for (const reading of rule.context ? [text] : texts) {
				const at = this.#find(rule, reading);
				if (at >= 0) return found(rule.what, reading, at);
			}
		}
		const key = this.#key;
		const known = texts.find(it =>
			key.length < KEY_MIN ? key && it.trim() === key : it.includes(key)
		);
		return known ? found('a key of Ranch', known, known.indexOf(key)) : '';
	}

	/** The offset of the first secret, or -1. @param {SecretRule} rule @param {string} text */
	#find(rule, text) {
		for (const match of text.matchAll(new RegExp(inAllEncodings(rule.pattern), 'g'))) {
			const key = match[1] ?? match[0];
			if (rule.unless?.some(name => key.match(this.#rules.placeholders[name] ?? ''))) continue;
			const hasContext = text.match(inAllEncodings(rule.context ?? ''));
			return hasContext ? match.index + match[0].indexOf(key) : -1;
		}
		return -1;
	}

	/** What each folder with Ranch's own data is, by its path with a `/`. @param {Upload[]} files */
	async folders(files) {
		const paths = new Set(files.map(([path]) => path));
		/** @type {Map<string, string>} */
		const folders = new Map();
		for (const [path, file] of files) {
			const marker = this.#rules.folders.find(marker => marker.file === nameOf(path));
			const content =
				marker &&
				(await file
					.slice(0, 4096)
					.arrayBuffer()
					.catch(() => null));
			if (!marker || !content || !narrowed(content).match(marker.pattern)) continue;
			const folder = path.slice(0, -marker.file.length);
			const parent = folder.replace(/[^/]*\/$/, '');
			const hasParent = marker.parent_file && paths.has(parent + marker.parent_file);
			folders.set(hasParent ? parent : folder, marker.what);
		}
		return folders;
	}
}

/** @param {string} path */
function nameOf(path) {
	return path.slice(path.lastIndexOf('/') + 1);
}

/** The printable character of an escape, `\r` for a line break, or a space. @param {string} text */
function decoded(text) {
	const bare = text.replace(/^\\+/, '');
	const [, hex, decimal] = bare.match(/^(?:[ux%=]|&#x)([\da-fA-F]+);?$|^&#(\d+);$/) ?? [];
	const code = hex ? parseInt(hex, 16) : Number(decimal);
	if (/^(?:[nr]$|<.)/.test(bare) || code === 10 || code === 13) return '\r';
	if (code > 32 && code < 127) return String.fromCharCode(code);
	return ENTITIES.get(bare) ?? (bare.length === 1 && bare !== 't' ? bare : ' ');
}

/** Lets a pattern's characters outside ASCII match a `narrowed` text. @param {string} pattern */
function inAllEncodings(pattern) {
	/** @type {(bytes: number[]) => string} */
	const escaped = bytes =>
		bytes.map(byte => (byte ? `\\x${byte.toString(16).padStart(2, '0')}` : '')).join('');
	return pattern.replace(/[\u0080-\uffff]/g, character => {
		const [high, low] = [character.charCodeAt(0) >> 8, character.charCodeAt(0) & 0xff];
		const utf8 = [...new TextEncoder().encode(character)];
		return `(?:${escaped(utf8)}|${escaped([low, high])}|${escaped([high, low])})`;
	});
}

/** A character for each byte, without the byte order mark and the zeros of UTF-16. @param {ArrayBuffer} content */
function narrowed(content) {
	const bytes = new Uint8Array(content);
	// A decoder for Latin-1 would give other numbers to the bytes from 0x80 to 0x9f.
	const units = new Uint16Array(bytes.includes(0) ? bytes.filter(Boolean) : bytes);
	const text = new TextDecoder('utf-16le').decode(units);
	return text.replace(/^(\xef\xbb\xbf|\xff\xfe|\xfe\xff)/, '');
}
