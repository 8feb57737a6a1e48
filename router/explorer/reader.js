// Shows one scroll: its text with links, its earlier versions, and its editor.

import { coordinate, encode, links } from './address.js';
import { Refusal } from './client.js';
import { compared } from './diff.js';
import { ago, bytes, failed, h, plural, replace, time } from './dom.js';
import { Editor } from './editor.js';
import { format } from './route.js';

/** @typedef {import('./client.js').Client} Client */
/** @typedef {import('./contents.js').Contents} Contents */
/**
 * @typedef {object} Version
 * @property {number} revision
 * @property {'write' | 'append' | 'delete'} op
 * @property {number} bytes
 * @property {string} modified
 */
/**
 * @typedef {object} Scroll
 * @property {string} text
 * @property {boolean} isCut whether there is more than `text`
 * @property {number} size in bytes
 * @property {number} revision 0 when there is no scroll
 * @property {string | null} modified
 */

/** Bytes of a text that are shown, and up to which it can be edited here. */
const SHOWN_BYTES_MAX = 1 << 20;
const VERSIONS_MAX = 200;
const MARKS_MAX = 500;
/** Time after which a slow answer is announced, in milliseconds. */
const PATIENCE_MS = 250;

/**
 * Reads the beginning of an answer and leaves the rest.
 * @param {Response} response
 * @returns {Promise<Scroll>}
 */
async function beginning(response) {
  const parts = [];
  let size = 0;
  const reader = response.body?.getReader();
  let isCut = false;
  while (reader && !isCut) {
    const { done, value } = await reader.read();
    if (done) break;
    parts.push(value.subarray(0, SHOWN_BYTES_MAX - size));
    size += value.length;
    isCut = size > SHOWN_BYTES_MAX;
  }
  if (isCut) reader?.cancel().catch(() => {});
  // A byte order mark is a part of the text, and a character at the cut may be incomplete.
  const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
  const text = parts.map((part) => decoder.decode(part, { stream: true })).join('');
  const { headers } = response;
  const revision = headers.get('x-ranch-revision') ?? headers.get('etag') ?? '';
  return {
    text: text + (isCut ? '' : decoder.decode()),
    isCut,
    size: Number(headers.get('content-length')) || size,
    revision: Number(revision.replace(/\D/g, '')),
    modified: headers.get('last-modified'),
  };
}

export class Reader {
  #client;
  #say;
  #loading = new AbortController();
  /** Open editors by scroll. @type {Map<string, Editor>} */
  #editors = new Map();
  /** @type {Contents | null} */
  #contents = null;
  #p = '';
  #address = '';
  #find = '';
  /** The newest version. @type {Scroll | null} */
  #scroll = null;
  /** What the page shows, and the number of known paths when its links were made. */
  #shown = { scroll: /** @type {Scroll | null} */ (null), isOld: false, known: 0 };

  /**
   * @param {Client} client
   * @param {(text: string) => void} say announces something that happened
   * @param {() => void} drafts called when editors open or close
   */
  constructor(client, say, drafts) {
    this.#client = client;
    this.#say = say;
    this.drafts = drafts;
    this.tools = h('div', { class: 'bar tools' });
    this.history = h('div', { class: 'history', hidden: true });
    this.body = h('div', { class: 'text', tabindex: 0, role: 'region', 'aria-label': 'Text' });
    this.element = h('article', {}, this.tools, this.history, this.body);
  }

  get unsaved() {
    return [...this.#editors.values()].filter((editor) => editor.isChanged);
  }

  get #name() {
    return `${this.#client.tenant}\n${this.#p}\n${this.#address}`;
  }

  /**
   * @param {Contents} contents
   * @param {string} address
   * @param {{ at?: string, find?: string }} params an earlier revision; words to mark, one a line
   */
  async show(contents, address, { at = '', find = '' }) {
    const isNew = contents !== this.#contents || address !== this.#address;
    this.#contents = contents;
    this.#p = contents.p;
    this.#address = address;
    this.#find = find;
    if (isNew) {
      this.#scroll = null;
      this.#shown.scroll = null;
      this.history.hidden = true;
      this.body.scrollTop = 0;
    }
    const editor = this.#editors.get(this.#name);
    if (editor) return editor.element.isConnected ? undefined : this.#showEditor(editor);
    if (!this.body.isConnected) this.#showText();
    await this.#load(at);
    if (at && this.history.hidden) await this.openHistory(Number(at));
  }

