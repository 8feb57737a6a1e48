// Runs every form and action, so that each one ends visibly: with its result, with its error, or
// with the cause of the wait and a way to cancel.
//
// Cancel prevents what has not been sent. A change that has been sent cannot be recalled, so its
// job goes on in a notice until the outcome is known, or the user gives up.

import {button, replace, update} from './dom.js';
import {awaited, Notice} from './notices.js';
import {Cancelled, Refusal} from './refusal.js';

/** In session storage: what the next page must say about a change that this one has left open. */
const LEFT_OPEN = 'ranch-left-open';

/** The changes that were sent, and whose outcome is unknown. @type {Map<Attempts, Job>} */
const unsettled = new Map();
export const hasUnsettled = () => unsettled.size > 0;

/** One run of an action. `Client.within` binds requests to it. */
export class Job {
	#title;
	#into;
	#explain;
	#abort = new AbortController();
	#notice = new Notice();
	#step = '';
	#drawn = '';
	#hasChanged = false;
	/** Whether the user waits to hear the outcome of a cancelled change. */
	#owesOutcome = false;
	#isHidden = false;
	/** Whether the user has chosen to finish a cancelled change. */
	#isResumed = false;
	#isOver = false;
	/** Why the job waits; '' if it does not. */
	cause = '';

	/**
	 * @param {string} title
	 * @param {HTMLElement} [into] shows the job's state in place of a notice
	 * @param {(error: Refusal) => string} [explain] for a form, which has its own Cancel button
	 */
	constructor(title, into, explain) {
		this.#title = title;
		this.#into = into;
		this.#explain = explain;
	}

	get signal() {
		return this.#abort.signal;
	}

	get isCancelled() {
		return this.signal.aborted;
	}

