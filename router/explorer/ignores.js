// Decides which files of an upload stay on this computer, as a folder's first sync does. A mistyped rule
// holds back what it evidently means. The tests share their examples with crates/apps/sync/src/privacy.

/**
 * `reading` says what is wrong with a mistyped line. It is void if the folder `head` exists.
 * @typedef {{ line: number, text: string, isNegated: boolean, reading?: string, head?: string, matches: (entry: string, inCharacters?: boolean) => boolean }} Rule
 * @typedef {{ path: string, isGit: boolean, isInRepository: boolean, meant: string, lines: string[] | null, exact: Rule[], typos: Rule[], working: Set<number>, folders: Set<string> }} RuleFile
 * @typedef {{ file: RuleFile, entry: string, exact: Rule | undefined }} Match
 */

/** Maximum length of a line that is repaired, and maximum times that one repair applies to it. */
const [LINE_LENGTH_MAX, REPEATS_MAX] = [1024, 16];
const OTHER_CASE = 'it differs in upper and lower case';
/** @type {Record<string, string>} */
const CLASSES = {
	alnum: '0-9A-Za-z',
	alpha: 'A-Za-z',
	blank: ' \t',
	cntrl: '\0-\x1f\x7f',
	digit: '0-9',
	graph: '!-~',
	lower: 'a-z',
	print: ' -~',
	punct: '!-\\/:-@\\[-`\\{-~',
	space: ' \t\n\r',
	upper: 'A-Z',
	xdigit: '0-9A-Fa-f'
};
/** A class of characters, and one of its members: a named class, a range or a character. */
const CLASS = /\[(?:[!^]|(?![!^]))(?:\]|(?!\]))(?:\[:[^\]]*:\]|\\.|(?!\[:[^\]]*:\])[^\]\\])*\]/;
const MEMBER = /\[:([^\]]*):\]|\\?(.)(?:-\\?(.))?/gsu;
const encoder = new TextEncoder();

/**
 * Why files stay on this computer, by their paths. `named` gets the files that a `!` rule names, which
 * may contain another service's credentials.
 * @param {Upload[]} files
 * @param {Typos} table
 * @param {boolean} diskIgnoresCase
 * @param {Set<string>} [named]
 */
