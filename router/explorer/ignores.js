// Applies the ignore files among the files of an upload, as a folder's first sync does. A mistyped rule
// holds back what it evidently means. The tests share their examples with crates/apps/sync/src/privacy.

/**
 * `reading` says what is wrong with a mistyped line. It is void if the folder `head` exists.
 * @typedef {{ line: number, isNegated: boolean, reading?: string, head?: string, matches: (entry: string) => boolean }} Rule
 * @typedef {{ path: string, isGit: boolean, meant: string, lines: string[] | null, exact: Rule[], typos: Rule[], working: Set<number>, folders: Set<string> }} RuleFile
 */

/** Maximum length of a line that is repaired, and maximum times that one repair applies to it. */
const [LINE_LENGTH_MAX, REPEATS_MAX] = [1024, 16];
const OTHER_CASE = 'it differs in upper and lower case';
/** @type {Record<string, string>} */
const CLASSES = {
	alnum: '0-9A-Za-z',
	alpha: 'A-Za-z',
	blank: ' \t',
	digit: '0-9',
	lower: 'a-z',
	space: ' \t\r',
	upper: 'A-Z',
	xdigit: '0-9A-Fa-f'
};

/**
 * Why files stay on this computer, by their paths.
 * @param {Upload[]} files
 * @param {Typos} table
 * @param {boolean} diskIgnoresCase
 */
export async function ignored(files, table, diskIgnoresCase) {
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
		if (isGit && !meant && repositories.some(it => folder.startsWith(it)))
			rules.typos = rules.typos.filter(it => it.reading !== OTHER_CASE);
		const known = byFolder.get(folder) ?? [];
		const parsed = {path, isGit, meant, lines, ...rules, working: new Set(), folders: new Set()};
		byFolder.set(folder, name === right ? [parsed, ...known] : [...known, parsed]);
	}
	if (!byFolder.size) return reasons;
	/** Each folder of a path and the file itself, with the rule files for it, innermost first. */
	const entries = (/** @type {string} */ path) => {
		/** @type {[RuleFile, number][]} */
		let found = [];
		return [...path.matchAll(/[^/]+\/?/g)].map(({0: name, index}) => {
			const own = byFolder.get(path.slice(0, index)) ?? [];
			found = [...own.map(it => /** @type {[RuleFile, number]} */ ([it, index])), ...found];
			return found.map(([file, start]) => {
				const entry = path.slice(start, index + name.length).normalize();
				return {file, entry, exact: file.exact.findLast(rule => rule.matches(entry))};
			});
		});
	};
	for (const [path] of files) {
		for (const {file, entry, exact} of entries(path).flat()) {
			if (exact && !exact.isNegated) file.working.add(exact.line);
			if (entry.endsWith('/')) file.folders.add(entry);
		}
	}
	for (const [path] of files) {
		const reason = entries(path).map(objection).find(Boolean);
		if (reason) reasons.set(path, reason);
	}
	return reasons;
}

/**
 * The rule that lists one entry. Git follows the innermost rule, and any ignore file suffices.
 * @param {{ file: RuleFile, entry: string, exact: Rule | undefined }[]} matches
 */
function objection(matches) {
	const top = matches.findLast(({file}) => !file.isGit && !file.meant);
	// The owner's `!` rule with a name overrides git's rules, and those that are mistyped.
	const isWanted = top?.exact?.isNegated && !top.file.lines?.[top.exact.line]?.includes('*');
	let isReleased = isWanted;
	for (const {file, entry, exact} of matches) {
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
				: file.typos.findLast(it => it.matches(entry) && counts(it));
		isReleased ||= file.isGit && !!exact && !meant;
		if (!rule || (isWanted && (meant || rule.reading) && rule.line !== top?.exact?.line)) continue;
		const cited = `${path}:${rule.line + 1}:${lines[rule.line]}`;
		const typo = meant ? `the file with that rule needs the name ${meant}` : rule.reading;
		return typo ? `“${cited}” seems to mean it, but ${typo}` : `ignored by ${cited}`;
	}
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
 * A line in the syntax of `.gitignore`; nothing if it is invalid. A folder's entry ends with `/`.
 * @param {string} text @param {number} line @param {boolean} ignoresCase @param {string} [reading]
 * @returns {Rule[]}
 */
function compile(text, line, ignoresCase, reading) {
	const isNegated = text.startsWith('!');
	const whole = text.normalize().slice(Number(isNegated)).replace(/^\.\//, '/');
	const pattern = whole.replace(/^\/|\/$/g, '');
	const escaped = (/** @type {string} */ it) => `\\u{${it.codePointAt(0)?.toString(16)}}`;
	const tokens = /(?<=^|\/)\*\*+(?:\/|$)|\*+|\[[!^]?\]?(?:\[:\w+:\]|\\.|[^\]])*\]|\\.?|./gsu;
	const source = pattern.replace(tokens, token => {
		if (token === '?') return '[^/]';
		if (token.startsWith('*')) return token.endsWith('/') ? '(?:[^/]+/)*' : '[^/]*';
		// A backslash at the end has escaped a space.
		if (token.startsWith('\\')) return escaped(token.slice(1) || ' ');
		if (token === '[') return '(?!)';
		if (!token.startsWith('[')) return escaped(token);
		const members = token
			.replace(/^\[[!^]?|\]$/g, '')
			.replace(/\[:(\w+):\]/g, (all, name) => CLASSES[name] ?? all)
			.replace(/\\(.)|[^-]/gsu, (all, inner) => escaped(inner ?? all));
		return `(?!/)[${/^\[[!^]/.test(token) ? '^' : ''}${members}]`;
	});
	const start = /\/./.test(whole) ? '^' : '(?:^|/)';
	const rest = /(^|\/)\*\*+$/.test(pattern) ? '.*' : '';
	const end = whole.endsWith('/') ? '/' : '/?';
	try {
		const flags = ignoresCase ? 'sui' : 'su';
		const expression = new RegExp(`${start}${source}${rest}(?<=[^/])${end}$`, flags);
		return pattern ? [{line, isNegated, reading, matches: entry => expression.test(entry)}] : [];
	} catch {
		return [];
	}
}

/** The text of a file in UTF-8, or in UTF-16 with a mark; `null` if it is not readable. @param {Blob} file */
async function textOf(file) {
	const content = await file.arrayBuffer().catch(() => null);
	if (!content) return null;
	const mark = new Uint8Array(content).slice(0, 2).join();
	const encoding = {'255,254': 'utf-16le', '254,255': 'utf-16be'}[mark];
	return new TextDecoder(encoding).decode(content);
}
