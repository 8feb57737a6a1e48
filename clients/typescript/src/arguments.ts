// Checks arguments at run time. JavaScript has no compiler to find a misspelt option, and an empty
// value may be an unset variable, so neither may select a default.

/** The options that name something. They may be absent, but not null or blank. */
const NAMING = ['url', 'key', 'context', 'phext', 'toPhext', 'at', 'until', 'idempotencyKey'];
/** The options whose absence widens a change, so that null must not stand for it. */
const LIMITING = ['by', 'dryRun', 'ifRevision'];
/** What a header carries unchanged. */
const IDEMPOTENCY_KEY = /^(?! )[ -~]{1,255}(?<! )$/;

/** Returns a value unless it is null or blank. */
export function named<T>(what: string, value: T): T {
  if (value === null || (typeof value === 'string' && !value.trim())) {
    throw new TypeError(
      `${what} is ${value === null ? null : 'empty'}: give it a value or omit it`,
    );
  }
  return value;
}

/** Refuses options other than `known`. A call compiles only if `known` covers the options' type. */
export function checkOptions<T extends object, const Name extends string>(
  options: T,
  known: readonly Name[] & ([keyof T] extends [Name] ? unknown : never),
): void {
  if (typeof options !== 'object' || options === null) {
    throw new TypeError(`the options must be an object with any of ${known.join(', ')}`);
  }
  for (const [name, value] of Object.entries(options)) {
    if (!known.includes(name as Name)) {
      throw new TypeError(`unknown option "${name}"; there are: ${known.join(', ')}`);
    }
    if (NAMING.includes(name) || (value === null && LIMITING.includes(name))) named(name, value);
    if (name === 'idempotencyKey' && value !== undefined) checkKey(value);
  }
}

function checkKey(key: unknown): void {
  if (typeof key === 'string' && IDEMPOTENCY_KEY.test(key)) return;
  const rule = 'up to 255 printable ASCII characters, without a space at either end';
  throw new TypeError(`idempotencyKey must be ${rule}`);
}

/** Returns a string, or decodes UTF-8. `fetch` would send an object as `[object Object]`. */
export function checkedText(text: unknown): string {
  if (typeof text === 'string') return text;
  if (ArrayBuffer.isView(text) || text instanceof ArrayBuffer) {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(text as ArrayBuffer);
  }
  const found = text === null ? null : typeof text;
  throw new TypeError(`the text must be a string or bytes, not ${found}`);
}
