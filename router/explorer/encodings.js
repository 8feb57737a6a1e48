// Decodes the bytes of a file that should be a text.

/**
 * UTF-16 if the bytes begin with its mark, and otherwise UTF-8.
 * @param {Uint8Array} content
 */
const encodingOf = content =>
	({'255,254': 'UTF-16LE', '254,255': 'UTF-16BE'})[content.subarray(0, 2).join()] ?? 'UTF-8';

/**
 * The text without its byte order mark; null if the bytes are invalid.
 * @param {Uint8Array} content
 * @param {string} encoding
 */
export function decode(content, encoding = encodingOf(content)) {
	try {
		return new TextDecoder(encoding, {fatal: true}).decode(content);
	} catch {
		return null;
	}
}

/** Takes invalid bytes for Latin-1. This is only for showing them. @param {Uint8Array} content */
export function guess(content) {
	const text = decode(content);
	return text === null
		? {text: new TextDecoder('latin1').decode(content), encoding: 'Latin-1'}
		: {text, encoding: encodingOf(content)};
}
