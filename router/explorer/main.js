// Puts the page together: the header, the view that the address bar names, and the keyboard.

import { Client } from './client.js';
import { ClusterView } from './cluster.js';
import * as dialogs from './dialogs.js';
import { h, replace } from './dom.js';
import { PhextView } from './phext.js';
import { format, parse } from './route.js';
import { SearchView } from './search.js';
import { StartView } from './start.js';
import { Watch } from './watch.js';

/** @typedef {import('./route.js').Route} Route */
/**
 * What the views may use.
 * @typedef {object} App
 * @property {Client} client
 * @property {Watch} watch
 * @property {(text: string) => void} say announces something that happened
 * @property {() => void} drafts shows how many texts are not saved
 * @property {(route: Partial<Route>, how?: 'push' | 'replace' | 'step') => void} go
 * @property {() => void} goTo asks where to go
 * @property {() => void} focusSearch
 */

const MESSAGE_MS = 6000;
const TYPING_MS = 140;

const client = new Client();
client.askKey = async () => {
  await dialogs.askKey(client, false);
};

const status = h('p', { role: 'status', class: 'message' });
let silence = 0;
/** @param {string} text */
function say(text) {
  clearTimeout(silence);
  replace(status, text);
  silence = window.setTimeout(() => replace(status), MESSAGE_MS);
}

let route = parse(location.hash);
/** Whether the newest entry of the history was made by moving from scroll to scroll. */
let wasStep = false;

/** @type {App['go']} */
function go({ p = '', address = '', params = {} }, how = 'push') {
  const hash = format({ p, address, params: { tenant: client.tenant, ...params } });
  if (hash === (location.hash || '#')) return show();
  // Moving from scroll to scroll makes one entry, so that "back" leads to where the way began.
  const isReplaced = how === 'replace' || (how === 'step' && wasStep);
  history[isReplaced ? 'replaceState' : 'pushState'](null, '', hash);
  wasStep = how === 'step' || (how === 'replace' && wasStep);
  show();
}

const app = {
  client,
  say,
  drafts,
  go,
  goTo: () =>
    dialogs.goTo(route.view === 'phext' ? route.p : '', (p, address) => go({ p, address })),
  focusSearch: () => field.focus(),
  watch: new Watch(client, (change) => {
    live.dataset.state = app.watch.state;
    live.title = {
      live: 'Changes appear as they happen',
      waiting: 'Not connected: trying again',
      off: '',
    }[app.watch.state];
    start.changed();
    if (change) phext.changed(change);
  }),
};
const start = new StartView(app);
const phext = new PhextView(app);
const search = new SearchView(app);
const cluster = new ClusterView(app);
const views = { start, phext, search, cluster };

// The header.
const live = h('span', { class: 'live', 'data-state': 'off', 'aria-hidden': 'true' });
const home = h(
  'a',
  { href: '#', class: 'home' },
  h('img', { src: 'icon.svg', alt: '', width: 22, height: 22 }),
  'Ranch',
);
const place = h('span', { class: 'crumb' });
const unsaved = h('a', {
  class: 'unsaved',
  hidden: true,
  title: 'Go to the text that is not saved',
});
let typing = 0;
/** Whether the search was begun in this field, so that "back" leads to where that was. */
let wasLook = false;
const field = h('input', {
  type: 'search',
  'aria-label': 'Search',
  placeholder: 'Search',
  autocomplete: 'off',
  spellcheck: 'false',
  input: () => {
    clearTimeout(typing);
    typing = window.setTimeout(look, TYPING_MS);
  },
  keydown: (/** @type {KeyboardEvent} */ event) => {
    if (event.key === 'Escape' && route.view === 'search') {
      if (wasLook) history.back();
      else go({});
    } else if (event.key === 'Escape') field.blur();
    else if (event.key === 'ArrowDown' && route.view === 'search') search.focus();
    else return;
    event.preventDefault();
  },
});

function look() {
  clearTimeout(typing);
  if (route.view === 'cluster') return cluster.filter(field.value);
  if (!field.value.trim() && route.view !== 'search') return;
  const params = route.view === 'search' ? route.params : { p: route.p };
  const how = route.view === 'search' ? 'replace' : 'push';
  wasLook ||= how === 'push';
  return go({ params: { ...params, q: field.value } }, how);
}
const form = h(
  'form',
  {
    role: 'search',
    submit: async (/** @type {Event} */ event) => {
      event.preventDefault();
      if (route.view === 'cluster') {
        look();
        return cluster.focus();
      }
      if (route.view !== 'search' || route.params.q !== field.value) look();
      await shown;
      search.focus();
    },
  },
  field,
  h('kbd', { 'aria-hidden': 'true' }, '/'),
);
const admin = h('a', { href: '#?view=cluster', hidden: true }, 'Cluster');
const keyButton = h(
  'button',
  { type: 'button', click: changeKey, title: 'Use another key' },
  'Key',
);
const theme = h('button', { type: 'button', click: turnTheme }, '◐');
const helpButton = h(
  'button',
  { type: 'button', click: dialogs.help, title: 'Keys (?)', 'aria-label': 'Help' },
  '?',
);
const bar = h(
  'header',
  { class: 'top' },
  h('div', {}, home, place),
  form,
  h('div', {}, unsaved, admin, live, theme, keyButton, helpButton),
);
document.body.append(bar, start.element, status);

