// Keeps the user signed in. The key is in the session storage of each tab, and a new tab asks the
// open ones for it. Local storage has only a token that changes at each sign-out, which also
// reaches tabs that were asleep then.

const LOGIN = 'ranch-login';
const DRAFTS = 'ranch-drafts';
const EPOCH = 'ranch-epoch';
/** Time that a new tab waits for the others before it shows anything, in milliseconds. */
const REPLY_TIMEOUT_MS = 150;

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

/** @returns {Login | null} */
function current() {
	const login = JSON.parse(stored(LOGIN, undefined, 'sessionStorage') || 'null');
	if (login?.epoch === stored(EPOCH)) return login;
	stored(LOGIN, '', 'sessionStorage');
	return null;
}

/** @param {Login} login */
export function remember({key, role}) {
	stored(LOGIN, JSON.stringify({key, role, epoch: stored(EPOCH)}), 'sessionStorage');
}

/**
 * Keeps unsaved texts in session storage while the page is hidden, reloaded or discarded, but not
 * beyond a sign-out. Returns those of the previous page.
 * @param {() => KeptDraft[]} unsaved
 * @returns {KeptDraft[]}
 */
export function keepDrafts(unsaved) {
	const epoch = stored(EPOCH);
	const kept = JSON.parse(stored(DRAFTS, undefined, 'sessionStorage') || 'null');
	const store = (/** @type {boolean} */ isHidden) => {
		// If the texts exceed the browser's limit, older ones must not return in their place.
		stored(DRAFTS, '', 'sessionStorage');
		if (isHidden && epoch === stored(EPOCH))
			stored(DRAFTS, JSON.stringify({epoch, drafts: unsaved()}), 'sessionStorage');
	};
	addEventListener('pagehide', () => store(true));
	addEventListener('visibilitychange', () => store(document.hidden));
	if (kept?.epoch === epoch) return kept.drafts;
	store(false);
	return [];
}

function restart() {
	stored(LOGIN, '', 'sessionStorage');
	history.replaceState(null, '', location.pathname);
	location.reload();
}

/** Signs out of all tabs. */
export function signOut() {
	stored(EPOCH, String(Math.random()));
	restart();
}

/**
 * Finds the login of this tab, or of another one.
 * @param {(login: Login | null) => void} adopt also called for a late reply, and with null when
 *   another tab signs out
 */
export async function resume(adopt) {
	const check = () => {
		adopt(null);
		restart();
	};
	const epoch = stored(EPOCH);
	for (const event of ['storage', 'pageshow']) {
		addEventListener(event, () => stored(EPOCH) !== epoch && check());
	}
	await new Promise(resolve => {
		channel.onmessage = ({data}) => {
			const own = current();
			if (!data && own) channel.postMessage(own);
			if (!data || own || data.epoch !== stored(EPOCH)) return;
			remember(data);
			adopt(data);
			resolve(null);
		};
		const own = current();
		if (own) adopt(own);
		else channel.postMessage(null);
		setTimeout(resolve, own ? 0 : REPLY_TIMEOUT_MS);
	});
}