	get #isUnsettled() {
		return [...unsettled.values()].includes(this);
	}

	/** @param {string} text what the job is doing */
	progress = text => {
		[this.#step, this.cause] = [text, ''];
		this.#draw();
	};

	/** @param {string} cause */
	waits(cause) {
		if (cause === this.cause) return;
		this.cause = cause;
		this.#draw();
	}

	/**
	 * Waits for something that the job shares with the page. Cancel ends only the wait.
	 * @template T
	 * @param {Promise<T>} shared
	 * @returns {Promise<T>}
	 */
	until(shared) {
		const {signal} = this;
		/** @type {Promise<never>} */
		const cancelled = new Promise((_, reject) =>
			signal.addEventListener('abort', () => reject(signal.reason))
		);
		return awaited(Promise.race([shared, cancelled]), this);
	}

	/** @param {Attempts} change */
	sent(change) {
		unsettled.set(change, this);
	}

	/** @param {Attempts} change @param {boolean} wasMade */
	settled(change, wasMade) {
		unsettled.delete(change);
		this.#hasChanged ||= wasMade;
	}

	cancel() {
		if (this.#isOver || this.isCancelled) return;
		this.#abort.abort(new Cancelled());
		if (this.#into) replace(this.#into);
		this.#into = undefined;
		this.#owesOutcome = this.#isUnsettled;
		this.#draw();
	}

	/**
	 * Asks whether to repeat a cancelled change. Only that reveals its outcome, but it also makes
	 * the change if the first request was lost.
	 * @returns {Promise<boolean>}
	 */
	async mayRepeat() {
		const mayRepeat = await new Promise(resolve =>
			this.#notice.show(
				`${this.#title}: cancelled, but the change may already have been made.`,
				button('Finish it', () => resolve(true)),
				button('Leave it', () => resolve(false))
			)
		);
		[this.#isHidden, this.#owesOutcome, this.#isResumed] = [false, mayRepeat, mayRepeat];
		this.#draw();
		return mayRepeat;
	}

	#draw() {
		if (this.#isOver) return;
		if (this.isCancelled) {
			if (!this.#isUnsettled || this.#isHidden) return this.#notice.remove();
			const hide = () => {
				this.#isHidden = true;
				this.#draw();
			};
			const text = `${this.#title}: the request was already sent. Finding out what happened …`;
			return this.#notice.show(`${text} ${this.cause}`.trim(), button('Hide', hide));
		}
		const doubt = this.cause && this.#isUnsettled && 'It is not known yet if the change was made.';
		const text = [this.#step, this.cause, doubt, this.cause && 'Still trying …']
			.filter(Boolean)
			.join(' ');
		const cancel = button('Cancel', () => this.cancel());
		if (this.#into?.isConnected) {
			this.#into.classList.remove('bad');
			update(this.#into, text && `${text} `, text && !this.#explain && cancel);
			this.#drawn = this.#into.textContent ?? '';
		} else if (text) this.#notice.show(`${this.#title}: ${text}`, cancel);
		else this.#notice.remove();
	}

	/** @param {unknown} error */
	#fail(error) {
		if (error instanceof Cancelled || (this.isCancelled && !(error instanceof Refusal))) {
			if (this.#hasChanged) this.#notice.end(`${this.#title}: stopped. What was done stays.`);
			else if (this.#owesOutcome) this.#notice.end(`${this.#title}: cancelled in time.`);
			return;
		}
		const isRefusal = error instanceof Refusal;
		if (!isRefusal) reportError(error);
		const text = isRefusal ? error.message : 'The page has failed. Reload it, and try again.';
		if (!this.#into?.isConnected) return this.#notice.end(`${this.#title}: ${text}`);
		this.#into.classList.add('bad');
		replace(this.#into, (isRefusal && this.#explain?.(error)) || text);
	}

	/**
	 * @template T
	 * @param {(job: Job) => T} work
	 * @returns {Promise<{ result: Awaited<T> } | null>} null if it failed, or was cancelled in time
	 */
	async run(work) {
		const end = () => {
			this.#isOver = true;
			this.#notice.remove();
			// The work may have put its result there.
			if (this.#into?.textContent === this.#drawn) replace(this.#into);
		};
		try {
			const result = await work(this);
			end();
			if (!this.isCancelled) return {result};
			if (!this.#hasChanged) return null;
			const why = this.#isResumed ? '' : ' It was too late to cancel.';
			this.#notice.end(`${this.#title}: done.${why}`);
			return {result};
		} catch (error) {
			end();
			this.#fail(error);
			return null;
		}
	}
}

/**
 * Runs an action that has no form.
 * @param {string} title
 * @param {(job: Job) => unknown} work
 * @param {{ into?: HTMLElement, hasCancel?: boolean }} [options] an element for waits and errors, in
 *   place of a notice, and whether a button beside it cancels the job
 * @returns {Promise<boolean>} whether it has succeeded
 */
export async function perform(title, work, {into, hasCancel} = {}) {
	into?.classList.remove('bad');
	const job = new Job(title, into, hasCancel ? error => error.message : undefined);
	return Boolean(await job.run(work));
}

/** Reports what would end unseen: an error that nobody handles, and a page that closes. */
function guardPage() {
	addEventListener('unhandledrejection', event => {
		if (event.reason instanceof Refusal) new Notice().end(event.reason.message);
		else if (!(event.reason instanceof Cancelled)) return;
		event.preventDefault();
	});
	addEventListener('beforeunload', event => {
		if (hasUnsettled()) event.preventDefault();
	});
	try {
		const text = sessionStorage.getItem(LEFT_OPEN);
		sessionStorage.removeItem(LEFT_OPEN);
		if (text) new Notice().end(`The page was closed during a request. ${text}`);
		addEventListener('pagehide', () => {
			// The next page finishes a request for a key.
			const change = [...unsettled.keys()].find(({createsKey}) => !createsKey);
			sessionStorage.setItem(LEFT_OPEN, change ? doubtAbout(change) : '');
		});
	} catch {
		// Browsers can deny storage. The question before leaving must then suffice.
	}
}

/** What the user must know if a change's outcome stays unknown. @param {{ createsKey?: boolean }} change */
export const doubtAbout = ({createsKey}) =>
	createsKey
		? 'A key may have been created, which nobody has seen. Look for it in the list, and revoke it.'
		: 'The change may have been made, so check before you try again.';

if (globalThis.document) guardPage();
