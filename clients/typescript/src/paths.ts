// Paths and coordinates, the addresses of scrolls. The rules are those of the server
// (`proto/src/coordinate` in Ranch's repository). Both are tested with the same examples, in
// `clients/vectors.json`.

const COMPONENT_MAX = 2 ** 32 - 1;
const ARM_COMPONENTS_MAX = 16;
const WORDS_MAX = 32;
const WORD_BYTES_MAX = 255;
const PATH_BYTES_MAX = 1024;

const ARM_SEPARATOR = /[/;]/;
const ESCAPE = /%(2F|3B|2E|2A|20)/gi;
const NAME = /^[A-Za-z0-9_][A-Za-z0-9_-]{0,63}$/;
const MARK = './';
const DATE = /^\/?\d{4,}(\/\d+)+$/;
/** A first word with which no pattern of coordinates begins. */
const PLAIN = /^[A-Za-z_][^./;%]*(\/|$)/;
const NUMBER = /^\d+$/;
const BLANKS = /^[ \t\n\f\r]+|[ \t\n\f\r]+$/g;
const WHITE_SPACE = /^\p{White_Space}+|\p{White_Space}+$/gu;
const NUMERIC = /^(?:\p{N}|[./;,\\+*]|\p{White_Space}|(?<!\p{N})-)*$/u;

/**
 * Encodes a path, coordinate or pattern for a URL. Refuses `.` and `..`, because URLs lose them on
 * their way: the request would go to another endpoint.
 */
export function encode(path: string): string {
  const given = [MARK, '/'].find((mark) => path.startsWith(mark)) ?? '';
  const rest = path.slice(given.length);
  // The slash of a mark is encoded, because URLs would lose the mark.
  const mark = given === '/' && literal(rest) === rest ? '' : encodeURIComponent(given);
  const words = rest.split('/');
  if (words.length === 1 && !words[0]) throw new TypeError(`malformed path "${path}": it is empty`);
  for (const word of words) {
    if (word === '.' || word === '..') {
      throw new TypeError(`malformed path "${path}": "${word}" stands for a folder, not a name`);
    }
  }
  return mark + words.map(encodeURIComponent).join('/');
}

/**
 * The address or pattern that means exactly this path or folder. Use it for names that come from
 * users or files: `a*`, `1.2` and `5` get the prefix `./`.
 */
export function literal(name: string): string {
  return PLAIN.test(name) && !/[*;]/.test(name) ? name : MARK + name;
}

/**
 * The spelling in which the server names a scroll. Two texts refer to the same scroll if, and only
 * if, their canonical forms are equal: `01.1.1;1.1.1;1.1.1` and `1.1.1/1.1.1/1.1.1` do, `issue/7` and
 * `issue/07` do not. Throws a `TypeError` for a text that is no address.
 */
