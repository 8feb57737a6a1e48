// Keeps the user signed in. The key is in the session storage of each tab, and a new tab asks the
// open ones for it. Local storage has only a token that changes at each sign-out, which also
// reaches tabs that were asleep then.
//
// A login's owner is its tenant, or the administrator. A page shows the data of one owner, and a
// login of another owner starts a new page.

const LOGIN = 'ranch-login';
const DRAFTS = 'ranch-drafts';
const KEY_REQUESTS = 'ranch-key-requests';
const EPOCH = 'ranch-epoch';
/** Time that a new tab waits for the others before it shows anything, in milliseconds. */
const REPLY_TIMEOUT_MS = 150;

/** The owner of a page without a key. As in `(admin)`, no tenant id has these characters. */
export const OPEN = '(open)';

/**
 * A tenant is named by its id, a space, and its time of creation. The server withholds the time
 * while the tenant has no calls left.
 * @type {(a: string, b: string) => boolean}
 */
export const isSameOwner = (a, b) => a.startsWith(b) || b.startsWith(a);

/**
 * Reads a setting, or writes it. Browsers can deny storage; the page then works without.
 * @param {string} name
 * @param {string} [value]
 * @param {'localStorage' | 'sessionStorage'} [storage]
 */
export function stored(name, value, storage = 'localStorage') {
	try {
		if (value !== undefined) window[storage].setItem(name, value);
		return window[storage].getItem(name) ?? '';
	} catch {
		return value ?? '';
	}
}

const channel = new BroadcastChannel(LOGIN);
/** The token at the time of this page's login. */
let epoch = stored(EPOCH);

/** @returns {Login | null} */
function current() {
	const login = JSON.parse(stored(LOGIN, undefined, 'sessionStorage') || 'null');
	// The login of an older release has no owner.
	if (login?.epoch === stored(EPOCH)) return {owner: `(${login.role})`, ...login};
	stored(LOGIN, '', 'sessionStorage');
	return null;
}

/**
 * Reads or writes this tab's requests for new keys whose outcome is unknown.
 * @param {KeyRequest[]} [all]
 * @returns {KeyRequest[]}
 */
export const keyRequests = all =>
	JSON.parse(stored(KEY_REQUESTS, all && JSON.stringify(all), 'sessionStorage') || '[]');

/** With another login, a repeated request would create a second key. Only a reminder is left. */
const disownKeyRequests = () => keyRequests(keyRequests().map(({id}) => ({id})));

/** @param {Login} login */
export function remember(login) {
	if (login.key !== current()?.key) disownKeyRequests();
	epoch = stored(EPOCH);
	stored(LOGIN, JSON.stringify({...login, epoch}), 'sessionStorage');
}

/** The unsaved texts of this tab's earlier pages. @returns {KeptDraft[]} */
export function keptDrafts() {
	const kept = JSON.parse(stored(DRAFTS, undefined, 'sessionStorage') || 'null');
	/** @type {KeptDraft[]} */
	const drafts = (kept?.drafts ?? []).filter(
		(/** @type {KeptDraft} */ {owner}) => kept.epoch === epoch || owner === OPEN
	);
	keepDrafts(drafts);
	return drafts;
}

/**
 * Keeps unsaved texts for this tab's next page, but none that needs a key beyond a sign-out.
 * @param {KeptDraft[]} all
 * @returns {boolean} whether the browser has stored them
 */
export function keepDrafts(all) {
	const drafts = all.filter(({owner}) => epoch === stored(EPOCH) || owner === OPEN);
	try {
		// If the texts exceed the browser's limit, older ones must not return in their place.
		sessionStorage.removeItem(DRAFTS);
		if (drafts.length) sessionStorage.setItem(DRAFTS, JSON.stringify({epoch, drafts}));
		return true;
	} catch {
		return !drafts.length;
	}
}

/** Whether the page is being replaced on purpose. */
export let isRestarting = false;

/** Starts a new page, with nothing of this one but its stored login and texts. */
export function restart() {
	isRestarting = true;
	history.replaceState(null, '', location.pathname);
	location.reload();
}

/** Signs out of all tabs. */
export function signOut() {
	stored(EPOCH, String(Math.random()));
	stored(LOGIN, '', 'sessionStorage');
	disownKeyRequests();
	restart();
}

/**
 * Finds the login of this tab, or of another one.
 * @param {(login: Login) => void} adopt also called for a late reply
 * @param {() => void} signedOut called when another tab signs out
 */
export async function resume(adopt, signedOut) {
	for (const event of ['storage', 'pageshow']) {
		addEventListener(event, () => stored(EPOCH) !== epoch && !current() && signedOut());
	}
	await new Promise(resolve => {
		channel.onmessage = ({data}) => {
			const own = current();
			if (!data && own) channel.postMessage(own);
			if (!data || own || data.epoch !== stored(EPOCH)) return;
			adopt(data);
			resolve(null);
		};
		const own = current();
		if (own) adopt(own);
		else channel.postMessage(null);
		setTimeout(resolve, own ? 0 : REPLY_TIMEOUT_MS);
	});
}
