// The server's JSON, from its OpenAPI document. Made by clients/generate.py.

/** One of the `results` of the answer of `batch`. */
export interface BatchResult {
  base64?: string;
  error?: string;
  executable?: boolean;
  media_type?: string;
  mtime_ms?: number;
  revision: number;
  status: number;
  text?: string;
  ttl_s?: number;
}

/** The answer of `batch`. */
export interface Batch {
  results: BatchResult[];
}

/** The `origin` of one of the `results` of the answer of `history`. */
export interface HistoryResultOrigin {
  c: string;
  coordinate: string;
  p: string;
  revision: number;
}

/** One of the `results` of the answer of `history`. */
export interface HistoryResult {
  bytes: number;
  c?: string;
  cause?: 'expiry' | 'move' | 'copy' | 'restore';
  coordinate?: string;
  dropped?: boolean;
  executable?: boolean;
  hash?: string;
  key_id?: string;
  key_label?: string;
  media_type?: string;
  modified: string;
  mtime_ms?: number;
  op: 'write' | 'append' | 'delete';
  origin?: HistoryResultOrigin;
  p?: string;
  revision: number;
}

/** The answer of `history`. */
export interface History {
  next: string | null;
  results: HistoryResult[];
}

/** One of the `results` of the answer of `list`. */
export interface ListResult {
  bytes: number;
  cause?: 'expiry' | 'move' | 'copy' | 'restore';
  coordinate?: string;
  executable?: boolean;
  folder?: boolean;
  group?: string;
  hash?: string;
  media_type?: string;
  modified?: string;
  mtime_ms?: number;
  revision?: number;
  scrolls?: number;
  size?: number;
  ttl_s?: number;
}

/** The answer of `list`. */
export interface List {
  next: string | null;
  results: ListResult[];
}

/** One of the `results` of the answer of `phexts`. */
export interface PhextsResult {
  bytes: number;
  modified: string;
  p: string;
  revision: number;
  scrolls: number;
}

/** The answer of `phexts`. */
export interface Phexts {
  next: string | null;
  results: PhextsResult[];
}

/** The `meaning` of the answer of `search`. */
export interface SearchMeaning {
  error?: string;
  pending: number;
  rejected?: number;
  used: boolean;
}

/** The `passage` of one of the `results` of the answer of `search`. */
export interface SearchResultPassage {
  end: number;
  heading?: string;
  start: number;
}

/** One of the `results` of the answer of `search`. */
export interface SearchResult {
  coordinate: string;
  match?: string;
  media_type?: string;
  modified?: string;
  offset: number;
  p: string;
  parts: string[];
  passage?: SearchResultPassage;
  revision: number;
  score: number;
  similarity?: number;
}

/** The answer of `search`. */
export interface Search {
  complete: boolean;
  meaning?: SearchMeaning;
  next: string | null;
  results: SearchResult[];
  revision: number;
}

/** The `folder_move` of one of the `changes` of the answer of `watch`. */
export interface WatchChangeFolderMove {
  from: string;
  to: string;
}

/** One of the `changes` of the answer of `watch`. */
export interface WatchChange {
  bytes: number;
  cause?: 'expiry' | 'move' | 'copy' | 'restore';
  coordinate: string;
  cursor?: string;
  executable?: boolean;
  expires?: boolean;
  folder_move?: WatchChangeFolderMove;
  hash?: string;
  key_id?: string;
  media_type?: string;
  modified: string;
  mtime_ms?: number;
  op: 'write' | 'delete';
  p: string;
  revision: number;
  text?: string;
  undo_at?: number;
}

/** The answer of `watch`. */
export interface Watch {
  changes: WatchChange[];
  revision: number;
}
