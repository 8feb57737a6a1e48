// Puts the page together: the header, the view that the address bar names, and the keyboard.

import {numbers, titleOf, addressOf, unmarked} from './address.js';
import {Client, Refusal} from './client.js';
import * as dialogs from './dialogs.js';
import {button, failed, h, replace, tool} from './dom.js';
import {Drafts} from './drafts.js';
import {load, loadStyle} from './load.js';
import {Logins} from './logins.js';
import {Media} from './media.js';
import {menu} from './menu.js';
import {Names} from './names.js';
import {Permissions} from './permissions.js';
import {PhextView} from './phext.js';
import {format, parse} from './route.js';
import {SearchView} from './search.js';
import {keyRequests, stored} from './session.js';
import {StartView} from './start.js';
import {Watch} from './watch.js';

const MESSAGE_MS = 10_000;
const THEME = 'ranch-theme';
const TYPING_MS = 140;

const client = new Client();
const drafts = new Drafts(() => app);
const logins = new Logins(client, drafts);

/** The paths of phexts, by scope and name. @type {Map<string, Names>} */
const names = new Map();

const status = h('p', {role: 'status', class: 'message'});
let silence = 0;
/** @type {App['say']} */
function say(text, action) {
	clearTimeout(silence);
	replace(status, text || null, action);
	silence = window.setTimeout(() => replace(status), MESSAGE_MS);
}

let route = parse(location.hash);
/** Whether the newest entry of the history was made by moving from scroll to scroll. */
let wasStep = false;

/** @type {App['go']} */
function go({p = '', address = '', params = {}}, how = 'push') {
	const hash = format({p, address, params: {tenant: client.tenant, ...params}});
	if (hash === (location.hash || '#')) return show();
	// Moving from scroll to scroll makes one entry, so that "back" leads to where the way began.
	const isReplaced = how === 'replace' || (how === 'step' && wasStep);
	history[isReplaced ? 'replaceState' : 'pushState'](null, '', hash);
	wasStep = how === 'step' || (how === 'replace' && wasStep);
	show();
}

/** @type {App} */
const app = {
	client,
	media: new Media(client),
	permissions: new Permissions(client),
	say,
	drafts,
	go,
	goTo: () => dialogs.goTo(route.p, (p, address) => go({p, address})),
	focusSearch: () => field.focus(),
	href: (p, address, params) => format({p, address, params: {tenant: client.tenant, ...params}}),
	names: p => {
		const known = names.get(`${client.scope} ${p}`) ?? new Names(client, p);
		names.set(`${client.scope} ${p}`, known);
		return known;
	},
	phexts: async () => {
		if (!start.isLoaded) await start.load().catch(() => {});
		return start.names;
	},
	unsaved: () => drafts.unsaved,
	write: async (p, address) => {
		go({p, address});
		const {hash} = location;
		await shown;
		if (hash === location.hash) phext.reader.edit();
	},
	moved: (p, from, to) => {
		const {address} = route;
		const name = unmarked(address);
		const isBelow = name.startsWith(numbers(from) ? `${from}/` : from.replace(/([^/])$/, '$1/'));
		if (route.p === p && (address === from || isBelow))
			go({p, address: address === from ? to : addressOf(to + name.slice(from.length))}, 'replace');
	},
	watch: new Watch(client, change => {
		live.dataset.state = app.watch.state;
		live.title = {
			live: 'Changes appear as they happen',
			waiting: 'Not connected: trying again',
			off: app.watch.problem
		}[app.watch.state];
		start.changed();
		if (!change) return;
		names.get(`${client.scope} ${change.p}`)?.set(change.coordinate, change.op !== 'delete');
		app.media.changed(change.p, change.coordinate);
		phext.changed(change);
		space?.changed(change);
	})
};
const start = new StartView(app);
const phext = new PhextView(app);
const search = new SearchView(app);
/** Only administrators need the console, so it is loaded on demand. @type {ClusterView | undefined} */
let cluster;
/** Also loaded on demand. @type {SpaceView | undefined} */
let space;

// The header.
const live = h('span', {class: 'live', 'data-state': 'off', 'aria-hidden': 'true'});
const home = h(
	'a',
	{href: '#', class: 'home', 'aria-label': 'Ranch'},
	h('img', {src: 'icon.svg', alt: '', width: 22, height: 22}),
	h('span', {}, 'Ranch')
);
const place = h('span', {class: 'crumb'});
let typing = 0;
/** Whether the search was begun in this field, so that "back" leads to where that was. */
let wasLook = false;
const field = h('input', {
	type: 'search',
	'aria-label': 'Search',
	autocomplete: 'off',
	spellcheck: 'false',
	input: () => {
		clearTimeout(typing);
		typing = window.setTimeout(look, TYPING_MS);
	},
	keydown: event => {
		if (event.key === 'Escape' && route.view === 'search') {
			if (wasLook) history.back();
			else go({});
		} else if (event.key === 'Escape') field.blur();
		else if (event.key === 'ArrowDown' && route.view === 'search') search.focus(true);
		else return;
		event.preventDefault();
	}
});