export function canonical(path: string): string {
  if (path.startsWith(MARK)) {
    const text = path.slice(MARK.length).normalize('NFC');
    check(path, text);
    const [printed, isCoordinate] = named(text) ?? [text, false];
    return printed === text && !isCoordinate && !isMalformed(decoded(text)) ? text : MARK + text;
  }
  const numbers = numeric(decoded(path));
  if (numbers) return numbers;
  if (isMalformed(decoded(path))) throw malformed(path);
  const text = path.replace(/^\//, '').normalize('NFC');
  const found = named(text);
  if (found === null) check(path, text);
  return found?.[0] ?? text;
}

/** Whether a text is blank, or was probably meant as a numeric coordinate. */
function isMalformed(text: string): boolean {
  const words = text.split('/').map((word) => word.replace(WHITE_SPACE, ''));
  if (words.every((word) => ['', '.', '..'].includes(word))) return true;
  return NUMERIC.test(text) && /\p{N}/u.test(text) && !DATE.test(text);
}

function malformed(path: string, fault = ''): TypeError {
  return new TypeError(
    `malformed coordinate "${path.slice(0, 80)}": ${fault}expected nine numbers like ` +
      '1.1.1/1.1.1/1.1.1, a named form like agent.1.1/notes.x.1/1.1.1, or a path like notes/todo',
  );
}

/** Decodes the few characters that the server decodes in coordinates. */
function decoded(text: string): string {
  return text.replace(ESCAPE, decodeURIComponent);
}

/** Normalizes a number or a name; null for anything else. */
function component(text: string): string | null {
  const word = text.replace(BLANKS, '');
  if (!NUMBER.test(word)) return NAME.test(word) ? word : null;
  const number = Number(word);
  return number >= 1 && number <= COMPONENT_MAX ? String(number) : null;
}

function components(texts: string[]): string[] | null {
  const known = texts.map(component).filter((part) => part !== null);
  return known.length === texts.length && known.length <= ARM_COMPONENTS_MAX ? known : null;
}

function numeric(text: string): string | null {
  const arms = text.split(ARM_SEPARATOR).map((arm) => components(arm.split('.')));
  const isNumeric = arms.every(
    (arm) => arm?.length === 3 && arm.every((part) => NUMBER.test(part)),
  );
  return arms.length === 3 && isNumeric ? arms.map((arm) => arm?.join('.')).join('/') : null;
}

/**
 * How named arms are printed, and whether they are a coordinate and not a path; null if the text is
 * a path of its own.
 */
function named(text: string): [string, boolean] | null {
  const unescaped = decoded(text);
  const parts = unescaped.split(ARM_SEPARATOR);
  let arms: (string[] | null)[];
  if (unescaped.includes('.')) {
    if (parts.length !== 3) return null;
    arms = parts.map((part) => components(part.split('.')));
  } else {
    const words = components(parts);
    if (!words?.[1] || NUMBER.test(words[0] ?? '')) return null;
    arms = [['1', '1'], words, ['1', '1', '1']];
  }
  const [root, words, end] = arms;
  if (!root || !words || !end) return null;
  if ([...root, ...words, ...end].every((part) => NUMBER.test(part))) return null;
  for (const arm of [words, end]) while (arm.length < 3) arm.push('1');
  const inArms = [root, words, end].map((arm) => arm.join('.')).join('/');
  if (root.length === 3) {
    const isCoordinate = end.length === 3 && end.every((part) => NUMBER.test(part));
    const isShort = isCoordinate && parts[2]?.replace(/[ \t\n\f\r]+$/, '') === end.join('.');
    return isShort || parts.join('/') === inArms ? [inArms, isCoordinate] : null;
  }
  let printed = inArms;
  const isPath = root.join('.') === '1.1' && end.join('.') === '1.1.1';
  if (isPath && !NUMBER.test(words[0] ?? '')) {
    const isPadded = words.length === 3 && words[2] === '1';
    printed = (isPadded ? words.slice(0, 2) : words).join('/');
  }
  return text === printed || text === inArms ? [printed, false] : null;
}

function check(path: string, text: string): void {
  const length = (part: string) => new TextEncoder().encode(part).length;
  if (length(text) > PATH_BYTES_MAX) {
    throw malformed(path, `it is longer than ${PATH_BYTES_MAX} bytes; `);
  }
  const words = text.split('/');
  if (words.length > WORDS_MAX) throw malformed(path, `it has more than ${WORDS_MAX} words; `);
  for (const [index, word] of words.entries()) {
    const quoted = `the word "${word.slice(0, 80)}"`;
    if (!word) throw malformed(path, `word ${index + 1} is empty; `);
    if (word === '.' || word === '..') {
      throw malformed(path, `${quoted} stands for a folder, not for a name; `);
    }
    if (/\p{Cc}/u.test(word)) throw malformed(path, `${quoted} contains a control character; `);
    if (length(word) > WORD_BYTES_MAX) {
      throw malformed(path, `${quoted} is longer than ${WORD_BYTES_MAX} bytes; `);
    }
  }
}
