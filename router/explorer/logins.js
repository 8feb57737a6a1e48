// Signs in and out. A page never takes the key of another owner: its views, its requests in flight
// and its unsaved texts all belong to the first one. Such a key starts a new page.

import {Refusal} from './client.js';
import {ask, askKey} from './dialogs.js';
import {plural} from './dom.js';
import {isRestarting, isSameOwner, OPEN, remember, restart, resume, signOut} from './session.js';

/** Time after which a restart counts as refused by the user, in milliseconds. */
const RESTART_MS_MAX = 5000;
/** In place of a forgotten key. Without any key, a request could reach the open tenant. */
const INVALID_KEY = 'signed-out';

export class Logins {
	#client;
	#drafts;
	/** Whether requests wait for a key, because the server has refused theirs. */
	#isRefused = false;
	#isSignedOut = false;
	/** Shows the page again, with what the new key may do. */
	#show = () => {};

	/** @param {Client} client @param {Drafts} drafts */
	constructor(client, drafts) {
		this.#client = client;
		this.#drafts = drafts;
		client.accepted = login => this.#enter(login);
		client.askKey = async reason => {
			this.#isRefused = true;
			const why = this.#isSignedOut ? 'You have signed out in another tab.' : reason;
			await askKey(client, false, why, drafts.offer());
			this.#isRefused = false;
		};
		addEventListener('beforeunload', event => {
			const hasTexts = drafts.unsaved.length + drafts.others.length > 0;
			if (isRestarting ? !drafts.keep() : hasTexts) event.preventDefault();
		});
	}

	/** Lets this page use a login, if it is blank or its owner's key is replaced. @param {Login} login */
	#adopt(login) {
		const [client, drafts] = [this.#client, this.#drafts];
		if (client.isUsed && !(this.#isRefused && isSameOwner(login.owner, drafts.owner))) return false;
		const wasUsed = client.isUsed;
		remember(login);
		client.adopt(login);
		this.#isSignedOut = false;
		this.#restore(login.owner);
		if (wasUsed || client.isUsed) this.#show();
		return true;
	}

	/** @param {string} owner */
	#restore(owner) {
		this.#drafts.restore(owner);
		this.#client.isUsed ||= this.#drafts.unsaved.length > 0;
	}

	/** @param {Login} login */
	async #enter(login) {
		if (this.#adopt(login)) return;
		if (!this.#drafts.keep())
			throw new Refusal(
				400,
				'The browser cannot keep your unsaved texts. Copy and discard them first.'
			);
		remember(login);
		restart();
		await new Promise(resolve => setTimeout(resolve, RESTART_MS_MAX));
		throw new Refusal(400, 'Reload the page to finish signing in.');
	}

	/** Finds this tab's login or another tab's. @param {() => void} show */
	async resume(show) {
		const adopt = (/** @type {Login} */ login) => {
			const dialog = /** @type {HTMLDialogElement | null} */ (document.querySelector('dialog.key'));
			if (this.#adopt(login)) dialog?.close();
		};
		await resume(adopt, () => this.#signedOut());
		if (this.#drafts.owner === OPEN) this.#restore(OPEN);
		this.#show = show;
	}

	/** The page stays only for the sake of unsaved texts, behind the dialog that offers them. */
	#signedOut() {
		const client = this.#client;
		this.#drafts.others = this.#drafts.others.filter(({owner}) => owner === OPEN);
		if (this.#isSignedOut || client.role === 'open') return;
		this.#isSignedOut = true;
		client.adopt({key: INVALID_KEY, role: client.role});
		if (this.#drafts.unsaved.length) client.request('identity').catch(() => {});
		else restart();
	}

	async change() {
		await askKey(this.#client, true, '', this.#drafts.offer());
	}

	leave() {
		const drafts = this.#drafts;
		const others = drafts.others.filter(({owner}) => owner !== OPEN).length;
		const count = drafts.unsaved.length + others;
		if (!count) return signOut();
		const hidden = others ? ` To see the ${others} of other tenants, sign in with their keys.` : '';
		ask({
			title: 'Sign out',
			text: `This discards ${plural(count, 'unsaved text')}.${hidden}`,
			fields: [drafts.list(true)],
			action: 'Discard and sign out',
			isDangerous: true,
			run: async () => signOut
		});
	}
}
