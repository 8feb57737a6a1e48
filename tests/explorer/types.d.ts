// The types that the modules of the explorer share. They are here and not in comments of the
// modules, which browsers would have to load.

type Client = import('../../router/explorer/client.js').Client;
type ClusterView = import('../../router/explorer/cluster.js').ClusterView;
type Contents = import('../../router/explorer/contents.js').Contents;
type Drafts = import('../../router/explorer/drafts.js').Drafts;
type Editor = import('../../router/explorer/editor.js').Editor;
type Files = import('../../router/explorer/files.js').Files;
type Job = import('../../router/explorer/action.js').Job;
type Names = import('../../router/explorer/names.js').Names;
type SearchView = import('../../router/explorer/search.js').SearchView;
type Secrets = import('../../router/explorer/secrets.js').Secrets;
type SpaceView = import('../../router/explorer/space.js').SpaceView;
type State = import('../../router/explorer/state.js').State;
type Traffic = import('../../router/explorer/charts.js').Traffic;

/** The modules that are loaded on demand. */
interface Modules {
  'attach.js': typeof import('../../router/explorer/attach.js');
  'backlinks.js': typeof import('../../router/explorer/backlinks.js');
  'canvas.js': typeof import('../../router/explorer/canvas.js');
  'cluster.js': typeof import('../../router/explorer/cluster.js');
  'completion.js': typeof import('../../router/explorer/completion.js');
  'conflicts.js': typeof import('../../router/explorer/conflicts.js');
  'cubes.js': typeof import('../../router/explorer/cubes.js');
  'deletion.js': typeof import('../../router/explorer/deletion.js');
  'help.js': typeof import('../../router/explorer/help.js');
  'search.js': typeof import('../../router/explorer/search.js');
  'deleted.js': typeof import('../../router/explorer/deleted.js');
  'history.js': typeof import('../../router/explorer/history.js');
  'diff.js': typeof import('../../router/explorer/diff.js');
  'encodings.js': typeof import('../../router/explorer/encodings.js');
  'importer.js': typeof import('../../router/explorer/importer.js');
  'keys.js': typeof import('../../router/explorer/keys.js');
  'phextfile.js': typeof import('../../router/explorer/phextfile.js');
  'secrets.js': typeof import('../../router/explorer/secrets.js');
  'space.js': typeof import('../../router/explorer/space.js');
  'transfer.js': typeof import('../../router/explorer/transfer.js');
  'undo.js': typeof import('../../router/explorer/undo.js');
  'uploader.js': typeof import('../../router/explorer/uploader.js');
  'xxh3.js': typeof import('../../router/explorer/xxh3.js');
}

/** What the views may use. */
interface App {
  client: Client;
  media: import('../../router/explorer/media.js').Media;
  permissions: import('../../router/explorer/permissions.js').Permissions;
  state: State;
  /** Announces something that happened, as soon as the panels show it. */
  say(text: string, action?: Node): void;
  drafts: Drafts;
  go(route: Partial<Route>, how?: 'push' | 'replace' | 'step'): void;
  /** Asks where to go. */
  goTo(): void;
  focusSearch(): void;
  href(p: string, address: string, params?: Record<string, string>): string;
  names(p: string): Names;
  unsaved(): Editor[];
  /** Opens a scroll in the editor. */
  write(p: string, address: string): void;
  /** Follows the scroll on the screen if it has moved. */
  moved(p: string, from: string, to: string): void;
}

interface Route {
  view: 'start' | 'phext' | 'search' | 'cluster' | 'space';
  /** The phext, '' outside of one. */
  p: string;
  /** A scroll, a prefix, or '' for the first scroll. */
  address: string;
  /** `tenant`, `at`, `find`, `heading`, `zoom`, and those of a search or of the console. */
  params: Record<string, string>;
}

/** A part of the page that derives from the state. */
interface Panel {
  /** While it is not in the document, the panel stays outdated. */
  element?: Element;
  /** Notes a change, and returns whether the panel may depend on it. */
  concerns(change: Change): boolean;
  /** Shows the present state. After a temporary `Refusal`, it is called again. */
  refresh(): unknown;
  /** Whether that needs no request. */
  isLocal?: boolean;
}

