// Types of requests and responses. Sizes are in bytes.

/** A revision, a time, or an age such as '10m'. */
export type At = number | Date | string;

/** Why a scroll was changed, unless a client wrote or deleted it. */
export type Cause = 'expiry' | 'move' | 'copy' | 'restore';

/** The expiry of a scroll that is written. */
export interface Expiry {
  /** Seconds until it expires; 0 for never. By default, only an append keeps an earlier expiry. */
  ttlS?: number;
  /** Keeps the expiry that the scroll has. Cannot be combined with `ttlS`. */
  keepTtl?: boolean;
}

/** What a file system knows about a file besides its contents. */
export interface Attributes {
  /** The time of modification that the writer has stated. */
  mtime?: Date;
  /** A write without it keeps the flag. */
  executable?: boolean;
}

/** Is called with the bytes that have arrived, and with the size. */
export type OnBytes = (done: number, size: number) => void;

/** A text and its revision. */
export interface Scroll {
  path: string;
  text: string;
  revision: number;
  modified?: Date;
  /** Seconds until the scroll expires, if it does. */
  ttlS?: number;
}

/** The bytes of a file or a text. */
export interface StoredFile extends Omit<Scroll, 'text'>, Attributes {
  data: Uint8Array;
  /** Missing for a text. */
  mediaType?: string;
  /** The XXH3-128 of the contents in hexadecimal, if the server knows it. */
  hash?: string;
}

/** A file or a text in an export. */
export interface ExportedFile extends StoredFile {
  phext: string;
}

/** The scrolls as they were at one `revision`. Iterating `files` fetches them. */
export interface Export {
  revision: number;
  files: AsyncGenerator<ExportedFile>;
}

/** A file or a text whose bytes are still to be read. */
export interface Download extends Omit<StoredFile, 'data'> {
  size: number;
  body: ReadableStream<Uint8Array>;
}

/** A scroll in a list. */
export interface Entry extends Attributes {
  path: string;
  size: number;
  revision: number;
  modified: Date;
  /** Seconds until the scroll expires, if it does. */
  ttlS?: number;
  /** Given for a file. */
  mediaType?: string;
  /** The XXH3-128 of the contents in hexadecimal, if the server knows it. */
  hash?: string;
  /** Given if the list asks for texts, except for a file. */
  text?: string;
}

/** A scroll or a subfolder in a folder. */
export interface Child {
  /** A subfolder's path ends with a slash. */
  path: string;
  isFolder: boolean;
  /** `scrolls` and `size` include everything below a subfolder. */
  scrolls: number;
  size: number;
}

/** A list, and the revision since which a watch delivers all later changes. */
export interface Snapshot {
  revision: number;
  entries: Entry[];
}

/** A phext, which is a named set of scrolls. */
export interface Phext {
  name: string;
  scrolls: number;
  size: number;
  revision: number;
  modified: Date;
}

/** A search result. */
export interface Hit {
  phext: string;
  path: string;
  score: number;
  revision: number;
  modified?: Date;
  /** Offset of the first match, in bytes of the UTF-8 text. */
  offset: number;
  /** The text around the matches; every second element is a match. */
  parts: string[];
  /** Set if the scroll was found by any word or by its meaning, not by all words. */
  partial?: true;
  /** Given for a file. Its name is searched instead of its bytes. */
  mediaType?: string;
  /** Set if the scroll was found only by its meaning. */
  byMeaning?: true;
  /** In a search by meaning: the part of the text, in bytes, and the Markdown heading above it. */
  passage?: { start: number; end: number; heading?: string };
  /** The cosine between the query and the closest passage. It does not depend on other scrolls. */
  similarity?: number;
}

/** The state of a search by meaning. */
export interface Meaning {
  /** Whether the ranking includes vectors. */
  used: boolean;
  /** The number of searched scrolls that wait for their vectors. */
  pending: number;
  /** The number of those with a passage that the model has rejected so far. */
  rejected?: number;
  /** Why vectors were not used, or why they do not catch up. */
  error?: string;
}

/** An earlier or the current version of a scroll. */
export interface Version extends Attributes {
  revision: number;
  op: 'write' | 'append' | 'delete';
  size: number;
  modified: Date;
  cause?: Cause;
  /** The key that made the change. */
  keyId?: string;
  keyLabel?: string;
  /** Where the scroll was, if this version is from before a move. */
  phext?: string;
  path?: string;
  /** Given if the version is a file. */
  mediaType?: string;
  /** Set if the history has dropped the contents, so that they cannot be read or restored. */
  dropped?: boolean;
}

/** A scroll that differs between two moments, or that a dry run would change. */
export interface Difference {
  phext: string;
  path: string;
  change: 'created' | 'replaced' | 'deleted';
  /** The revisions of its versions in a `diff`. */
  before?: number;
  after?: number;
  /** The path from which a move or copy takes the text. */
  source?: string;
  /** In a `diff` with `by`: why a restore would not undo all of the key's changes. */
  kept?: 'changed-later' | 'changed-between' | 'moved-here';
}

/** Where versions were erased, and which addresses may still have their texts. */
export interface Erasure {
  erased: { phext: string; path: string; versions: number }[];
  kept: {
    phext: string;
    path: string;
    reason: 'copy' | 'current' | 'read-only' | 'other-versions';
  }[];
  /** False if further addresses are affected. */
  complete: boolean;
}