  /**
   * Another writer changed the scroll shown.
   * @param {number} revision
   */
  changed(revision) {
    if (this.#editors.has(this.#name) || !this.history.hidden) return;
    if (revision > (this.#scroll?.revision ?? 0)) this.#load('');
  }

  /** Makes the links again when the phext turns out to have more paths than were known. */
  relink() {
    const { scroll, isOld, known } = this.#shown;
    const pre = this.body.querySelector('pre');
    if (!scroll || !pre || pre.contains(document.activeElement)) return;
    if (this.#contents?.known.size !== known) this.#render(scroll, isOld);
  }

  /** @param {string} at */
  async #load(at) {
    this.#loading.abort();
    const loading = new AbortController();
    this.#loading = loading;
    const timer = setTimeout(() => this.element.setAttribute('aria-busy', 'true'), PATIENCE_MS);
    try {
      const scroll = await this.#read(at, loading.signal);
      if (loading.signal.aborted) return;
      if (!at) this.#scroll = scroll;
      this.#render(scroll, Boolean(at));
    } catch (error) {
      if (loading.signal.aborted) return;
      if (!(error instanceof Refusal)) throw error;
      replace(this.tools);
      replace(
        this.body,
        failed(error, () => this.#load(at)),
      );
    } finally {
      clearTimeout(timer);
      if (this.#loading === loading) this.element.removeAttribute('aria-busy');
    }
  }

  /**
   * @param {string} at
   * @param {AbortSignal} signal
   * @returns {Promise<Scroll>}
   */
  async #read(at, signal) {
    const params = { p: this.#p, at };
    try {
      return await beginning(
        await this.#client.request(`read/${encode(this.#address)}`, { params, signal }),
      );
    } catch (error) {
      if (!(error instanceof Refusal) || error.status !== 404) throw error;
      return { text: '', isCut: false, size: 0, revision: 0, modified: null };
    }
  }

  /**
   * @param {Scroll} scroll
   * @param {boolean} isOld
   */
  #render(scroll, isOld) {
    const { text, isCut, size, revision, modified } = scroll;
    const known = this.#contents?.known ?? new Set();
    this.#shown = { scroll, isOld, known: known.size };
    const tool = (
      /** @type {string} */ name,
      /** @type {string} */ title,
      /** @type {() => void} */ click,
    ) => h('button', { type: 'button', title, click }, name);
    const facts = h(
      'span',
      { class: 'facts' },
      coordinate(this.#address) && h('code', {}, this.#address),
      revision > 0 && h('span', {}, bytes(size)),
      revision > 0 && h('span', {}, `revision ${revision}`),
      modified && time(modified),
    );
    const download = () => this.download(isOld ? revision : null);
    const buttons = [
      !isCut && !isOld && tool(revision ? 'Edit' : 'Write', 'Key: e', () => this.edit()),
      !isCut && revision > 0 && tool('Copy', 'Copy the text', () => this.copy(text)),
      tool('History', 'Earlier versions', () => this.openHistory()),
      revision > 0 && tool('Download', 'Save the text as a file', download),
    ];
    replace(this.tools, facts, ...buttons);
    if (!revision) {
      const hint = isOld ? 'There was no scroll here then.' : 'There is no scroll here.';
      const more = 'Press e to write one. If there was one, History can bring it back.';
      replace(this.body, h('div', { class: 'note' }, h('p', {}, hint), !isOld && h('p', {}, more)));
      return;
    }
    const { tenant } = this.#client;
    const parts = links(text, known).map(({ text: words, address, url }) => {
      if (url) return h('a', { href: url, rel: 'noopener noreferrer', target: '_blank' }, words);
      if (!address) return words;
      return h('a', { href: format({ p: this.#p, address, params: { tenant } }) }, words);
    });
    const pre = h('pre', {}, ...parts);
    const cut = `These are the first ${bytes(SHOWN_BYTES_MAX)} of ${bytes(size)}. `;
    const whole = tool('Download all of it', '', download);
    replace(this.body, isCut && h('p', { class: 'cut' }, cut, whole), pre);
    this.#mark(pre);
  }

  /**
   * Marks what a search found, and brings the first place into view.
   * @param {HTMLElement} pre
   */
  #mark(pre) {
    if (!('highlights' in CSS)) return;
    CSS.highlights.delete('found');
    const terms = this.#find.split('\n').filter(Boolean);
    if (!terms.length) return;
    /** @type {Range[]} */
    const ranges = [];
    const walker = document.createTreeWalker(pre, NodeFilter.SHOW_TEXT);
    while (walker.nextNode() && ranges.length < MARKS_MAX) {
      const node = walker.currentNode;
      const text = node.textContent ?? '';
      for (const term of terms) {
        let from = text.indexOf(term);
        while (from >= 0 && ranges.length < MARKS_MAX) {
          const range = new Range();
          range.setStart(node, from);
          range.setEnd(node, from + term.length);
          ranges.push(range);
          from = text.indexOf(term, from + term.length);
        }
      }
    }
    CSS.highlights.set('found', new Highlight(...ranges));
    const [first] = ranges.sort((a, b) => a.compareBoundaryPoints(Range.START_TO_START, b));
    if (!first) return;
    const [place, box] = [first.getBoundingClientRect(), this.body.getBoundingClientRect()];
    if (place.bottom > box.bottom) this.body.scrollTop += place.top - box.top - box.height / 3;
  }

  edit() {
    const scroll = this.#scroll;
    if (!scroll || scroll.isCut || this.#editors.has(this.#name)) return;
    const name = this.#name;
    const draft = {
      p: this.#p,
      address: this.#address,
      tenant: this.#client.tenant,
      revision: scroll.revision,
      base: scroll.text,
    };
    const editor = new Editor(this.#client, draft, (revision) => {
      this.#editors.delete(name);
      this.drafts();
      if (revision !== null) this.#say(`Saved ${draft.address}, revision ${revision}.`);
      if (this.#name !== name) return;
      this.#showText();
      this.#load('').then(() => this.body.focus());
    });
    editor.area.addEventListener('input', this.drafts);
    this.#editors.set(name, editor);
    this.#showEditor(editor);
  }

  /** @param {Editor} editor */
  #showEditor(editor) {
    this.#loading.abort();
    this.element.replaceChildren(editor.element);
    (editor.conflict.hidden ? editor.area : editor.conflict.querySelector('button'))?.focus();
  }

  #showText() {
    this.element.replaceChildren(this.tools, this.history, this.body);
  }

  /** @param {string} text */
  async copy(text) {
    try {
      await navigator.clipboard.writeText(text);
      this.#say('Copied.');
    } catch {
      // Without a secure context there is no clipboard: the selection is one keystroke from it.
      const pre = this.body.querySelector('pre');
      if (pre) getSelection()?.selectAllChildren(pre);
      this.#say('Selected. Press Ctrl+C to copy.');
    }
  }

  /**
   * A plain link could not send the key.
   * @param {number | null} at
   */
  async download(at) {
    const name = `${this.#p}-${this.#address.replace(/[/\\]/g, '-')}`;
    this.#say('Downloading …');
    try {
      const params = { p: this.#p, at };
      const response = await this.#client.request(`read/${encode(this.#address)}`, { params });
      const href = URL.createObjectURL(await response.blob());
      h('a', { href, download: /\.\w+$/.test(name) ? name : `${name}.txt` }).click();
      setTimeout(() => URL.revokeObjectURL(href), 60_000);
      this.#say('Downloaded.');
    } catch (error) {
      this.#say(error instanceof Refusal ? error.message : 'The download broke off.');
    }
  }

  /**
   * Shows a slider over the versions; closes it when it is open.
   * @param {number} [revision] to begin with
   */
  async openHistory(revision) {
    if (!this.history.hidden && revision === undefined) {
      this.history.hidden = true;
      return this.#load('');
    }
    const name = this.#name;
    try {
      const { results, next } = await this.#client.json(`history/${encode(this.#address)}`, {
        params: { p: this.#p, limit: VERSIONS_MAX },
      });
      if (name === this.#name) this.#showHistory(results, revision, Boolean(next));
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      this.#say(error.message);
    }
  }

  /**
   * @param {Version[]} versions
   * @param {number | undefined} revision
   * @param {boolean} hasMore
   */
  #showHistory(versions, revision, hasMore) {
    this.history.hidden = false;
    if (!versions.length) {
      return replace(this.history, h('p', {}, 'There are no earlier versions of this scroll.'));
    }
    const last = versions.length - 1;
    const wanted = versions.findIndex((version) => version.revision === revision);
    const restore = h('button', { type: 'button', class: 'primary' }, 'Restore this version');
    const compare = h('input', { type: 'checkbox', change: () => pick() });
    const slider = h('input', {
      type: 'range',
      min: 0,
      max: last,
      value: last - Math.max(0, wanted),
      'aria-label': 'Version',
      input: () => pick(),
    });
    const pick = async () => {
      const version = versions[last - Number(slider.value)];
      if (!version) return;
      const isNewest = version === versions[0];
      const what = version.op === 'delete' ? 'deleted' : bytes(version.bytes);
      const words = `revision ${version.revision}, ${what}, ${ago(version.modified)}`;
      slider.setAttribute('aria-valuetext', words);
      restore.disabled = isNewest || version.op === 'delete';
      restore.onclick = () => this.#restore(version.revision);
      await this.#load(isNewest ? '' : String(version.revision));
      if (compare.checked && !isNewest) await this.#compare(version.revision);
    };
    const close = h('button', { type: 'button', click: () => this.openHistory() }, 'Close');
    replace(
      this.history,
      h('span', {}, plural(versions.length, 'version'), hasMore && ' or more'),
      slider,
      h('label', {}, compare, ' Differences to now'),
      restore,
      close,
    );
    slider.focus();
    pick();
  }

  /** @param {number} revision */
  async #compare(revision) {
    const old = this.body.querySelector('pre')?.textContent ?? '';
    const now = this.#scroll ?? (await this.#read('', this.#loading.signal));
    replace(this.body, compared(old, now.text, [`Revision ${revision}`, 'Now']));
  }

  /** @param {number} revision */
  async #restore(revision) {
    try {
      await this.#client.request(`restore/${encode(this.#address)}`, {
        method: 'POST',
        params: { p: this.#p, at: revision },
      });
      this.#say(`Restored revision ${revision}.`);
      this.history.hidden = true;
      await this.#load('');
      this.body.focus();
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      this.#say(`Not restored. ${error.message}`);
    }
  }
}
