// Errors of requests.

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

/** There was no success in time: no answer, an overloaded server, or a limit on calls. */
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

/** Makes an error of an answer that is not a success. */
export function refusal(status: number, contentType: string, text: string): RanchError {
  let problem: Problem = {};
  if (contentType.includes('json')) {
    try {
      problem = JSON.parse(text) ?? {};
    } catch {
      // The body is truncated, but the status identifies the error.
    }
  }
  let message = problem.detail ?? problem.title ?? text.trim().split('\n', 1)[0];
  if (status === 401) {
    message = 'the server does not know the key; pass a valid `key` or set $RANCH_KEY';
  } else if (!message || /^[<{]/.test(message)) message = 'the server gave no reason';
  let Kind = status === 410 ? GoneError : status === 412 ? ChangedError : RanchError;
  if (problem.type === 'urn:ranch:error:out-of-scope') Kind = OutOfScopeError;
  return new Kind(`${message} (HTTP ${status})`, status, problem);
}