/** What an operation on many scrolls has changed: `scrolls` of `total`. */
export interface Report {
  scrolls: number;
  total: number;
  size: number;
  created: number;
  replaced: number;
  deleted: number;
  /**
   * Scrolls that a restore leaves out, because their versions have expired or are lost. For a move,
   * notes that are too large for their links to be updated.
   */
  skipped: number;
  revision: number;
  /** `restoreAll` at this revision undoes the operation. */
  undoAt: number;
  /** Whether the history has all that an undo needs. */
  undoable?: boolean;
  /** Given while the operation runs, for `wait` and `cancel`. */
  id?: string;
  /** Given for an erasure. */
  erasure?: Erasure;
  /** For a restore with `by`: the first 100 scrolls in which the key's changes remain. */
  kept?: { phext: string; path: string; reason: NonNullable<Difference['kept']> }[];
  /** Likewise: scrolls whose version from before the key's changes is gone, or that may expire. */
  missed?: { phext: string; path: string }[];
  /** Likewise: true if the history has forgotten changes from that period. */
  mayBeIncomplete?: boolean;
  /** Given if links that were written during a move could not be updated. */
  linkWarning?: string;
  /** The first 100 changes of a dry run. */
  changes: Difference[];
  /** The links that a move with `updateLinks` has changed. */
  links: number;
  /** The first 100 of these links in a dry run. `path` is the note that has the link. */
  linkChanges: { path: string; old: string; new: string }[];
}

/** An operation on many scrolls. The server finishes it, even if its client has ended. */
export interface Operation {
  id: string;
  kind: 'move' | 'copy' | 'delete' | 'restore' | 'erase';
  state: 'running' | 'done' | 'cancelled' | 'failed';
  phext: string;
  source: string;
  toPhext?: string;
  target?: string;
  keyId?: string;
  started: Date;
  error?: string;
  report: Report;
}

/** The storage of a tenant, which a key with a scope does not see, and the reach of its history. */
export interface Usage {
  /** A restore to this revision or a later one finds every version. */
  completeFrom: number;
  completeSince?: Date;
  scrolls?: number;
  used?: number;
  uploads?: number;
  history?: number;
  quota?: number;
}

/** Options of operations on many scrolls. */
export interface RangeOptions extends Options, Idempotency {
  /** Checks and counts, and changes nothing. */
  dryRun?: boolean;
  /** Called about every second while a large operation runs. */
  onProgress?: (report: Report) => void;
}

/** Options of a move or copy. */
export interface TransferOptions extends RangeOptions {
  /** The phext of the targets, by default that of the sources. */
  toPhext?: string;
  /** Replaces existing scrolls, which are an error otherwise. */
  overwrite?: boolean;
}

/** Options of a move. */
export interface MoveOptions extends TransferOptions {
  /** Also changes the Markdown links to the moved notes and in them. */
  updateLinks?: boolean;
}

/** A change of a scroll. */
export interface Change extends Attributes {
  revision: number;
  op: 'write' | 'delete';
  phext: string;
  path: string;
  size: number;
  modified: Date;
  /** Given if the watch asks for texts, unless it has over 1 MiB and has left the history. */
  text?: string;
  /** A new watch continues after this change with `since: change.cursor ?? change.revision`. */
  cursor?: string;
  cause?: Cause;
  /** Given if the scroll was moved with its folder, and the key may read both folders. */
  folderMove?: { from: string; to: string };
  /** The key that made the change. */
  keyId?: string;
  /** Given for a file, which never has a `text`. */
  mediaType?: string;
  /** The XXH3-128 of the contents in hexadecimal, if the server knows it. */
  hash?: string;
}

interface Target {
  path: string;
  phext?: string;
  /** The revision that the scroll must have; 0 requires that there is none. */
  ifRevision?: number;
}

/** An operation of a batch. Writing an empty text deletes the scroll. `data` is as in `writeFile`. */
export type Op =
  | ({ op: 'read' | 'delete' } & Target)
  | ({ op: 'write' | 'append'; text: string; newLine?: boolean } & Target & Expiry & Attributes)
  | ({ op: 'write'; data: Uint8Array; mediaType?: string } & Target & Expiry & Attributes)
  | ({ op: 'touch'; ttlS: number } & Target);

/** The result of one operation of a batch. */
export interface Result extends Attributes {
  /** An HTTP status. */
  status: number;
  /** The revision of the scroll, 0 if there is none. */
  revision: number;
  text?: string;
  /** The bytes of a file that was read. */
  data?: Uint8Array;
  /** Given for a file. */
  mediaType?: string;
  /** Why the operation failed. */
  error?: string;
  /** Seconds until the scroll expires, if it does. */
  ttlS?: number;
}

/** Options of every method. */
export interface Options {
  /** The phext, by default that of the client. */
  phext?: string;
  /** Cancels the request. */
  signal?: AbortSignal;
}

/** An option of changes. */
export interface Idempotency {
  /**
   * A change with the same key applies only once, even if another process repeats it. For at least
   * ten minutes, a repetition gets the first result.
   */
  idempotencyKey?: string;
}