function look() {
	clearTimeout(typing);
	if (route.view === 'cluster') return cluster?.filter(field.value);
	if (!field.value.trim() && route.view !== 'search') return;
	const params = route.view === 'search' ? route.params : {p: route.p};
	const how = route.view === 'search' ? 'replace' : 'push';
	wasLook ||= how === 'push';
	return go({params: {...params, q: field.value}}, how);
}
const form = h(
	'form',
	{
		role: 'search',
		submit: async event => {
			event.preventDefault();
			if (route.view === 'cluster') {
				await look();
				return cluster?.focus();
			}
			if (route.view !== 'search' || route.params.q !== field.value) look();
			if (await search.openBest()) return;
			await shown;
			search.focus();
		}
	},
	field,
	h('kbd', {'aria-hidden': 'true'}, '/')
);
const admin = h('a', {href: '#?view=cluster', hidden: true}, 'Console');
const settings = tool('more', 'Settings', () => {
	const theme = stored(THEME);
	const isSignedIn = client.role !== 'open';
	menu(settings, 'Settings', [
		theme !== 'light' && ['Light colours', () => setTheme('light')],
		theme !== 'dark' && ['Dark colours', () => setTheme('dark')],
		theme !== '' && ['Colours of the system', () => setTheme('')],
		client.role === 'tenant' && ['Keys', async () => (await load('keys.js')).manageKeys(client)],
		['Keyboard shortcuts', dialogs.help, '?'],
		[isSignedIn ? 'Use another key' : 'Sign in', () => logins.change()],
		isSignedIn && ['Sign out', () => logins.leave()]
	]);
});
const leaveButton = button('Sign out', () => logins.leave(), {class: 'leave', hidden: true});
const bar = h(
	'header',
	{class: 'top'},
	h('div', {}, home, place),
	form,
	h('div', {}, drafts.link, admin, live, leaveButton, settings)
);
document.body.append(bar, start.element, status);

/** @param {string} name '' follows the system */
function setTheme(name) {
	document.documentElement.dataset.theme = stored(THEME, name);
}
setTheme(stored(THEME));

/** Ends when the view that was asked for last is complete. */
let shown = Promise.resolve();

/** @param {HTMLElement} element */
function display(element) {
	const current = document.querySelector('body > main');
	if (current !== element) current?.replaceWith(element);
}

/** Loads a view that most visitors do not need, and shows it. @param {Route['view']} view */
async function loadView(view) {
	const isSpace = view === 'space';
	try {
		const [module] = await Promise.all([
			isSpace ? load('space.js') : load('cluster.js'),
			loadStyle(isSpace ? 'space.css' : 'console.css')
		]);
		if ('SpaceView' in module) space ??= new module.SpaceView(app);
		else cluster ??= new module.ClusterView(app);
		if (route.view === view) show();
	} catch (error) {
		if (!(error instanceof Refusal)) throw error;
		if (route.view === view) display(h('main', {}, failed(error, show)));
	}
}

function show() {
	const wasPhext = route.view === 'phext';
	route = parse(location.hash);
	if (client.tenant !== (route.params.tenant ?? '')) {
		// These belong to the previous tenant.
		names.clear();
		say('');
		app.watch.stop();
		start.clear();
		for (const dialog of document.querySelectorAll('dialog'))
			if (!dialog.matches('.key')) dialog.close();
	}
	client.tenant = route.params.tenant ?? '';
	const {view, p, params} = route;
	const next = {start, phext, search, cluster, space}[view];
	if (view !== 'phext') phext.leave();
	space?.leave();
	if (!next) return void loadView(view);
	app.watch.wake();
	display(next.element);
	replace(
		place,
		client.tenant && h('a', {href: app.href('', '')}, client.tenant),
		p && h('a', {href: app.href(p, ''), title: p}, p)
	);
	const typed = (view === 'search' ? params.q : view === 'cluster' && params.find) || '';
	if (!typed || document.activeElement !== field) field.value = typed;
	field.placeholder = view === 'cluster' ? 'Find a tenant' : 'Open a note or search';
	// The keys of a phext must not end up in the search field.
	if (view === 'space' || (view === 'phext' && !wasPhext)) field.blur();
	document.title = [titleOf(route.address), p || (view === 'search' && params.q), 'Ranch']
		.filter(Boolean)
		.join(' · ');
	shown = Promise.resolve(next.show(route)).then(() => {
		leaveButton.hidden = client.role === 'open';
		admin.hidden = client.role !== 'admin' || view === 'cluster';
		// An administrator has no phexts: the cluster is the start page.
		if (view !== 'cluster' && client.role === 'admin' && !client.tenant) {
			return go({params: {view: 'cluster'}}, 'replace');
		}
		// A link into the page may have removed what had the focus.
		if (
			view === 'phext' &&
			document.activeElement === document.body &&
			phext.reader.body.isConnected
		) {
			phext.reader.body.focus({preventScroll: true});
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
addEventListener('keydown', event => {
	const target = /** @type {HTMLElement} */ (event.target);
	const isTyping = target.matches('input:not([type=checkbox]), textarea, select');
	const hasControl = event.ctrlKey || event.metaKey;
	const key = hasControl && /^[ko]$/.test(event.key) ? '/' : event.key;
	if (event.defaultPrevented || event.altKey || document.querySelector('dialog[open]')) return;
	if (key === event.key && (hasControl || isTyping)) return;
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

client.tenant = route.params.tenant ?? '';
logins.resume(show).then(async () => {
	show();
	if (keyRequests().length) (await load('keys.js')).finishRequests(client);
});
