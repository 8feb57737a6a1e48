// Lists that arrive in pages.

import { type Answer, documentOf, RanchError } from './errors.js';
import type { Request, Transport } from './transport.js';
import type { Meaning } from './types.js';

/** A search that ran out of time may need several requests for one page. */
const EMPTY_PAGES_MAX = 10;
/** The largest `limit` that every history accepts. Without one, the server sends its largest page. */
const HISTORY_LIMIT_MAX = 1_000;

/** The sizes of the first page and of later ones. Many callers stop within the first. */
export type Sizes = readonly [number, number | undefined];
export const LIST: Sizes = [1_000, 10_000];
export const HISTORY: Sizes = [100, undefined];
export const SEARCH: Sizes = [100, 100];

interface PageOptions {
  limit?: number;
  signal?: AbortSignal;
  onMeaning?: (meaning: Meaning) => void;
}

/** The state of a list: what to ask for next. */
export class Pages<Item> {
  readonly #transport: Transport;
  readonly #request: Request;
  readonly #sizes: Sizes;
  readonly #options: PageOptions;
  readonly #params: NonNullable<Request['params']>;
  /** The results that the limit still allows. */
  left: number;

  constructor(transport: Transport, request: Request, sizes: Sizes, options: PageOptions) {
    this.#transport = transport;
    this.#request = request;
    this.#sizes = sizes;
    this.#options = options;
    this.#params = { ...request.params };
    this.left = options.limit ?? Number.POSITIVE_INFINITY;
  }

  /** The moment of a list of the past. After the first page, it is a revision. */
  get at(): string | undefined {
    return this.#params.at?.toString();
  }

  /** Yields the results one by one. */
  async *each<T>(convert: (item: Item) => T): AsyncGenerator<T> {
    for await (const page of this) {
      for (const item of page) yield convert(item);
    }
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Item[]> {
    const [params, { signal, onMeaning }] = [this.#params, this.#options];
    let size: number | undefined = this.#sizes[0];
    for (let empty = 0; this.left > 0; size = this.#sizes[1]) {
      params.limit = this.left < (size ?? HISTORY_LIMIT_MAX) ? this.left : size;
      const answer = await this.#transport.success({ ...this.#request, params }, signal);
      const body = documentOf(answer, 'results');
      // Groups and phexts do not name their revision, so their moment must be one.
      const namesRevision = !params.group && this.#request.path !== 'phexts';
      if (params.at !== undefined && namesRevision) Object.assign(params, pinned(answer, body));
      if (body.meaning) onMeaning?.(body.meaning);
      const results: Item[] = body.results.slice(0, this.left);
      this.left -= results.length;
      yield results;
      if (body.next === null || body.next === undefined) return;
      params.after = body.next;
      empty = results.length ? 0 : empty + 1;
      if (empty > EMPTY_PAGES_MAX) {
        throw new RanchError('the search makes no progress: narrow it with `pattern` or `phext`');
      }
    }
  }
}

/** The revisions of a page of the past. Further pages are read at these, because an age moves on. */
function pinned({ headers }: Answer, page: { at?: number; until?: number }): Request['params'] {
  const at = page.at ?? headers.get('x-ranch-revision');
  if (at === null)
    throw new RanchError('the server is too old for this request: upgrade all nodes and routers');
  return { at, until: page.until };
}