interface WatchListener {
  changed(change: Change): void;
  /** `problem` says why the server refuses the watch. */
  connected(status: 'waiting' | 'live' | 'off', problem: string): void;
  /** Changes up to this revision may be missing. */
  skipped(revision: number): void;
}

// Requests.

/** `owner` names the tenant, or the administrator. */
type Login = { key: string; role: 'tenant' | 'admin'; owner: string };

/** A request that creates a key. After a change of the login, only its idempotency key is left. */
type KeyRequest = { id: string; path?: string; json?: unknown; sentMs?: number };

type RangeRequest = (
  job: Job,
  method: string,
  path: string,
  params: RequestOptions['params'],
  headers?: Record<string, string>,
  // biome-ignore lint/suspicious/noExplicitAny: the JSON of a response.
) => Promise<any>;

type ScopeRule = { p?: string; in?: string; role?: string };

type Permission = { write: boolean; scoped: boolean; isGuess?: boolean };

interface RequestOptions {
  /** Without `tenant`, an administrator's request is about the tenant on the screen. */
  params?: Record<string, string | number | boolean | null | undefined>;
  method?: string;
  headers?: Record<string, string>;
  body?: string | Blob;
  signal?: AbortSignal;
  attempts?: Attempts;
}

/** The requests that share an idempotency key. */
interface Attempts {
  count: number;
  /** The earliest time at which one of them may have been applied. */
  appliedSince?: number;
  createsKey?: boolean;
}

// Elements and dialogs.

type Child = Node | string | number | null | undefined | false;
// biome-ignore lint/suspicious/noExplicitAny: each listener names the type of its event.
type Prop = string | number | boolean | null | undefined | ((event: any) => unknown);
type Props = Record<string, Prop> & {
  [Name in 'keydown' | 'pointerdown' | 'pointermove' | 'submit' | 'change']?: (
    event: HTMLElementEventMap[Name],
  ) => unknown;
};
type MenuItem = [name: string, action: () => unknown, key?: string] | false;
type Values = Record<string, string | undefined>;

interface Field {
  name: string;
  label: string;
  /** The type of the input. */
  type?: string;
  value?: string | number | null;
  required?: boolean;
  isReadOnly?: boolean;
  /** Whether it appears only when an error names it. */
  isHidden?: boolean;
  /** Whether a number must be an integer. */
  isWhole?: boolean;
  hint?: string;
  /** The values to choose from, with their labels. */
  options?: Record<string, string>;
  suggestions?: Record<string, string>;
}

interface Question {
  title: string;
  text?: string;
  fields?: (Field | HTMLElement)[];
  /** A name that the user has to type, for a far-reaching action. */
  confirm?: string;
  /** The label of the button. Without it, the dialog only informs. */
  action?: string;
  /** The label of the other button, where "Cancel" would be ambiguous. */
  dismissal?: string;
  isDangerous?: boolean;
  /** Messages for this form, by the code of an error. */
  errors?: Record<string, string>;
  /** Follows the fields. The action is only possible while the preview succeeds. */
  preview?(
    values: Values,
    isCurrent: () => boolean,
    job: Job,
  ): Promise<Node | import('../../router/explorer/dialogs.js').Futile | null>;
  /** May return a function, which is called after the dialog has closed. */
  run?(values: Values, job: Job): Promise<unknown>;
}

// Phexts.

type Phext = { p: string; scrolls: number; bytes: number; revision: number; modified: string };
type PhextPage = { results: Phext[]; next?: string | null };
type Order = 'name' | 'scrolls' | 'bytes' | 'modified';
type Result = {
  p: string;
  coordinate: string;
  parts: string[];
  match?: string;
  passage?: { heading?: string };
  similarity?: number;
};
type PlannedChange = { c: string; change: string; href?: string };
type Upload = [path: string, file: File];
type PhextScroll = { c: string; text: string };
/** `path` is that of its file. */
type FoundPhext = { name: string; path: string; scrolls: PhextScroll[] };
type Backlink = { coordinate: string; before: string; after: string };
/** Items `a0` to `a1` of the first list became `b0` to `b1` of the second. */
type Hunk = { a0: number; a1: number; b0: number; b1: number };
type Cell = { group: Group; place: number[]; weight: number };

