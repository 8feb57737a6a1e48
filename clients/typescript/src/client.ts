// The client.

/// <reference lib="esnext.disposable" preserve="true" />

import { checkedText, checkOptions, named } from './arguments.js';
import { type ConnectionSettings, connection } from './connection.js';
import {
  type Answer,
  ChangedError,
  documentOf,
  GoneError,
  RanchError,
  UnavailableError,
} from './errors.js';
import { EventParser, type ServerEvent } from './events.js';
import {
  CHILDREN,
  type ChildKeyOptions,
  type Key,
  type KeyJson,
  type KeyOptions,
  keyOf,
  keyRequest,
  keysPath,
  type Rule,
} from './keys.js';
import { children, type Listed, toEntry, withContents, withTexts } from './listings.js';
import { Lease, type Lock, type LockOptions } from './lock.js';
import {
  attributes,
  fileProperties,
  MEDIA_TYPE,
  mediaType,
  properties,
  revision,
} from './metadata.js';
import { HISTORY, LIST, Pages, SEARCH } from './pages.js';
import { canonical, encode } from './paths.js';
import type {
  Batch,
  HistoryResult,
  PhextsResult,
  SearchResult,
  Watch,
  WatchChange,
} from './schema.js';
import {
  type NewTenant,
  SETTINGS,
  settingsJson,
  statsOf,
  type Tenant,
  type TenantSettings,
  type TenantStats,
  tenantOf,
  tenantPath,
} from './tenants.js';
import { SMALL_BYTES, Transfer } from './transfer.js';
import {
  isSuccess,
  now,
  PATIENCE_MS_MAX,
  type Request,
  Retry,
  randomKey,
  sleep,
  Transport,
} from './transport.js';
import type {
  At,
  Attributes,
  Change,
  Child,
  Difference,
  Download,
  Entry,
  Erasure,
  Expiry,
  Export,
  ExportedFile,
  Hit,
  Idempotency,
  Meaning,
  MoveOptions,
  OnBytes,
  Op,
  Operation,
  Options,
  Phext,
  RangeOptions,
  Report,
  Result,
  Scroll,
  Snapshot,
  StoredFile,
  TransferOptions,
  Usage,
  Version,
} from './types.js';

const DEFAULT_PHEXT = 'index';
/** A longer question is sent in the body, because proxies limit the length of URLs. */
const QUESTION_URL_LENGTH_MAX = 500;
/** With longer pauses, an edit hardly succeeds while others change the scroll all the time. */
const EDIT_PAUSE_MS_MAX = 100;
/** The server sends a bookmark every 10 s, so a longer silence is a broken connection. */
const SILENCE_MS_MAX = 35_000;

/** The longest that one request waits for an operation, in seconds. */
const WAIT_S_MAX = 20;
/** The pause between the requests of a watch or a wait that cannot hold a connection. */
const POLL_MS = 1_000;
/** Tenants on one page of their list. */
const TENANTS_PAGE = 1_000;

// The names of options that several methods share.
const COMMON = ['phext', 'signal'] as const;
const CHANGE = [...COMMON, 'idempotencyKey'] as const;
const READ = [...COMMON, 'at', 'stale'] as const;
const WRITE = ['ifRevision', 'ttlS', 'keepTtl'] as const;
const CONTENTS = [...WRITE, 'mediaType', 'mtime', 'executable'] as const;
const FILE = [...CHANGE, ...CONTENTS] as const;
const RANGE = [...CHANGE, 'dryRun', 'onProgress'] as const;
const TRANSFER = [...RANGE, 'toPhext', 'overwrite'] as const;
const KEY_CHANGE = ['signal', 'idempotencyKey'] as const;
const KEY = [...KEY_CHANGE, 'role', 'scope', 'expiresAt', 'erasesHistory', 'managesKeys'] as const;

/** Settings of a client. */
export interface Settings extends ConnectionSettings {
  /** Phext for methods that are given none. */
  phext?: string;
  /**
   * How long to repeat a request after a failure, while the server cannot be reached or asks to come
   * back later, in milliseconds; 60,000 by default. A write is still applied only once.
   */
  patience?: number;
  /** Maximum time without data in either direction, in milliseconds; 60,000 by default. */
  timeout?: number;
}

/** A condition on the scroll before a write. */
export interface Condition {
  /** The revision that the scroll must have; 0 requires that there is none. */
  ifRevision?: number;
}

type ChangeOptions = Options & Idempotency;
type KeyChangeOptions = Omit<ChangeOptions, 'phext'>;
type ForceOptions = KeyChangeOptions & { force?: boolean };
type FileOptions = ChangeOptions & Condition & Expiry & Attributes & { mediaType?: string };
type ReadOptions = Options & { at?: At; stale?: boolean };
type ListOptions = Options & {
  limit?: number;
  after?: string;
  at?: At;
  deleted?: boolean;
  hashes?: boolean;
  texts?: boolean;
};
type WatchOptions = Options & {
  since?: number | string;
  texts?: boolean;
  every?: boolean;
  onReady?: (revision: number) => void;
};

/** A connection to a ranch with the key of a tenant. */
export class Ranch {
  readonly #transport: Transport;
  readonly #phext: string | undefined;

  constructor(settings: Settings = {}) {
    checkOptions(settings, ['url', 'key', 'context', 'phext', 'patience', 'timeout']);
    const { patience = 60_000, timeout = 60_000 } = settings;
    if (!(patience >= 0 && patience <= PATIENCE_MS_MAX)) {
      throw new RangeError(`patience must be from 0 to ${PATIENCE_MS_MAX} ms`);
    }
    this.#transport = new Transport(connection(settings), timeout, patience);
    this.#phext = settings.phext;
  }