async function changeKey() {
  // A text must not end up with another tenant.
  if (phext.reader.unsaved.length) return say('Save or discard your texts first.');
  if (!(await dialogs.askKey(client, true))) return;
  client.logins += 1;
  client.tenant = '';
  go({});
}

function drafts() {
  const editors = phext.reader.unsaved;
  const [first] = editors;
  unsaved.hidden = !first;
  if (!first) return;
  const { p, address, tenant } = first.draft;
  unsaved.href = format({ p, address, params: { tenant } });
  replace(unsaved, `${editors.length} unsaved`);
}

// Themes follow the system until one is chosen. Only this choice is stored.
/** @type {Record<string, string>} */
const THEMES = { '': 'as the system', light: 'light', dark: 'dark' };
/** @param {string} name */
function setTheme(name) {
  document.documentElement.dataset.theme = name;
  const label = THEMES[name] ?? '';
  theme.title = `Colours: ${label}`;
  theme.setAttribute('aria-label', theme.title);
}
function turnTheme() {
  const names = Object.keys(THEMES);
  const now = document.documentElement.dataset.theme ?? '';
  const name = names[(names.indexOf(now) + 1) % names.length] ?? '';
  setTheme(name);
  localStorage.setItem('ranch-theme', name);
}
setTheme(localStorage.getItem('ranch-theme') ?? '');

/** Ends when the view that was asked for last is complete. */
let shown = Promise.resolve();

function show() {
  const wasPhext = route.view === 'phext';
  route = parse(location.hash);
  client.tenant = route.params.tenant ?? '';
  const { view, p, params } = route;
  const next = views[view];
  if (view !== 'phext') phext.leave();
  const current = document.querySelector('body > main');
  if (current !== next.element) current?.replaceWith(next.element);
  replace(
    place,
    p && h('a', { href: format({ p, params: { tenant: client.tenant } }), title: p }, p),
  );
  if (view !== 'search') field.value = '';
  else if (document.activeElement !== field) field.value = params.q ?? '';
  field.placeholder = view === 'cluster' ? 'Find a tenant' : 'Search';
  if (view === 'cluster') cluster.filter('');
  // The keys of a phext must not end up in the search field.
  if (view === 'phext' && !wasPhext) field.blur();
  document.title = [route.address, p || (view === 'search' && params.q), 'Ranch']
    .filter(Boolean)
    .join(' · ');
  shown = Promise.resolve(next.show(route)).then(() => {
    admin.hidden = client.role !== 'admin';
    // An administrator has no phexts: the cluster is the start page.
    if (view !== 'cluster' && client.role === 'admin' && !client.tenant) {
      return go({ params: { view: 'cluster' } }, 'replace');
    }
    // A link into the page may have removed what had the focus.
    if (view === 'phext' && document.activeElement === document.body) {
      phext.reader.body.focus({ preventScroll: true });
    }
    // Loading the phexts also begins to follow changes.
    if (view !== 'cluster' && view !== 'start' && !start.isLoaded) start.load().catch(() => {});
  });
  if (view === 'start' && !document.querySelector('dialog[open]')) field.focus();
}

addEventListener('hashchange', () => {
  wasStep = false;
  show();
});
addEventListener('beforeunload', (event) => {
  if (phext.reader.unsaved.length) event.preventDefault();
});
addEventListener('keydown', (event) => {
  const target = /** @type {HTMLElement} */ (event.target);
  const isTyping = target.matches('input:not([type=checkbox]), textarea, select');
  if (event.defaultPrevented || event.ctrlKey || event.metaKey || event.altKey) return;
  if (isTyping || document.querySelector('dialog[open]')) return;
  const { key } = event;
  if (key === '/') {
    field.focus();
    field.select();
  } else if (key === '?') dialogs.help();
  else if (key === 'g') app.goTo();
  else if (key === '[') history.back();
  else if (key === ']') history.forward();
  else if (route.view !== 'phext' || !phext.key(key)) return;
  event.preventDefault();
});

show();