interface Group {
  /** The prefix or address. */
  group: string;
  scrolls: number;
  bytes: number;
  folder?: boolean;
}

interface Level {
  /** As far as loaded. */
  groups: Group[];
  /** Whether there are others. */
  more: boolean;
  /** Ends when everything is loaded, or `GROUPS_MAX` of it. */
  all: Promise<void>;
}

/** A cell of the 3D view. `rank` orders the places in a cube. */
type Block = Group & { place: number[]; rank: bigint };
/** The cells of a cube in order, and what is missing from them. */
type Surroundings = { cells: Block[]; isPartial: boolean; hasPaths: boolean };

/** What the 3D view shows. */
interface Sight extends Surroundings {
  /** The cube, 0 to 2. */
  depth: number;
  /** It has no scrolls if the route names an empty place. */
  chosen: Block;
  /** The previous and the next cell along each dimension. */
  neighbours: (Block | undefined)[];
  titles: Map<string, string>;
}

/** Pixels from the middle of the 3D view. */
type Spot = [x: number, y: number];
/** A drawn cell. `x`, `y` and `z` count columns, rows and floors from the middle of the cube. */
type Solid = Figures<'x' | 'y' | 'z' | 'size'> & { cell: Block; spot: Spot; node: SVGGElement };

/**
 * `unit` is a cell's width in pixels. The cube extends by `w`, `d` and `bottom` from its middle,
 * and `sx` and `sy` are the signs of its nearest corner.
 */
interface Camera extends Figures<'unit' | 'w' | 'd' | 'bottom' | 'sx' | 'sy'> {
  project(x: number, y: number, z: number, up?: number): Spot;
  /** The edge of a floor. */
  outline(z: number): Spot[];
}

interface Moves {
  /** Goes into a group, or to a scroll. */
  open(group: string): void;
  move(dimension: number, where: { direction?: 1 | -1; value?: number }): void;
  step(direction: 1 | -1): void;
  menu(anchor: Element, folder: string): void;
}

interface Change {
  revision: number;
  op: 'write' | 'delete';
  p: string;
  coordinate: string;
  bytes: number;
  modified: string;
  cause?: Version['cause'];
  folder_move?: { from: string; to: string };
  undo_at?: number;
  key_id?: string;
}

interface Version {
  revision: number;
  op: 'write' | 'append' | 'delete';
  bytes: number;
  modified: string;
  /** The id of the key that made it. */
  key_id?: string;
  key_label?: string;
  cause?: 'expiry' | 'move' | 'copy' | 'restore';
  /** Whether the history has lost its content. */
  dropped?: boolean;
  /** Its address before a move. */
  c?: string;
}

interface Scroll {
  text: string;
  /** Whether there is more than `text`. */
  isCut: boolean;
  /** In bytes. */
  size: number;
  /** 0 if there is no scroll. */
  revision: number;
  modified: string | null;
  /** Seconds until it expires. */
  ttl: string | null;
  /** The media type of a file that has bytes. */
  type?: string;
}

/** `tenant` is '' unless an administrator has opened one. */
type NoteAddress = { tenant: string; p: string; address: string };

interface Saved {
  revision: number;
  text: string;
  isMerged?: boolean;
  /** Whether the stored text may have more than `text`. */
  mayDiffer?: boolean;
}

interface KeptDraft {
  /** Absent in the drafts of older releases. */
  owner?: string;
  draft: Draft;
  text: string;
}

interface Draft extends NoteAddress {
  /** The revision that the text is based on, 0 for none. */
  revision: number;
  /** The text of that revision. */
  base: string;
  /** Set if the scroll expires. A plain write would clear its expiry. */
  ttl: string | null;
  /** Where the note was at a revision, if the text has followed it since. */
  origin?: NoteAddress & { revision: number };
}

/** A text, or [kind, attributes?, ...children]. */
// biome-ignore lint/suspicious/noExplicitAny: the attributes depend on the kind.
type TreeNode = string | any[];
/** A name and its value, as the router has read them from front matter. */
type Property = [string, string | string[]];
/** `start` is the index that the first character of `text` would have in the whole note. */
type Piece = { text: string; start: number; end: number };