  /** Ends the client's watches without an error, and refuses further requests. */
  close(): void {
    this.#transport.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  /**
   * Reads a text; null if there is no scroll. A file is an error: use `readFile`. `at` reads it as it
   * was at a revision or time. With `stale`, any replica may answer, which may lack the latest writes.
   */
  async read(path: string, options: ReadOptions = {}): Promise<Scroll | null> {
    checkOptions(options, READ);
    const answer = await this.#find('read', path, options);
    return answer && { path, text: answer.text, ...properties(answer) };
  }

  /** Reads the bytes of a file or a text. The options are those of `read`. */
  async readFile(path: string, options: ReadOptions = {}): Promise<StoredFile | null> {
    checkOptions(options, READ);
    const answer = await this.#find('files', path, options);
    if (!answer) return null;
    return { path, data: answer.bytes ?? new Uint8Array(), ...fileProperties(answer) };
  }

  /**
   * Replaces a scroll and returns its revision. An empty text deletes it. Throws a `ChangedError` if
   * the scroll does not have the revision `ifRevision`. With `keepTtl`, it keeps its expiry.
   */
  async write(
    path: string,
    text: string,
    options: ChangeOptions & Condition & Expiry = {},
  ): Promise<number> {
    checkOptions(options, [...CHANGE, ...WRITE]);
    const body = (text as unknown) instanceof Blob ? text : checkedText(text);
    const request = this.#request('PUT', `write/${encode(path)}`, options, expiry(options));
    const headers = { ...condition(options), 'Content-Type': 'text/plain; charset=utf-8' };
    return revision(await this.#once({ ...request, headers, body }, options));
  }

  /**
   * Writes an edit of the revision `base`, merged with what others have written since. Returns the
   * stored scroll, on which further edits must be based. The expiry stays. If the changes conflict,
   * throws a `ChangedError` and writes nothing.
   */
  async merge(
    path: string,
    text: string,
    base: number,
    options: ChangeOptions = {},
  ): Promise<Pick<Scroll, 'path' | 'text' | 'revision'>> {
    checkOptions(options, CHANGE);
    const body = checkedText(text);
    // As a string, a missing base is rejected. It must not make the write unconditional.
    const more = { merge_base: String(base), keep_ttl: true };
    const request = this.#request('PUT', `write/${encode(path)}`, options, more);
    const headers = { 'Content-Type': 'text/plain; charset=utf-8' };
    const answer = await this.#once({ ...request, headers, body }, options);
    if (!answer.headers.has('x-ranch-merged'))
      return { path, text: body, revision: revision(answer) };
    const { phext, signal } = options;
    return (await this.read(path, { phext, signal })) ?? { path, text: '', revision: 0 };
  }

  /**
   * Stores any bytes, even none, and returns the revision. Without `mediaType`, a valid text is
   * stored as a text, and anything else as a file with the type of the `Blob` or of its extension.
   * The other options are those of `write`.
   */
  async writeFile(
    path: string,
    data: Uint8Array | Blob,
    options: FileOptions = {},
  ): Promise<number> {
    checkOptions(options, FILE);
    const body = data instanceof Blob ? data : checkedBytes(data);
    return revision(await this.#once({ ...this.#putFile(path, options), body }, options));
  }

  /**
   * Stores contents of any size, and returns the revision. Sends only the parts that the scroll
   * lacks. The same call continues an interrupted upload, also in another process. `mtime` is that
   * of a `File` by default. The other options are those of `writeFile`.
   */
  async upload(
    path: string,
    data: Uint8Array | Blob,
    options: FileOptions & { onProgress?: OnBytes } = {},
  ): Promise<number> {
    checkOptions(options, [...FILE, 'onProgress']);
    const blob = data instanceof Blob ? data : new Blob([checkedBytes(data) as BlobPart]);
    const modified = 'lastModified' in blob ? new Date(Number(blob.lastModified)) : undefined;
    const all = { ...options, mtime: options.mtime ?? modified };
    const transfer = new Transfer(this.#transport, path, this.#p(options), options);
    if (blob.size <= SMALL_BYTES) {
      const answer = await this.#once({ ...this.#putFile(path, all), body: blob }, options);
      const written = revision(answer);
      options.onProgress?.(blob.size, blob.size);
      return written;
    }
    return transfer.upload(blob, async (upload, hash) => {
      const request = this.#putFile(path, all);
      const headers = { ...request.headers, ...(blob.type && { 'Content-Type': blob.type }) };
      const params = { ...request.params, upload, hash };
      return revision(await this.#once({ ...request, headers, params }, options));
    });
  }

  /**
   * Opens a scroll of any size as a stream; null if there is none. The stream continues after
   * interruptions, and after a move or a write. It takes the parts that `base` has from there, so
   * pass an earlier version, or what an interrupted download has saved. If the bytes were damaged,
   * the stream fails before its end, with an error of the kind `damaged`.
   */
  async download(
    path: string,
    options: Options & { at?: At; base?: Blob; onProgress?: OnBytes } = {},
  ): Promise<Download | null> {
    checkOptions(options, [...COMMON, 'at', 'base', 'onProgress']);
    const transfer = new Transfer(this.#transport, path, this.#p(options), options);
    return transfer.download(moment(options.at), options.base);
  }

  /**
   * Appends to a scroll and returns its revision. Creates the scroll if there is none. With
   * `newLine`, a line break comes first, unless the scroll is empty or ends with one.
   */
  async append(
    path: string,
    text: string,
    options: ChangeOptions & Expiry & { newLine?: boolean } = {},
  ): Promise<number> {
    checkOptions(options, [...CHANGE, 'ttlS', 'keepTtl', 'newLine']);
    const { ttlS, keepTtl, newLine, ...rest } = options;
    // `insert` replaces the scroll for tenants with the profile `memory`.
    const [result] = await this.batch([{ op: 'append', path, text, ttlS, keepTtl, newLine }], rest);
    return result?.revision ?? 0;
  }

  /** Lets a scroll expire in `ttlS` seconds, or never with 0. Returns whether there is one. */
  async touch(
    path: string,
    ttlS: number,
    options: ChangeOptions & Condition = {},
  ): Promise<boolean> {
    checkOptions(options, [...CHANGE, 'ifRevision']);
    const request = this.#request('POST', `touch/${encode(path)}`, options, { ttl_s: ttlS });
    const headers = condition(options);
    const touch = { ...request, headers, isWrite: true };
    const sent = options.idempotencyKey ? withIdempotencyKey(touch, options) : touch;
    const answer = await this.#transport.unless('no-scroll', sent, options.signal);
    if (answer) revision(answer);
    return answer !== null;
  }

  /**
   * Calls `work` while holding a lock, and returns its result. The lock is the scroll at `path`,
   * which is renewed meanwhile. Throws a `LockTimeoutError` if it is not free within `waitS`, and a
   * `LockLostError` after work that has lost it. A cancelled call releases what it may have acquired.
   */
  async lock<T>(
    path: string,
    work: (lock: Lock) => T | Promise<T>,
    options: LockOptions = {},
  ): Promise<T> {
    checkOptions(options, [...COMMON, 'ttlS', 'waitS']);
    const lease = new Lease(this, path, options);
    await lease.acquire(options, (since, waitS) => this.#pollLock(path, since, waitS, options));
    return lease.hold(work);
  }

  /**
   * Changes a scroll without losing the changes of others, and returns its revision. Calls `change`
   * with the current text, '' if there is none, and writes what it returns. If the scroll was
   * changed meanwhile, `change` is called again with the new text.
   */
  async edit(
    path: string,
    change: (text: string) => string | Promise<string>,
    options: Options = {},
  ): Promise<number> {
    checkOptions(options, COMMON);
    const deadline = performance.now() + this.#transport.patience;
    for (let pause = 0; ; pause = Math.min(pause * 2 + 10, EDIT_PAUSE_MS_MAX)) {
      const scroll = await this.#readEditable(path, options);
      const { text, revision } = scroll ?? { text: '', revision: 0 };
      const after = await change(text);
      if (typeof after !== 'string') {
        throw new TypeError(`the function must return the new text, not ${after}`);
      }
      if (after === text) return revision;
      try {
        return await this.write(path, after, {
          ...options,
          ifRevision: revision,
          keepTtl: Boolean(scroll?.ttlS),
        });
      } catch (error) {
        if (!(error instanceof ChangedError) || performance.now() > deadline) throw error;
      }
      await sleep(Math.random() * pause, options.signal);
    }
  }

  /** Deletes a scroll. Returns whether there was one. */
  async delete(path: string, options: ChangeOptions & Condition = {}): Promise<boolean> {
    checkOptions(options, [...CHANGE, 'ifRevision']);
    const request = this.#request('DELETE', `delete/${encode(path)}`, options);
    const answer = await this.#once({ ...request, headers: condition(options) }, options);
    revision(answer);
    // A file may be empty.
    return answer.headers.has(MEDIA_TYPE) || !answer.text.startsWith('Removed 0 ');
  }

  /**
   * Lists scrolls in order: `notes/` covers a folder, `1.5.*` a part of the coordinates. The list
   * begins behind the path `after`, which need not have a scroll. `at` lists the scrolls as they
   * were. `deleted` lists deleted scrolls with their last revisions, since `at` if given. `hashes`
   * also computes the hashes that the server does not know yet. `texts` adds the `text` of each
   * scroll that is not a file.
   */
  list(pattern = '', options: ListOptions = {}): AsyncGenerator<Entry> {
    checkOptions(options, [...COMMON, 'limit', 'after', 'at', 'deleted', 'hashes', 'texts']);
    if (options.deleted && options.texts) {
      throw new TypeError('deleted scrolls have no texts: use `read` with `at` instead');
    }
    const pages = this.#list(pattern, options);
    return options.texts ? withTexts(this, pages, options) : pages.each(toEntry);
  }

  /**
   * Lists one level: the scrolls and subfolders in a folder, or at the top of the phext. `folder` is
   * a name, in which no character is a wildcard.
   */
  async listFolder(folder = '', options: Options & { at?: At } = {}): Promise<Child[]> {
    checkOptions(options, [...COMMON, 'at']);
    const name = folder.replace(/^\.\//, '').replace(/^\/+|\/+$/g, '');
    // The mark would hide named coordinates, so only a name with a wildcard gets it.
    const pattern = name && `${name.includes('*') ? './' : ''}${name}/`;
    const at = options.at === undefined ? undefined : await this.#revision(pattern, options);
    // With all nine components, each numeric coordinate is a group.
    return children(this.#list(pattern, { ...options, at }, 9));
  }

  /**
   * Lists scrolls at one `revision`. A watch `since` that revision misses no later change. If the
   * history cannot keep what is replaced meanwhile, entries may be newer than the revision, and the
   * watch repeats these changes. The arguments are those of `list`, but the phext cannot be `*`. As in
   * any list of the past, entries may lack `ttlS` and `hash`.
   */
  async snapshot(pattern = '', options: Options & { texts?: boolean } = {}): Promise<Snapshot> {
    checkOptions(options, [...COMMON, 'texts']);
    this.#checkOnePhext(options);
    const revision = await this.#revision(pattern, options);
    const entries = (at?: number) => Array.fromAsync(this.list(pattern, { ...options, at }));
    try {
      return { revision, entries: await entries(revision) };
    } catch (error) {
      if (!(error instanceof GoneError)) throw error;
      // The history lacks a version that was just replaced. The watch still misses nothing.
      return { revision, entries: await entries() };
    }
  }

  /**
   * Reads the texts and files of a folder or pattern at one revision, whatever changes. The phext `*`
   * stands for all. `at` exports an earlier state. The result's `files` are fetched a few MiB at a
   * time, and a larger one whole. They throw a `GoneError` if the history has lost that revision
   * meanwhile.
   */
  async export(pattern: string, options: Options & { at?: At } = {}): Promise<Export> {
    checkOptions(options, [...COMMON, 'at']);
    // An empty pattern may be an unset variable, and would export everybody's scrolls.
    encode(named('the pattern', pattern));
    const revision = await this.#revision(pattern, options);
    return { revision, files: this.#export(pattern, { ...options, at: revision }) };
  }

  /**
   * Carries out up to 10,000 operations in one request, with a result for each. Either all writes are
   * applied or none: the error has the index of the operation that `failed`. With `atomic: false`,
   * each result says whether its operation succeeded. A batch of reads can read the scrolls as they
   * were `at` a revision or time. Reading a file is an error without `files`.
   */
  async batch(
    ops: Op[],
    options: ChangeOptions & { atomic?: boolean; at?: At; files?: boolean } = {},
  ): Promise<Result[]> {
    checkOptions(options, [...CHANGE, 'atomic', 'at', 'files']);
    const { atomic = true, signal } = options;
    for (const op of ops)
      checkOptions(op, ['op', 'path', 'phext', 'text', 'data', 'newLine', ...CONTENTS]);
    const items = ops.map((op) => ({
      op: op.op,
      p: op.phext ?? this.#p(options),
      c: op.path,
      text: 'text' in op && op.text !== undefined ? checkedText(op.text) : undefined,
      if_rev: checked(op.ifRevision),
      ttl_s: 'ttlS' in op ? checked(op.ttlS, 'ttlS must be a number of seconds') : undefined,
      keep_ttl: ('keepTtl' in op && op.keepTtl) || undefined,
      base64: 'data' in op ? checkedBytes(op.data).toBase64() : undefined,
      media_type: 'mediaType' in op ? op.mediaType : undefined,
      new_line: ('newLine' in op && op.newLine) || undefined,
      ...(op.op === 'write' && attributeParams(op)),
    }));
    const request = {
      method: 'POST',
      path: 'batch',
      params: { at: moment(options.at) },
      headers: { 'Content-Type': 'application/json' },
      body: JSON.stringify({ ops: items, atomic, files: options.files || undefined }),
    };
    const onlyReads = ops.every((op) => op.op === 'read');
    const answer = onlyReads
      ? await this.#transport.success(request, signal)
      : await this.#once(request, options);
    const { results }: Batch = documentOf(answer, 'results');
    return results.map(({ ttl_s: ttlS, base64, media_type, mtime_ms, executable, ...result }) => ({
      ...result,
      ...(ttlS && { ttlS }),
      ...(base64 !== undefined && { data: Uint8Array.fromBase64(base64) }),
      ...mediaType(media_type),
      ...attributes({ mtime_ms, executable }),
    }));
  }

  /**
   * Searches the texts of one phext. With `*`, or if the client has none, searches all. `query`
   * consists of words, `"phrases"`, `-exclusions` and `beginnings*`, or is a regular expression with
   * `regex`. Case and accents only count with `case`. `limit` is 20 by default.
   *
   * With `match: 'any'`, `query` is plain text such as a question, and any form of any word matches.
   * `'auto'` returns the results of `'all'` first, then those of `'any'`. With `prefix`, the last
   * word may be incomplete. `field` names the only member of JSON objects that is searched. With
   * `titles`, words may also be in the last part of the path. Files are only found by that part.
   *
   * If the tenant has embeddings, `'any'` and `'auto'` also rank by meaning, unless `meaning` is
   * false. `onMeaning` is then called for each page, and tells whether the vectors lag.
   * `minSimilarity` omits less similar scrolls, and `order: 'similarity'` ignores words.
   */
  search(
    query: string,
    options: Options & {
      match?: 'all' | 'any' | 'auto';
      language?: string;
      prefix?: boolean;
      field?: string;
      titles?: boolean;
      meaning?: boolean;
      onMeaning?: (meaning: Meaning) => void;
      minSimilarity?: number;
      regex?: boolean;
      case?: boolean;
      pattern?: string;
      order?: 'rank' | 'coordinate' | 'newest' | 'similarity';
      limit?: number;
    } = {},
  ): AsyncGenerator<Hit> {
    checkOptions(options, [
      ...COMMON,
      'match',
      'language',
      'prefix',
      'field',
      'titles',
      'meaning',
      'onMeaning',
      'minSimilarity',
      'regex',
      'case',
      'pattern',
      'order',
      'limit',
    ]);
    const match = options.match === 'all' ? undefined : options.match;
    const isPosted = match && !options.regex && query.length > QUESTION_URL_LENGTH_MAX;
    const request = this.#request(isPosted ? 'POST' : 'GET', 'search', options, {
      p: unlessAll(this.#p(options)),
      [options.regex ? 're' : 'q']: isPosted ? undefined : query,
      match,
      language: options.language,
      prefix: options.prefix || undefined,
      field: options.field,
      titles: options.titles || undefined,
      meaning: options.meaning === false ? 'false' : undefined,
      min_similarity: options.minSimilarity,
      case: options.case || undefined,
      in: options.pattern || undefined,
      order: options.order,
    });
    if (isPosted) request.body = query;
    const convert = (item: SearchResult): Hit => ({
      phext: item.p,
      path: item.coordinate,
      score: item.score,
      revision: item.revision,
      offset: item.offset,
      parts: item.parts,
      ...(item.modified && { modified: new Date(item.modified) }),
      ...mediaType(item.media_type),
      ...((item.match === 'any' || item.match === 'meaning') && { partial: true }),
      ...(item.match === 'meaning' && { byMeaning: true }),
      ...(item.passage && { passage: item.passage }),
      ...(item.similarity !== undefined && { similarity: item.similarity }),
    });
    return new Pages<SearchResult>(this.#transport, request, SEARCH, {
      ...options,
      limit: options.limit === undefined ? 20 : options.limit,
    }).each(convert);
  }

  /**
   * Follows changes, from the first iteration on or since a revision. 0 begins with all scrolls; when
   * they are complete, `onReady` is called with the revision. The watch reconnects by itself until
   * `signal` ends it. It delivers the latest change of each scroll, and all changes with `every`.
   * Throws a `GoneError` if changes since the revision may be missing: begin again with 0.
   * Closing the client ends the watch without an error.
   *
   * A watch covers the same phext as `read`. The phext `*` stands for all.
   */
  watch(pattern = '', options: WatchOptions = {}): AsyncGenerator<Change> {
    checkOptions(options, [...COMMON, 'since', 'texts', 'every', 'onReady']);
    const { closed } = this.#transport;
    closed.throwIfAborted();
    const signal = AbortSignal.any(options.signal ? [options.signal, closed] : [closed]);
    return untilClosed(this.#follow(pattern, { ...options, signal }), closed);
  }

  /** Lists the versions of a scroll, newest first, for `read` and `restore`. */
  history(path: string, options: Options & { limit?: number } = {}): AsyncGenerator<Version> {
    checkOptions(options, [...COMMON, 'limit']);
    const request = this.#request('GET', `history/${encode(path)}`, options);
    const convert = (item: HistoryResult) => ({
      revision: item.revision,
      op: item.op,
      size: item.bytes,
      modified: new Date(item.modified),
      ...(item.cause && { cause: item.cause }),
      ...(item.key_id && { keyId: item.key_id }),
      ...(item.key_label && { keyLabel: item.key_label }),
      ...(item.c && { phext: item.p, path: item.c }),
      ...mediaType(item.media_type),
      ...attributes(item),
      ...(item.dropped && { dropped: true }),
    });
    return new Pages<HistoryResult>(this.#transport, request, HISTORY, options).each(convert);
  }

  /** Writes the version that a scroll had at a revision or time again. Returns the new revision. */
  async restore(path: string, at: At, options: ChangeOptions = {}): Promise<number> {
    checkOptions(options, CHANGE);
    const more = { at: moment(at) };
    const request = this.#request('POST', `restore/${encode(path)}`, options, more);
    return revision(await this.#once(request, options));
  }

  /**
   * Moves a scroll and all below it, a folder (`notes/`), or a prefix of coordinates (`2.1`). A
   * `target` that ends with a slash is a folder to move into; `/` is a whole phext. Up to 10,000
   * scrolls move atomically.
   */
  async move(source: string, target: string, options: MoveOptions = {}): Promise<Report> {
    checkOptions(options, [...TRANSFER, 'updateLinks']);
    return this.#transfer('move', source, target, options);
  }

  /** Copies scrolls. The arguments are those of `move`, except for `updateLinks`. */
  async copy(source: string, target: string, options: TransferOptions = {}): Promise<Report> {
    checkOptions(options, TRANSFER);
    return this.#transfer('copy', source, target, options);
  }

  /**
   * Deletes all scrolls that `list` shows for a pattern; `*` is the whole phext. `erase` also erases
   * the pattern's history, so nothing can be restored. `erasure` of the result then names the copies
   * that stay.
   */
  async deleteAll(
    pattern: string,
    options: RangeOptions & { erase?: boolean } = {},
  ): Promise<Report> {
    checkOptions(options, [...RANGE, 'erase']);
    this.#checkOnePhext(options);
    const more = { recursive: true, erase: options.erase || undefined };
    return this.#range('DELETE', `delete/${encode(pattern)}`, options, more);
  }

  /**
   * Puts the scrolls of a pattern back as they were, and deletes those created since then. The phext
   * `*` stands for all phexts. Throws a `GoneError` if the history lacks some of them; `skipLost`
   * leaves out those whose text was erased or too large to keep. With `until`, only the changes up to
   * that moment are undone. With `operation`, only those of the operation whose `undoAt` is `at`.
   * With `by`, only those of the key with this id or label.
   */
  async restoreAll(
    pattern: string,
    at: At,
    options: RangeOptions & {
      skipLost?: boolean;
      until?: At;
      operation?: boolean;
      by?: string;
    } = {},
  ): Promise<Report> {
    checkOptions(options, [...RANGE, 'skipLost', 'until', 'operation', 'by']);
    const more = { recursive: true, at: moment(at), skip_lost: options.skipLost || undefined };
    return this.#range('POST', `restore/${encode(pattern)}`, options, {
      ...more,
      until: moment(options.until),
      operation: options.operation || undefined,
      by: options.by,
    });
  }

  /** Lists the moves, copies, deletions, restores and erasures that are running. */
  async operations(options: Pick<Options, 'signal'> = {}): Promise<Operation[]> {
    checkOptions(options, ['signal']);
    const { signal } = options;
    const answer = await this.#transport.success({ method: 'GET', path: 'operations' }, signal);
    return documentOf(answer, 'operations').operations.map(toOperation);
  }

  /** Waits until an operation has ended, or for `timeoutS`; null if it is unknown. */
  async wait(
    id: string,
    options: Pick<Options, 'signal'> & { timeoutS?: number } = {},
  ): Promise<Operation | null> {
    checkOptions(options, ['signal', 'timeoutS']);
    const deadline = performance.now() + 1_000 * (options.timeoutS ?? Number.POSITIVE_INFINITY);
    for (;;) {
      const left = Math.max(0, Math.ceil((deadline - performance.now()) / 1_000));
      const release = this.#transport.holdConnection();
      const request = { method: 'GET', params: { wait: release ? Math.min(left, WAIT_S_MAX) : 0 } };
      const operation = await this.#operation(id, request, options.signal).finally(release);
      if (operation?.state !== 'running' || performance.now() >= deadline) return operation;
      if (!release) await sleep(POLL_MS, options.signal);
    }
  }

  /** Ends an operation after its current step; null if it is unknown. */
  async cancel(id: string, options: Pick<Options, 'signal'> = {}): Promise<Operation | null> {
    checkOptions(options, ['signal']);
    const { signal } = options;
    return this.#operation(id, { method: 'DELETE', isWrite: true }, signal);
  }

  /**
   * Erases the earlier versions of a scroll permanently, also under its other names. `erasure` of the
   * result names these addresses, and the copies that stay.
   *
   * With `recursive: true`, `path` is a folder or pattern as for `deleteAll`, and its deleted scrolls
   * are erased too. Otherwise, a folder is an error. If a scroll and a folder share a name,
   * `recursive: false` names the scroll.
   */
  async eraseVersions(
    path: string,
    options: ChangeOptions & { recursive?: boolean } = {},
  ): Promise<Report> {
    checkOptions(options, [...CHANGE, 'recursive']);
    const more = { recursive: options.recursive };
    return this.#range('DELETE', `history/${encode(path)}`, options, more);
  }

  /** Erases as `eraseVersions` does, and returns only the number of versions. */
  async eraseHistory(
    path: string,
    options: ChangeOptions & { recursive?: boolean } = {},
  ): Promise<number> {
    return (await this.eraseVersions(path, options)).scrolls;
  }

  /**
   * Lists the scrolls whose texts differ between `at` and `until`, which is now by default. With
   * `by`, only the changes of the key with this id or label count.
   */
  diff(
    pattern: string,
    at: At,
    options: Options & { until?: At; by?: string } = {},
  ): AsyncGenerator<Difference> {
    checkOptions(options, [...COMMON, 'until', 'by']);
    const path = pattern ? `diff/${encode(pattern)}` : 'diff';
    const more = { at: moment(at), until: moment(options.until), by: options.by };
    const request = this.#request('GET', path, options, more);
    return new Pages(this.#transport, request, LIST, options).each(toDifference);
  }

  /** Lists the phexts of the tenant. */
  phexts(options: Pick<Options, 'signal'> = {}): AsyncGenerator<Phext> {
    checkOptions(options, ['signal']);
    const convert = (item: PhextsResult) => ({
      name: item.p,
      scrolls: item.scrolls,
      size: item.bytes,
      revision: item.revision,
      modified: new Date(item.modified),
    });
    return this.#phexts(options).each(convert);
  }

  /** Returns the storage of the tenant, and how far back its history is complete. */
  async usage(options: Pick<Options, 'signal'> = {}): Promise<Usage> {
    checkOptions(options, ['signal']);
    const { signal } = options;
    const answer = await this.#transport.success({ method: 'GET', path: 'usage' }, signal);
    const body = documentOf(answer, 'history_complete_from');
    const { storage, history_complete_since: since } = body;
    return {
      completeFrom: body.history_complete_from,
      ...(since && { completeSince: new Date(since) }),
      ...(storage && {
        scrolls: storage.scrolls,
        used: storage.used_bytes,
        uploads: storage.upload_bytes,
        history: storage.history_bytes,
        ...(storage.quota_bytes !== null && { quota: storage.quota_bytes }),
      }),
    };
  }

  /** Creates a tenant with a key. This and the other calls for tenants need an admin key. */
  async addTenant(
    tenant: string,
    options: TenantSettings & KeyChangeOptions = {},
  ): Promise<NewTenant> {
    checkOptions(options, [...KEY_CHANGE, ...SETTINGS]);
    const body = JSON.stringify({ ...settingsJson(options), tenant_id: tenant });
    const answer = await this.#once({ method: 'POST', path: 'admin/tenants/add', body }, options);
    const added = documentOf(answer, 'api_key');
    return { id: added.tenant_id, secret: added.api_key };
  }

  /** Returns a tenant's status and settings; null if there is no such tenant. */
  async tenant(tenant: string, options: Pick<Options, 'signal'> = {}): Promise<Tenant | null> {
    checkOptions(options, ['signal']);
    const request = { method: 'GET', path: tenantPath(tenant) };
    const answer = await this.#transport.unless('no-tenant', request, options.signal);
    return answer && tenantOf(documentOf(answer, 'tenant_id'));
  }

  /** Lists all tenants. */
  async tenants(options: Pick<Options, 'signal'> = {}): Promise<Tenant[]> {
    checkOptions(options, ['signal']);
    const tenants: Tenant[] = [];
    let after: string | undefined;
    do {
      const request = {
        method: 'GET',
        path: 'admin/tenants',
        params: { limit: TENANTS_PAGE, after },
      };
      const page = documentOf(await this.#transport.success(request, options.signal), 'tenants');
      tenants.push(...page.tenants.map(tenantOf));
      after = page.next;
    } while (after);
    return tenants;
  }

  /** Returns a tenant's storage and calls. */
  async tenantStats(tenant: string, options: Pick<Options, 'signal'> = {}): Promise<TenantStats> {
    checkOptions(options, ['signal']);
    const request = { method: 'GET', path: `${tenantPath(tenant)}/stats` };
    const answer = await this.#transport.success(request, options.signal);
    return statsOf(documentOf(answer, 'storage_used_bytes'));
  }

  /**
   * Changes only the given settings. `null` removes a limit, or restores the default. A quota that
   * has no room for the tenant's earlier versions needs `force`.
   */
  async setTenant(tenant: string, options: TenantSettings & ForceOptions = {}): Promise<Tenant> {
    checkOptions(options, [...KEY_CHANGE, ...SETTINGS, 'force']);
    return this.#changeTenant(tenant, settingsJson(options), options);
  }

  /** Refuses all of a tenant's keys. Its data and keys stay. */
  async disableTenant(tenant: string, options: KeyChangeOptions = {}): Promise<Tenant> {
    checkOptions(options, KEY_CHANGE);
    return this.#changeTenant(tenant, { enabled: false }, options);
  }

  /** Lets a disabled tenant's keys work again. */
  async enableTenant(tenant: string, options: KeyChangeOptions = {}): Promise<Tenant> {
    checkOptions(options, KEY_CHANGE);
    return this.#changeTenant(tenant, { enabled: true }, options);
  }

  /**
   * Deletes a tenant and all its data permanently, and returns whether there was one. The call ends
   * when the id is free again. If the tenant's last archive has failed or is outdated, the purge
   * needs `force`.
   */
  async purgeTenant(tenant: string, options: ForceOptions = {}): Promise<boolean> {
    checkOptions(options, [...KEY_CHANGE, 'force']);
    const { signal } = options;
    const params = { purge: true, force: options.force || undefined };
    const request = withIdempotencyKey(
      { method: 'DELETE', path: tenantPath(tenant), params },
      options,
    );
    const answer = await this.#transport.unless('no-tenant', request, signal);
    let status = answer && documentOf(answer, 'tenant_id').status;
    while (status === 'purging') {
      await sleep(POLL_MS, signal);
      status = (await this.tenant(tenant, { signal }))?.status;
    }
    return answer !== null;
  }

  /** Creates a key of a tenant, and returns it with its secret. The client needs an admin key. */
  async addKey(
    tenant: string,
    options: KeyOptions & KeyChangeOptions = {},
  ): Promise<Key & { secret: string }> {
    checkOptions(options, [...KEY, 'label']);
    return this.#addKey(keysPath(tenant), options);
  }

  /** Lists the keys of a tenant. The client needs an admin key. */
  async keys(tenant: string, options: Pick<Options, 'signal'> = {}): Promise<Key[]> {
    return this.#keys(keysPath(tenant), options);
  }

  /** Revokes a key, and returns whether the tenant had it. The client needs an admin key. */
  async revokeKey(tenant: string, keyId: string, options: KeyChangeOptions = {}): Promise<boolean> {
    return this.#revokeKey(keysPath(tenant), keyId, options);
  }

  /**
   * Creates a key with at most the access and lifetime of the client's key, and returns it with its
   * secret. It needs no admin key. As in `search`, a rule without a phext covers the client's, and all
   * if the client has none. The phext `*` stands for all.
   */
  async addChildKey(
    label: string,
    options: ChildKeyOptions & KeyChangeOptions = {},
  ): Promise<Key & { secret: string }> {
    checkOptions(options, KEY);
    // A rule without a pattern must name its phext, so that an empty one is still refused.
    const inPhext = (rule: Rule): Rule => {
      const isDefault = rule.phext === undefined && rule.pattern !== undefined;
      return { ...rule, phext: unlessAll(isDefault ? this.#phext : rule.phext) };
    };
    const scope = options.scope ? options.scope.map(inPhext) : options.scope;
    return this.#addKey(CHILDREN, { ...options, label, scope });
  }

  /** Lists the descendants of the client's key. */
  async childKeys(options: Pick<Options, 'signal'> = {}): Promise<Key[]> {
    return this.#keys(CHILDREN, options);
  }

  /** Revokes a descendant of the client's key, and its own. Returns whether there was one. */
  async revokeChildKey(keyId: string, options: KeyChangeOptions = {}): Promise<boolean> {
    return this.#revokeKey(CHILDREN, keyId, options);
  }

  async #changeTenant(tenant: string, fields: object, options: ForceOptions): Promise<Tenant> {
    const [params, body] = [{ force: options.force || undefined }, JSON.stringify(fields)];
    const request = { method: 'PATCH', path: tenantPath(tenant), params, body };
    return tenantOf(documentOf(await this.#once(request, options), 'tenant_id'));
  }

  async #addKey(
    path: string,
    options: KeyOptions & KeyChangeOptions,
  ): Promise<Key & { secret: string }> {
    const answer = await this.#once({ method: 'POST', path, body: keyRequest(options) }, options);
    const key = documentOf(answer, 'api_key');
    return { ...keyOf(key), secret: key.api_key };
  }

  async #keys(path: string, options: Pick<Options, 'signal'>): Promise<Key[]> {
    checkOptions(options, ['signal']);
    const answer = await this.#transport.success({ method: 'GET', path }, options.signal);
    const keys: KeyJson[] = documentOf(answer, 'keys').keys;
    return keys.map(keyOf);
  }

  async #revokeKey(keys: string, keyId: string, options: KeyChangeOptions): Promise<boolean> {
    checkOptions(options, KEY_CHANGE);
    // This may be a secret, which must appear in neither a URL nor a message.
    if (!keyId.startsWith('k-')) {
      const known = await this.#keys(keys, options.signal ? { signal: options.signal } : {});
      if (!keyId.startsWith('pmb-') && known.every((key) => key.label !== keyId)) return false;
      throw new TypeError("nothing was revoked: pass the key's `id`, not its label or secret");
    }
    const path = `${keys}/${encodeURIComponent(keyId)}`;
    const request = withIdempotencyKey({ method: 'DELETE', path }, options);
    const answer = await this.#transport.unless('no-key', request, options.signal);
    if (answer) documentOf(answer, 'key_id');
    return answer !== null;
  }

  #list(pattern: string, options: ListOptions, group?: number): Pages<Listed> {
    this.#checkOnePhext(options);
    const path = pattern ? `list/${encode(pattern)}` : 'list';
    const deleted = options.deleted || undefined;
    const at = moment(options.at ?? (deleted && 0));
    const more = { after: options.after, at, deleted, hashes: options.hashes || undefined, group };
    return new Pages(this.#transport, this.#request('GET', path, options, more), LIST, options);
  }

  #phexts(options: Pick<Options, 'signal'>, at?: number): Pages<PhextsResult> {
    const request = { method: 'GET', path: 'phexts', params: { at } };
    return new Pages(this.#transport, request, LIST, options);
  }

  /** The tenant's revision, now or at a moment. An age would move on between requests. */
  async #revision(pattern: string, options: Options & { at?: At }): Promise<number> {
    if (options.at === undefined) {
      // A poll without a start has no changes.
      const poll = this.#watchRequest(pattern, options, { wait: 0 });
      return documentOf(await this.#transport.success(poll, options.signal), 'revision').revision;
    }
    // Only a plain list names its revision.
    const phext = this.#p(options) === '*' ? DEFAULT_PHEXT : options.phext;
    const pinned = this.#list(pattern, { ...options, phext, limit: 1 });
    await Array.fromAsync(pinned);
    return Number(pinned.at);
  }

  async *#export(pattern: string, options: Options & { at: number }): AsyncGenerator<ExportedFile> {
    const name = this.#p(options) ?? DEFAULT_PHEXT;
    const names = name === '*' ? this.#phexts(options, options.at).each((it) => it.p) : [name];
    for await (const phext of names) {
      const inPhext = { ...options, phext };
      yield* withContents(this, this.#list(pattern, inPhext), inPhext);
    }
  }

  /** Waits once for a change of a lock. Returns the tenant's revision, unless the poll has failed. */
  async #pollLock(
    path: string,
    since: number | undefined,
    waitS: number,
    options: Options,
  ): Promise<number | undefined> {
    const release = this.#transport.holdConnection();
    if (!release) return undefined;
    const { closed } = this.#transport;
    const signal = AbortSignal.any(options.signal ? [options.signal, closed] : [closed]);
    try {
      const poll = this.#watchRequest(canonical(path), options, { from: since, wait: waitS });
      const reply = await this.#transport.attempt(poll, signal);
      return isSuccess(reply) ? documentOf(reply, 'revision').revision : undefined;
    } finally {
      release();
    }
  }

  #watchRequest(pattern: string, options: Options, more: Request['params']): Request {
    const p = unlessAll(this.#p(options) ?? DEFAULT_PHEXT);
    return { method: 'GET', path: 'watch', params: { p, in: pattern || undefined, ...more } };
  }

  async *#follow(pattern: string, options: WatchOptions): AsyncGenerator<Change> {
    const retry = new Retry(this.#transport.patience);
    let { since, onReady } = options;
    for (;;) {
      const request = this.#watchRequest(pattern, options, {
        from: since,
        texts: options.texts || undefined,
        every: options.every || undefined,
      });
      const release = this.#transport.holdConnection();
      if (!release) {
        const poll = { ...request, params: { ...request.params, wait: 0 } };
        const reply = await this.#transport.attempt(poll, options.signal);
        if (isSuccess(reply)) {
          const { changes, revision }: Watch = documentOf(reply, 'changes');
          retry.succeeded();
          for (const change of changes) yield await this.#withText(toChange(change), options);
          onReady?.(revision);
          [since, onReady] = [revision, undefined];
        }
        await sleep(isSuccess(reply) ? POLL_MS : retry.pause(reply), options.signal);
        continue;
      }
      const headers = { Accept: 'text/event-stream' };
      const stream = this.#transport.stream(
        { ...request, headers },
        SILENCE_MS_MAX,
        options.signal,
      );
      const parser = new EventParser();
      try {
        let next = await stream.next();
        for (; !next.done; next = await stream.next()) {
          for (const event of parser.receive(next.value)) {
            // A proxy may answer in place of a router, with a stream that has no events.
            if (event.name) retry.succeeded();
            const data = parse(event);
            since = data.cursor ?? data.revision ?? since;
            if (event.name === 'change') yield await this.#withText(toChange(data), options);
            if (event.name === 'ready') {
              onReady?.(data.revision ?? 0);
              // A watch that resumes is not ready a second time.
              onReady = undefined;
            }
          }
        }
        await sleep(retry.pause(next.value), options.signal);
      } finally {
        release();
        await stream.return(undefined as never);
      }
    }
  }

  /** Reads a text that is too large for an event. Like the watch, this outlasts any outage. */
  async #withText(change: Change, { texts, signal }: WatchOptions): Promise<Change> {
    const { op, phext, path, revision, mediaType, text } = change;
    if (!texts || op !== 'write' || mediaType || text !== undefined) return change;
    for (;;) {
      try {
        // The history need not reach back to the revision of a scroll that is unchanged.
        for (const at of [undefined, revision]) {
          const file = await this.readFile(path, { phext, at, signal });
          if (file?.revision === revision) return { ...change, text: checkedText(file.data) };
        }
        return change;
      } catch (error) {
        if (error instanceof GoneError) return change;
        if (!(error instanceof UnavailableError)) throw error;
      }
      await sleep(POLL_MS, signal);
    }
  }

  #p(options: Options): string | undefined {
    return options.phext ?? this.#phext;
  }

  /** Refuses `*` where it would not stand for all phexts, but for one with this name. */
  #checkOnePhext(options: Options): void {
    if (this.#p(options) !== '*') return;
    throw new TypeError('this call covers one phext: name it, or repeat it for all `phexts()`');
  }

  #request(method: string, path: string, options: Options, more: Request['params'] = {}): Request {
    return { method, path, params: { p: this.#p(options), ...more } };
  }

  #putFile(path: string, options: FileOptions): Request {
    const more = { ...expiry(options), media_type: options.mediaType, ...attributeParams(options) };
    const request = this.#request('PUT', `files/${encode(path)}`, options, more);
    return { ...request, headers: condition(options) };
  }

  async #operation(
    id: string,
    request: Omit<Request, 'path'>,
    signal: AbortSignal | undefined,
  ): Promise<Operation | null> {
    const path = `operations/${encodeURIComponent(id)}`;
    const answer = await this.#transport.unless('no-operation', { ...request, path }, signal);
    return answer && toOperation(documentOf(answer, 'state'));
  }

  /** Reads a scroll; null if there is none. */
  async #find(route: 'read' | 'files', path: string, options: ReadOptions): Promise<Answer | null> {
    const more = { at: moment(options.at), consistency: options.stale ? 'stale' : undefined };
    const request = this.#request('GET', `${route}/${encode(path)}`, options, more);
    const binary = route === 'files';
    return this.#transport.unless('no-scroll', { ...request, binary }, options.signal);
  }

  /** Reads a text. An empty file, such as a new note, counts as an empty text. */
  async #readEditable(path: string, options: Options): Promise<Scroll | null> {
    try {
      return await this.read(path, options);
    } catch (error) {
      if (!(error instanceof RanchError) || error.kind !== 'is-file') throw error;
      const file = await this.readFile(path, options);
      if (!file?.mediaType) return this.#readEditable(path, options);
      if (file.data.length) throw error;
      return { ...file, text: '' };
    }
  }

  #transfer(verb: string, from: string, to: string, options: MoveOptions): Promise<Report> {
    // Without `from`, the whole phext would move.
    if (!from) throw new TypeError(`the source is ${JSON.stringify(from)}`);
    const more = { from, to, to_p: options.toPhext, overwrite: options.overwrite || undefined };
    const update_links = options.updateLinks || undefined;
    return this.#range('POST', verb, options, { ...more, update_links });
  }

  /** Repeats a request under one idempotency key until its operation is done. */
  async #range(
    method: string,
    path: string,
    options: RangeOptions,
    more: Request['params'],
  ): Promise<Report> {
    const params = { ...more, dry_run: options.dryRun || undefined, progress: true };
    const request = withIdempotencyKey(this.#request(method, path, options, params), options);
    for (;;) {
      const asked = now();
      const answer = documentOf(await this.#transport.success(request, options.signal), 'done');
      // The operation may end at any time from now on.
      request.appliedSince = asked;
      const report = toReport(answer);
      if (answer.done) return report;
      options.onProgress?.(report);
    }
  }

  /** Sends a request that the server carries out only once, however often it arrives. */
  #once(request: Request, options: ChangeOptions): Promise<Answer> {
    return this.#transport.success(withIdempotencyKey(request, options), options.signal);
  }
}

/** Ends without an error when the client is closed, even if further changes have arrived. */
async function* untilClosed<T>(changes: AsyncGenerator<T>, closed: AbortSignal): AsyncGenerator<T> {
  try {
    for await (const change of changes) {
      if (closed.aborted) return;
      yield change;
    }
  } catch (error) {
    if (error !== closed.reason) throw error;
  }
}

/** Removes the phext `*`. Without a phext, a search or a watch covers all. */
function unlessAll(phext: string | undefined): string | undefined {
  return phext === '*' ? undefined : phext;
}

function withIdempotencyKey(request: Request, { idempotencyKey }: Idempotency): Request {
  const headers = { ...request.headers, 'Idempotency-Key': idempotencyKey ?? randomKey() };
  return { ...request, headers, isWrite: true };
}

// biome-ignore lint/suspicious/noExplicitAny: JSON of the server
function toReport(answer: any): Report {
  const { scrolls, total, bytes: size, created, replaced, deleted, skipped } = answer;
  const counts = { scrolls, total, size, created, replaced, deleted, skipped };
  return {
    ...counts,
    revision: answer.revision,
    undoAt: answer.undo_at,
    changes: answer.changes.map(toDifference),
    links: answer.links?.updated ?? 0,
    linkChanges: (answer.links?.changes ?? []).map(({ c, ...link }: { c: string }) => ({
      path: c,
      ...link,
    })),
    ...(answer.links?.warning && { linkWarning: answer.links.warning }),
    ...(answer.id && { id: answer.id }),
    ...(answer.undoable !== undefined && { undoable: answer.undoable }),
    ...(answer.kept && { kept: answer.kept.scrolls.map(toKept) }),
    ...(answer.may_be_incomplete && { mayBeIncomplete: true }),
    ...(answer.missed && {
      missed: answer.missed.map((it: { p: string; coordinate: string }) => ({
        phext: it.p,
        path: it.coordinate,
      })),
    }),
    ...(answer.erasure && { erasure: toErasure(answer.erasure) }),
  };
}

// biome-ignore lint/suspicious/noExplicitAny: JSON of the server
function toOperation(item: any): Operation {
  return {
    id: item.id,
    kind: item.kind,
    state: item.state,
    phext: item.p,
    source: item.from,
    started: new Date(item.started),
    report: toReport(item.report),
    ...(item.to_p && { toPhext: item.to_p }),
    ...(item.to && { target: item.to }),
    ...(item.key_id && { keyId: item.key_id }),
    ...(item.error && { error: item.error }),
  };
}

function toErasure({ erased, kept, complete }: ErasureJson): Erasure {
  return {
    erased: erased.map(({ p, coordinate, versions }) => ({ phext: p, path: coordinate, versions })),
    kept: kept.map(toKept),
    complete,
  };
}

function toKept<Reason>(item: { p: string; coordinate: string; reason: Reason }) {
  return { phext: item.p, path: item.coordinate, reason: item.reason };
}

interface ErasureJson {
  erased: { p: string; coordinate: string; versions: number }[];
  kept: { p: string; coordinate: string; reason: Erasure['kept'][number]['reason'] }[];
  complete: boolean;
}

// biome-ignore lint/suspicious/noExplicitAny: JSON of the server
function toDifference({ p, c, change, before, after, from, kept }: any): Difference {
  return {
    phext: p,
    path: c,
    change,
    ...(before && { before: before.revision }),
    ...(after && { after: after.revision }),
    ...(from && { source: from }),
    ...(kept && { kept }),
  };
}

function condition({ ifRevision }: Condition): Record<string, string> {
  if (ifRevision === undefined) return {};
  return checked(ifRevision) ? { 'If-Match': `"${ifRevision}"` } : { 'If-None-Match': '*' };
}

/** JSON turns NaN and Infinity into null, which would remove the condition or expiry of a write. */
function checked(
  value: number | undefined,
  rule = 'ifRevision must be a revision',
): number | undefined {
  if (typeof value === 'number' && !Number.isFinite(value))
    throw new TypeError(`${rule}, not ${value}`);
  return value;
}

/** `fetch` would send anything else as a string, or no body at all. */
function checkedBytes(data: Uint8Array): Uint8Array {
  if (!ArrayBuffer.isView(data)) throw new TypeError('the data must be a Uint8Array');
  return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
}

function expiry({ ttlS, keepTtl }: Expiry): Request['params'] {
  return { ttl_s: ttlS, keep_ttl: keepTtl || undefined };
}

function attributeParams({ mtime, executable }: Attributes): Request['params'] {
  return { mtime_ms: checked(mtime?.getTime(), 'mtime must be a valid date'), executable };
}

function moment(at: At | undefined): string | undefined {
  return at instanceof Date ? at.toISOString() : at?.toString();
}

// biome-ignore lint/suspicious/noExplicitAny: JSON of the server
function parse({ id, data }: ServerEvent): any {
  return { ...(/^\d+$/.test(id) && { revision: Number(id) }), ...JSON.parse(data || '{}') };
}

function toChange({ p, coordinate, bytes, modified, text, ...change }: WatchChange): Change {
  return {
    revision: change.revision,
    op: change.op,
    phext: p,
    path: coordinate,
    size: bytes,
    modified: new Date(modified),
    ...(text !== undefined && { text }),
    ...(change.cursor !== undefined && { cursor: change.cursor }),
    ...(change.cause && { cause: change.cause }),
    ...(change.folder_move && { folderMove: change.folder_move }),
    ...(change.key_id && { keyId: change.key_id }),
    ...mediaType(change.media_type),
    ...attributes(change),
  };
}