export async function ignored(files, table, diskIgnoresCase, named = new Set()) {
	const misnamed = new RegExp(table.file_name);
	/** Those with the highest precedence come first. @type {Map<string, RuleFile[]>} */
	const byFolder = new Map();
	/** @type {Map<string, string>} */
	const reasons = new Map();
	const [repositories, caseless] = /** @type {[string[], string[]]} */ ([[], []]);
	for (const [path, file] of files.filter(([path]) => /(^|\/)\.git\/config$/.test(path))) {
		const top = path.slice(0, -'.git/config'.length);
		repositories.push(top);
		if (/^\s*ignorecase\s*(=\s*"?(true|yes|on|1)|$)/im.test((await textOf(file)) ?? ''))
			caseless.push(top);
	}
	for (const [path, file] of files) {
		const [, folder = '', name = ''] = path.match(/^(.*?)(\.git\/info\/exclude|[^/]*)$/s) ?? [];
		const isExclude = name.includes('/');
		if (!isExclude && !misnamed.test(name.toLowerCase())) continue;
		const isGit = /git/i.test(name);
		const right = isGit ? '.gitignore' : '.ranchignore';
		const meant = isExclude || name === right ? '' : right;
		if (meant && !isGit) reasons.set(path, `rename it to ${right}`);
		const lines = (await textOf(file))?.split(/\r*\n|(?<!\[)\r/).map(it => it.trimEnd()) ?? null;
		const ignoresCase = diskIgnoresCase || (isGit && caseless.some(it => folder.startsWith(it)));
		const base = folder.split('/').at(-2) ?? '';
		const rules = parse(lines ?? [], table, base, ignoresCase);
		// In a repository, git's setting decides about case: `core` does not mean `Core/`.
		const isInRepository = isGit && !meant && repositories.some(it => folder.startsWith(it));
		if (isInRepository) {
			rules.typos = rules.typos.filter(it => it.reading !== OTHER_CASE);
			rules.exact = rules.exact.filter(it => !it.text.startsWith('!./'));
		}
		const known = byFolder.get(folder) ?? [];
		const seen = {working: new Set(), folders: new Set()};
		const parsed = {path, isGit, isInRepository, meant, lines, ...rules, ...seen};
		byFolder.set(folder, name === right ? [parsed, ...known] : [...known, parsed]);
	}
	/** Each folder of a path and the file itself, with the rule files for it, innermost first. */
	const entries = (/** @type {string} */ path) => {
		/** @type {[RuleFile, number][]} */
		let found = [];
		return [...path.matchAll(/[^/]+\/?/g)].map(({0: name, index}) => {
			const own = byFolder.get(path.slice(0, index)) ?? [];
			found = [...own.map(it => /** @type {[RuleFile, number]} */ ([it, index])), ...found];
			return found.map(([file, start]) => {
				const entry = path.slice(start, index + name.length).normalize();
				return {file, entry, exact: lastMatch(file, entry)};
			});
		});
	};
	for (const [path] of files) {
		for (const {file, entry, exact} of entries(path).flat()) {
			if (exact && !exact.isNegated) file.working.add(exact.line);
			if (entry.endsWith('/')) file.folders.add(entry);
		}
	}
	const temporary = table.temporary.flatMap(text => compile(text, 0, diskIgnoresCase));
	const secretNames = table.secret_names
		.flatMap(line => line.split(' '))
		.flatMap(text => compile(text, 0, true));
	const copyNames = table.copy_names.map(text => new RegExp(text, 'i'));
	for (const [path] of files) {
		const [steps, names] = [entries(path), path.split(/(?<=\/)/)];
		const objectionTo = (/** @type {string[]} */ names, steps = entries(names.join(''))) => {
			const isSecret = () => names.some(name => secretNames.some(it => it.matches(name)));
			return steps.map((_, at) => objection(steps, at, isSecret)).find(Boolean);
		};
		const asName = (/** @type {string} */ name, /** @type {number} */ at) => {
			const own = ownersMatch(steps[at] ?? []);
			if (
				at >= Math.min(1, names.length - 1) &&
				!own?.exact &&
				temporary.some(it => it.matches(name))
			)
				return 'a temporary file';
			const end = name.endsWith('/') ? '/' : '';
			const original = originals(name.replace(/\/$/, ''), copyNames)
				.map(it => names.with(at, it + end))
				.find(it => objectionTo(it) && !isWanted(steps, at, false));
			return original && `it may be a copy of ${original.join('')}, which is left out`;
		};
		const reason = objectionTo(names, steps) ?? names.map(asName).find(Boolean);
		if (reason) reasons.set(path, reason);
		const own = ownersMatch(steps.at(-1) ?? []);
		const namesFile = (/** @type {Rule} */ it) =>
			it.isNegated && /(^|\/)(\\.|[^/*?[\\])*$/.test(it.text) && it.matches(own?.entry ?? '');
		if (own?.file.exact.some(namesFile)) named.add(path);
	}
	return reasons;
}

/**
 * As in git, `?` and `[…]` stand for one byte. Outside a repository, a character counts too.
 * @param {RuleFile} file @param {string} entry
 */
function lastMatch({exact, isInRepository}, entry) {
	const isMeant = !isInRepository && !isAscii(entry);
	const meant = isMeant ? exact.findLast(rule => rule.matches(entry, true)) : undefined;
	return meant && !meant.isNegated ? meant : exact.findLast(rule => rule.matches(entry));
}

/** The match in the ignore file of the uploaded folder itself. @param {Match[]} matches */
function ownersMatch(matches) {
	return matches.findLast(({file}) => /^([^/]+\/)?\.ranchignore$/.test(file.path));
}

/**
 * Whether the owner's `!` rule asks for a file that is left out because of one entry of its path. In an
 * allow list, and if `needsName`, the rule must name that entry or something in it.
 * @param {Match[][]} steps @param {number} at @param {boolean} needsName
 */
function isWanted(steps, at, needsName) {
	return steps.map(ownersMatch).some((own, i) => {
		const rules = own?.file.exact.filter(it => it.text !== '!*/' && it.matches(own.entry)) ?? [];
		if (i >= at && rules.some(it => it.isNegated && !/(?<!\\)\*[^/]*\/?$/.test(it.text)))
			return true;
		return !needsName && rules.length > 0 && rules.every(it => it.isNegated);
	});
}

/**
 * The rule that lists one entry of a path. Git follows the innermost rule. Any ignore file suffices, and
 * so does any file of git's if the path is named like a secret.
 * @param {Match[][]} steps @param {number} at @param {() => boolean} isSecret
 */
function objection(steps, at, isSecret) {
	let isReleased = false;
	for (const {file, entry, exact} of steps[at] ?? []) {
		const {path, lines, meant} = file;
		if (!lines) return `${path} is not readable`;
		if (file.isGit && isReleased) continue;
		// `[Private]*` lists `todo.md` only by accident.
		const counts = (/** @type {Rule} */ it) =>
			it.line >= (exact?.line ?? 0) &&
			!(it.head && file.folders.has(it.head)) &&
			(!file.working.has(it.line) || it.reading?.includes('\\['));
		const rule =
			exact && !exact.isNegated
				? exact
				: file.typos.findLast(it => (it.matches(entry) || it.matches(entry, true)) && counts(it));
		isReleased ||= file.isGit && !!exact && !meant && !isSecret();
		if (!rule) continue;
		const typo = meant ? `the file with that rule needs the name ${meant}` : rule.reading;
		if ((file.isGit || typo) && isWanted(steps, at, !file.isGit)) continue;
		const cited = `${path}:${rule.line + 1}:${lines[rule.line]}`;
		return typo ? `“${cited}” seems to mean it, but ${typo}` : `ignored by ${cited}`;
	}
}

/**
 * The names from which a tool may have made this one. A sync's own conflict copies are public.
 * @param {string} name @param {RegExp[]} copyNames
 * @returns {string[]}
 */
function originals(name, copyNames) {
	const found = new Set([name]);
	// The loop also visits the names that it adds.
	for (const copy of found) {
		if (/ \(conflict \d{4}-\d\d-\d\d [\da-f]{6}[ )]/.test(copy)) continue;
		for (const pattern of copyNames) found.add(copy.replace(pattern, '$1$2'));
	}
	return [...found].slice(1);
}

/** @param {string[]} lines @param {Typos} table @param {string} base @param {boolean} ignoresCase */
function parse(lines, table, base, ignoresCase) {
	const isRule = (/** @type {string} */ text) => text && !text.startsWith('#');
	const exact = lines.flatMap((text, line) =>
		isRule(text) ? compile(text, line, ignoresCase) : []
	);
	const typos = lines.flatMap((text, line) => [
		// The author of `[A-Z]*` has thought about case.
		...(isRule(text) && !/^!|\[/.test(text) ? compile(text, line, true, OTHER_CASE) : []),
		...repairs(text, table, base).flatMap(it => {
			const isInner = it.startsWith('/') && text.endsWith(it);
			const head = isInner ? `${text.slice(0, -it.length).replace(/^\/+/, '')}/` : '';
			const rules = compile(it, line, true, `the rule for that is “${it}”`);
			return rules.map(rule => ({...rule, head}));
		})
	]);
	return {exact, typos};
}

/** The rules that the author of a line may have meant. @param {string} line @param {Typos} table @param {string} base */
function repairs(line, table, base) {
	if (line.length > LINE_LENGTH_MAX) return [];
	// A name may begin with `#` or `!`. A comment has no wildcard.
	if (/^\s*[#!]/.test(line)) return /^.$|^# |\*/.test(line) ? [] : [`\\${line.trimStart()}`];
	let text = line;
	for (let [round, last] = [0, '']; round < REPEATS_MAX && text !== last; round += 1) {
		last = text;
		for (const [, find, to] of table.repairs) text = text.replace(new RegExp(find, 'gmu'), to);
	}
	const isBase = (/** @type {string} */ word) => base && word.toLowerCase() === base.toLowerCase();
	return text
		.split('\n')
		.filter(rule => /^[^#!]/.test(rule))
		.flatMap(rule => {
			const words = rule.split('/');
			const inner = words.flatMap((it, i) =>
				isBase(it) ? `/${words.slice(i + 1).join('/')}` : []
			);
			return [...inner.filter(it => it !== '/'), rule];
		})
		.flatMap(rule => [rule, rule.replace(/\\?\[/g, '\\[')])
		.filter(rule => rule !== line);
}

/**
 * A line in the syntax of `.gitignore`; nothing if it is empty. A folder's entry ends with `/`.
 * @param {string} text @param {number} line @param {boolean} ignoresCase @param {string} [reading]
 * @returns {Rule[]}
 */
function compile(text, line, ignoresCase, reading) {
	const isNegated = text.startsWith('!');
	const whole = text.normalize().slice(Number(isNegated)).replace(/^\.\//, '/');
	if (!whole.replace(/^\/|\/$/g, '')) return [];
	const fold = (/** @type {string} */ it) => (ignoresCase ? it.toLowerCase() : it);
	const pattern = ignoresCase ? fold(whole).replaceAll('[:upper:]', '[:lower:]') : whole;
	const [ofCharacters, ofBytes] = [expression(pattern), expression(asBytes(pattern))];
	/** @type {Rule['matches']} */
	const matches = (entry, inCharacters) =>
		inCharacters ? ofCharacters.test(fold(entry)) : ofBytes.test(asBytes(fold(entry)));
	return [{line, text, isNegated, reading, matches}];
}

/** @param {string} whole a pattern without its `!` */
function expression(whole) {
	const pattern = whole.replace(/^\/|\/$/g, '');
	const code = (/** @type {string} */ it) => it.codePointAt(0) ?? 0;
	const escaped = (/** @type {string} */ it) => `\\u{${code(it).toString(16)}}`;
	const tokens = new RegExp(`(?<=^|/)\\*\\*+(?:/|$)|\\*+|${CLASS.source}|\\\\.?|.`, 'gsu');
	const source = pattern.replace(tokens, token => {
		if (token === '?') return '[^/]';
		if (token.startsWith('*')) return token.endsWith('/') ? '(?:[^/]+/)*' : '[^/]*';
		// A backslash at the end has escaped a space.
		if (token.startsWith('\\')) return escaped(token.slice(1) || ' ');
		if (token === '[') return '(?!)';
		if (!token.startsWith('[')) return escaped(token);
		const members = token
			.replace(/^\[[!^]?|\]$/g, '')
			.replace(MEMBER, (_, name, first, last = first) => {
				if (name !== undefined) return Object.hasOwn(CLASSES, name) ? (CLASSES[name] ?? '') : '';
				return `${escaped(first)}-${escaped(code(last) < code(first) ? first : last)}`;
			});
		return `(?!/)[${/^\[[!^]/.test(token) ? '^' : ''}${members}]`;
	});
	const start = /\/./.test(whole) ? '^' : '(?:^|/)';
	const rest = /(^|\/)\*\*+$/.test(pattern) ? '.*' : '';
	const end = whole.endsWith('/') ? '/' : '/?';
	return new RegExp(`${start}${source}${rest}(?<=[^/])${end}$`, 'su');
}

/** @param {string} text */
function isAscii(text) {
	return /^\p{ASCII}*$/u.test(text);
}

/** A character for each byte of a text in UTF-8. @param {string} text */
function asBytes(text) {
	return isAscii(text)
		? text
		: Array.from(encoder.encode(text), it => String.fromCharCode(it)).join('');
}

/** The text of a file in UTF-8, or in UTF-16 with a mark; `null` if it is not readable. @param {Blob} file */
async function textOf(file) {
	const content = await file.arrayBuffer().catch(() => null);
	if (!content) return null;
	const mark = new Uint8Array(content).slice(0, 2).join();
	const encoding = {'255,254': 'utf-16le', '254,255': 'utf-16be'}[mark];
	return new TextDecoder(encoding).decode(content);
}
