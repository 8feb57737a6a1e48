// Tags and aliases among the properties of a note. The router parses the front matter.

/**
 * The items of a list, or a single text. Older vaults have `tags: a b` and `aliases: A, B`.
 * @param {Property} property
 */
export function propertyValue([name, value]) {
	if (typeof value !== 'string') return value.filter(Boolean);
	const separator = isTags(name) ? /[\s,]+/ : isAliases(name) && /,\s*/;
	return separator ? value.split(separator).filter(Boolean) : value;
}

/** @param {string} name */
export const isTags = name => /^tags?$/i.test(name);
/** @param {string} name */
const isAliases = name => /^alias(es)?$/i.test(name);

/** The other names of a note. @param {Pick<Client, 'json'>} client @param {string} text */
export async function aliasesOf(client, text) {
	const [body] = /^\ufeff?---.{0,60000}?\n---[ \t\r]*(?:\n|$)/s.exec(text) ?? [];
	/** @type {{ properties?: Property[] }} */
	const {properties = []} = body ? await client.json('markdown', {method: 'POST', body}) : {};
	return properties.filter(([name]) => isAliases(name)).flatMap(propertyValue);
}

/** A regular expression for what precedes a property's name: indentation, or an opening brace. */
const LINE_START = '(?m:^)(?: *|\\{.*)';

/** Escapes a text for a regular expression. @param {string} text */
export const quote = text => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');

/**
 * A regular expression for a property whose value or list contains one of some texts.
 * @param {string} name a regular expression
 * @param {string[]} texts
 */
export const propertyPattern = (name, texts) =>
	`${LINE_START}${name}:(?:.*\\n *-)*.*(?:${texts.map(quote).join('|')})`;

/** A regular expression for a tag and those below it. @param {string} name */
export function tagPattern(name) {
	const list = `${LINE_START}tags?:(?:.*\\n *-)*(?:.*[ ,"'\\[#])?`;
	return `(?:(?:^|\\s)#|${list})${quote(name)}(?:[\\s/,.;:!?"'\\])}]|$)`;
}