type Target = { target: string; wiki: boolean };

/** Where a text is. */
interface Place {
  p: string;
  address: string;
  /** The top-level folders and paths of the phext. */
  known: Set<string>;
  /** Aborted when the user leaves the text. */
  signal: AbortSignal;
  /** For an embedded note: its heading or block, and the notes around it. */
  part?: string;
  outer?: string[];
}

interface Embed {
  /** Holds a link until the embed is loaded. */
  box: HTMLElement;
  target: string;
  isWiki: boolean;
  isInLink: boolean;
  label: string;
  width?: string;
  height?: string;
}

interface Hooks {
  embed(embed: Embed): void;
  /** The URL of the search for a tag. */
  tag(name: string): string;
  footnotes: import('../../router/explorer/footnotes.js').Footnotes;
  /** Absent if the front matter is not a mapping. */
  properties?: Property[];
  /** Links the addresses in plain text. */
  text(text: string): (Node | string)[];
  link(link: HTMLAnchorElement, target: string, isWiki: boolean): void;
  task(box: HTMLInputElement, offset: number): void;
}

// The console.

type Finding = { code: string; severity: 'problem' | 'warning'; message: string; remedy: string };
type Point = {
  time: number;
  requests: number;
  errors: number;
  rejected: number;
  p99: number | null;
};
type Figures<Name extends string> = Record<Name, number>;

interface ClusterNode {
  id: number;
  name: string;
  addr: string;
  state: string;
  duty: string;
  version: string;
  commit?: string;
}

interface Shard {
  id: number;
  leader: number | null;
  replicas: number[];
  term: number;
  lag: number | null;
  moving: Figures<'from' | 'to' | 'sent_bytes' | 'total_bytes'> | null;
  backlog: Figures<'node' | 'entries'>[];
}

type TenantMove = Figures<'from' | 'to' | 'copied_bytes' | 'total_bytes'> & {
  tenant: string;
  phase: string;
  remaining_s: number | null;
  error: string | null;
};

/** The response of `admin/overview`. */
interface Overview {
  status: 'ok' | 'degraded' | 'down';
  tenants: number;
  cluster: {
    name: string | null;
    nodes: ClusterNode[];
    meta: Shard | null;
    shards: Shard[];
    tolerance?: { nodes: number; zones: string[]; critical_zones: string[] };
    healing?: { paused_s: number; nodes: { message: string }[] };
    cluster_version: number;
    next_version: number | null;
    checks: Finding[];
    notes: string[];
    backup: {
      stored_at: string | null;
      age_s: number | null;
      failure: string | null;
      damaged_chunks: number;
    } | null;
    moves: Figures<'running' | 'waiting' | 'wanted' | 'placed' | 'bytes_left' | 'eta_s'> | null;
    tenant_moves?: TenantMove[];
    growth?: Figures<
      'from_shards' | 'to_shards' | 'tenants_left' | 'tenants_moved' | 'remaining_s'
    > | null;
  };
  resources: Record<
    string,
    Figures<
      | 'disk_free_bytes'
      | 'disk_reserve_bytes'
      | 'data_bytes'
      | 'memory_bytes'
      | 'cpu_s'
      | 'uptime_s'
    >
  >;
  certificates: { node: number | null; kind: string; expires_in_s: number }[];
  requests: Figures<'router' | 'uptime_s' | 'total' | 'client_errors' | 'server_errors'> & {
    bounds_s: number[];
    counts: number[];
  };
}

/** The contents of typos.json. A repair has a description, an expression and its replacement. */
interface Typos {
  file_name: string;
  copy_names: string[];
  temporary: string[];
  secret_names: string[];
  repairs: [string, string, string][];
}

interface SecretRule {
  what: string;
  guess?: boolean;
  whole?: boolean;
  pattern: string;
  unless?: string[];
  context?: string;
  name?: string;
  except?: string;
}

/** The contents of secrets.json. */
interface SecretRules {
  escape: string;
  placeholders: Record<string, string>;
  contents: SecretRule[];
  folders: { what: string; file: string; pattern: string; parent_file?: string }[];
}
