// Puts the page together: the header, the view that the address bar names, and the keyboard.

import {perform} from './action.js';
import {numbers, titleOf, addressOf, unmarked} from './address.js';
import {Client, Refusal} from './client.js';
import {goTo} from './dialogs.js';
import {button, failed, h, replace, tool} from './dom.js';
import {Drafts} from './drafts.js';
import {load, loadStyle} from './load.js';
import {Logins} from './logins.js';
import {menu} from './menu.js';
import {retract} from './notices.js';
import {Permissions} from './permissions.js';
import {PhextView} from './phext.js';
import {format, parse} from './route.js';
import {keyRequests, stored} from './session.js';
import {StartView} from './start.js';
import {State} from './state.js';

const MESSAGE_MS = 10_000;
const THEME = 'ranch-theme';
const TYPING_MS = 140;

const client = new Client();
const state = new State(client, {
	connected: connection => {
		live.dataset.state = connection;
		live.title =
			connection === 'live' ? 'Changes appear as they happen' : 'Not connected: trying again';
	},
	lost: endedProblem => {
		if (endedProblem) retract(endedProblem);
		clearViews();
		show();
	}
});
const drafts = new Drafts(() => app, state);
const logins = new Logins(client, drafts);

const status = h('p', {role: 'status', class: 'message'});
let silence = 0;
/** Numbers the messages, because one that waits must not replace a later one. */
let said = 0;
/** @type {App['say']} */
async function say(text, action) {
	clearTimeout(silence);
	said += 1;
	const turn = said;
	if (text && state.isBehind) {
		replace(status);
		await state.settle();
		if (turn !== said) return;
	}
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
	state,
	media: state.media,
	permissions: new Permissions(client),
	say,
	drafts,
	go,
	goTo: () => goTo(route.p, (p, address) => go({p, address})),
	focusSearch: () => field.focus(),
	href: (p, address, params) => format({p, address, params: {tenant: client.tenant, ...params}}),
	names: p => state.names(p),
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
	}
};
const start = new StartView(app);
const phext = new PhextView(app);
/** Only administrators need the console, so it is loaded on demand. @type {ClusterView | undefined} */
let cluster;
/** These are also loaded on demand. @type {SpaceView | undefined} */
let space;
/** @type {SearchView | undefined} */
let search;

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
		else if (event.key === 'ArrowDown' && route.view === 'search') search?.focus(true);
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
			if (!search) await loading;
			if (await search?.openBest()) return;
			await shown;
			search?.focus();
		}
	},
	field,
	h('kbd', {'aria-hidden': 'true'}, '/')
);
const help = async () => (await load('help.js')).help();
const admin = h('a', {href: '#?view=cluster', hidden: true}, 'Console');
const settings = tool('more', 'Settings', () => {
	const theme = stored(THEME);
	const isSignedIn = client.role !== 'open';
	menu(settings, 'Settings', [
		theme !== 'light' && ['Light colours', () => setTheme('light')],
		theme !== 'dark' && ['Dark colours', () => setTheme('dark')],
		theme !== '' && ['Colours of the system', () => setTheme('')],
		client.role === 'tenant' && ['Keys', async () => (await load('keys.js')).manageKeys(client)],
		['Keyboard shortcuts', help, '?'],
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
/** Ends when its module has been loaded. */
let loading = Promise.resolve();

/** @param {HTMLElement} element */
function display(element) {
	const current = document.querySelector('body > main');
	if (current !== element) current?.replaceWith(element);
}

/** Loads a view that a visitor may not need, and shows it. @param {Route['view']} view */
async function loadView(view) {
	try {
		if (view === 'search') {
			const {SearchView} = await load('search.js');
			search ??= new SearchView(app);
		} else if (view === 'space') {
			const [{SpaceView}] = await Promise.all([load('space.js'), loadStyle('space.css')]);
			space ??= new SpaceView(app);
		} else {
			const [{ClusterView}] = await Promise.all([load('cluster.js'), loadStyle('console.css')]);
			cluster ??= new ClusterView(app);
		}
		if (route.view === view) show();
	} catch (error) {
		if (!(error instanceof Refusal)) throw error;
		if (route.view === view) display(h('main', {}, failed(error, show)));
	}
}

/** Drops what the views have derived from the state. */
function clearViews() {
	for (const view of [start, phext, space]) view?.clear();
}

function show() {
	const wasPhext = route.view === 'phext';
	route = parse(location.hash);
	if (client.tenant !== (route.params.tenant ?? '')) {
		// These belong to the previous tenant.
		say('');
		state.close();
		clearViews();
		for (const dialog of document.querySelectorAll('dialog'))
			if (!dialog.matches('.key')) dialog.close();
	}
	client.tenant = route.params.tenant ?? '';
	const {view, p, params} = route;
	const next = {start, phext, search, cluster, space}[view];
	if (view !== 'phext') phext.leave();
	space?.leave();
	drafts.closeIdle(
		view === 'phext' ? {tenant: client.tenant, p, address: route.address} : undefined
	);
	if (!next) {
		loading = loadView(view);
		return;
	}
	display(next.element);
	if (view !== 'cluster') state.open();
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
	} else if (key === '?') perform('Keyboard shortcuts', help);
	else if (key === 'g') app.goTo();
	else if (key === '[') history.back();
	else if (key === ']') history.forward();
	else if (route.view !== 'phext' || !phext.key(key)) return;
	event.preventDefault();
});

client.tenant = route.params.tenant ?? '';
// Another key may see other notes.
const showAnew = () => {
	state.close();
	clearViews();
	show();
};
logins.resume(showAnew).then(async () => {
	show();
	if (keyRequests().length) (await load('keys.js')).finishRequests(client);
});
