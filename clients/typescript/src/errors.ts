// Errors of requests.

const PROBLEM = 'urn:ranch:error:';
const CHECK_URL = 'check `url` or $RANCH_URL';
/** Maximum characters of another server's text in a message. */
const QUOTED_MAX = 200;

/** An answer that arrived completely. */
export interface Answer {
  /** 0 for a redirect in a browser. */
  status: number;
  headers: Headers;
  text: string;
  bytes?: Uint8Array;
  /** The number of routes, if the client has left this router. */
  routeCount?: number;
}

/** What an answer says about an error (RFC 9457). */
export interface Problem {
  type?: string;
  title?: string;
  detail?: string;
  field?: string;
  failed?: number;
  revision?: number;
}

/** A request was refused, or got no answer. */
export class RanchError extends Error {
  override name = 'RanchError';
  /** The HTTP status, 0 without an answer. */
  readonly status: number;
  /** The server's name of the error, such as `quota-exceeded`. */
  readonly kind: string;
  /** The parameter at fault. */
  readonly field: string | undefined;
  /** Index of the operation that made a batch fail. */
  readonly failed: number | undefined;
  /** The current revision, where the server gives it. */
  readonly revision: number | undefined;

  constructor(message: string, status = 0, problem: Problem = {}, options?: ErrorOptions) {
    super(message, options);
    this.status = status;
    this.kind = problem.type?.split(':').at(-1) ?? '';
    this.field = problem.field;
    this.failed = problem.failed;
    this.revision = problem.revision;
  }
}

/** The scroll does not have the revision that the request requires (412). */
export class ChangedError extends RanchError {
  override name = 'ChangedError';
}

/** The server no longer has what is asked for: changes or texts that are too old (410). */
export class GoneError extends RanchError {
  override name = 'GoneError';
}

/** The scope of the key does not allow the request (403). */
export class OutOfScopeError extends RanchError {
  override name = 'OutOfScopeError';
}

/**
 * There was no success in time: no answer, an overloaded server, or a limit on calls. An answer of
 * something other than Ranch, such as a login page, has the kind `not-ranch`.
 */
export class UnavailableError extends RanchError {
  override name = 'UnavailableError';
  /**
   * Whether a write may have been applied. A read settles it: a write that it does not show is not
   * applied later.
   */
  outcomeUnknown = false;
}

/** Somebody else has held a lock for all of `waitS`. */
export class LockTimeoutError extends RanchError {
  override name = 'LockTimeoutError';
}

/** A lock has ended before its work did, so somebody else may have acquired it. */
export class LockLostError extends RanchError {
  override name = 'LockLostError';
}

/** Whether an answer is HTML, other than a file that Ranch stores. */
export function isWebPage(headers: Headers): boolean {
  const isHtml = /^text\/html/i.test(headers.get('content-type') ?? '');
  return isHtml && ![...headers.keys()].some((name) => name.startsWith('x-ranch-'));
}

/** Makes an error of an answer that comes from a proxy or another server. */
export function notRanch({ status, headers, text }: Answer): RanchError {
  const problem = { type: 'not-ranch' };
  if (status === 413) {
    const message = 'a proxy rejects the request as too large: let it accept larger bodies';
    return new RanchError(`${message} (HTTP 413)`, status, problem);
  }
  const line = text.trim().split('\n', 1)[0]?.slice(0, QUOTED_MAX);
  const said = line && !line.startsWith('<') ? ` (${JSON.stringify(line)})` : '';
  let message = `the answer is not from Ranch${said}: ${CHECK_URL}, and any proxy in between`;
  if (status === 0 || (status >= 300 && status < 400)) {
    // The query may contain what the user has searched for.
    const target = headers.get('location')?.split('?', 1)[0];
    message = `the server redirects${target ? ` to ${JSON.stringify(target)}` : ''}: ${CHECK_URL}`;
  } else if (status < 300 && isWebPage(headers)) {
    message = `the answer is not from Ranch, but a web page such as a login page: ${CHECK_URL}`;
  }
  return new UnavailableError(`${message} (HTTP ${status})`, status, problem);
}

/** The JSON object of a success. Ranch's answer has this member. */
// biome-ignore lint/suspicious/noExplicitAny: JSON of the server
export function documentOf(answer: Answer, member: string): any {
  const body = objectOf(answer.text);
  if (!(member in body)) throw notRanch(answer);
  return body;
}

/** Makes an error of an answer that is not a success. */
export function refusal(answer: Answer): RanchError {
  const { status, text } = answer;
  if (status === 401 && text === 'Unauthorized') {
    const message = 'the server does not know the key; pass a valid `key` or set $RANCH_KEY';
    return new RanchError(`${message} (HTTP 401)`, status);
  }
  let problem: Problem = objectOf(text);
  if (!String(problem.type).startsWith(PROBLEM)) {
    if (!isPlainError(answer)) return notRanch(answer);
    const code = answer.headers.get('x-ranch-error');
    problem = { detail: text.trim(), ...(code && { type: `${PROBLEM}${code}` }) };
  }
  let message = problem.detail || problem.title || 'the server gave no reason';
  let Kind = status === 410 ? GoneError : status === 412 ? ChangedError : RanchError;
  if (problem.type === `${PROBLEM}out-of-scope`) Kind = OutOfScopeError;
  if (problem.type === `${PROBLEM}not-found`) {
    message = `no such route: ${CHECK_URL}, without /api/v2 or /mcp, or upgrade the server`;
  }
  if (problem.type === `${PROBLEM}delimiter`) {
    const call = "writeFile(path, new TextEncoder().encode(text), { mediaType: 'text/plain' })";
    message += `. To store a file, call ${call}`;
  }
  return new Kind(`${message} (HTTP ${status})`, status, problem);
}

/** Whether an error is one of Ranch in plain text, as a watch gets it. */
function isPlainError({ status, headers }: Answer): boolean {
  const isText = headers.get('content-type')?.startsWith('text/plain') ?? false;
  // Proxies also add request ids.
  const isForeign = status === 404 && !headers.has('x-ranch-error');
  return isText && status >= 400 && headers.has('x-request-id') && !isForeign;
}

/** The object in a JSON text; an empty one for any other text. */
function objectOf(text: string): object {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null ? value : {};
  } catch {
    return {};
  }
}
