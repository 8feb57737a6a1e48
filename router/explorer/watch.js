// Follows the changes of a tenant. EventSource cannot send a key in a header, so the stream is read
// with fetch. It stops while the page is hidden: browsers allow few connections to one server.

import {Refusal} from './client.js';

/** Silence after which the stream counts as broken: three bookmarks, in milliseconds. */
const SILENCE_MS_MAX = 32_000;
/** The longest pause between two attempts, and between those that the server refuses, in ms. */
const [PAUSE_MS_MAX, REFUSED_MS_MAX] = [10_000, 3000];
/** Time for which the stream may lag behind a response before it is polled, in milliseconds. */
const LAG_MS = 60;
/** Revisions before the newest one whose changes are shown at first. */
const REVISIONS_BACK = 200;

/** @param {number} newest */
const before = newest => Math.max(0, newest - REVISIONS_BACK);

/**
 * Splits a stream into server-sent events.
 * @param {ReadableStream<Uint8Array>} stream
 * @param {() => void} heard called for every piece, comments included
 */
export async function* events(stream, heard) {
	const reader = stream.getReader();
	const decoder = new TextDecoder();
	let rest = '';
	let event = {name: 'message', data: '', id: ''};
	try {
		for (;;) {
			const {done, value} = await reader.read();
			if (done) return;
			heard();
			const lines = (rest + decoder.decode(value, {stream: true})).split('\n');
			rest = lines.pop() ?? '';
			for (const raw of lines) {
				const line = raw.replace(/\r$/, '');
				const [, field = '', text = ''] = /^([^:]*):? ?(.*)$/s.exec(line) ?? [];
				if (line === '') {
					if (event.data) yield event;
					event = {name: 'message', data: '', id: event.id};
				} else if (field === 'event') event.name = text;
				else if (field === 'data') event.data += (event.data ? '\n' : '') + text;
				else if (field === 'id') event.id = text;
			}
		}
	} finally {
		reader.cancel().catch(() => {});
	}
}

export class Watch {
	#client;
	#listener;
	#stop = new AbortController();
	#wake = () => {};
	/** Up to which the listener has all changes. Null until it is known. @type {number | null} */
	#revision = null;
	/** Numbers the tenants, to ignore late responses. */
	#turn = 0;
	/** @type {'waiting' | 'live' | 'off'} */
	status = 'off';

	/** @param {Client} client @param {WatchListener} listener */
	constructor(client, listener) {
		this.#client = client;
		this.#listener = listener;
		document.addEventListener('visibilitychange', () => {
			if (document.hidden) this.#stop.abort();
			else this.#wake();
		});
	}

	/** Follows the changes, beginning with the latest. @param {number} newest a revision, or 0 */
	start(newest) {
		this.stop();
		this.#set('waiting');
		this.#revision = newest ? before(newest) : null;
		this.#run(this.#stop);
	}

	/** Forgets the tenant. */
	stop() {
		this.#stop.abort();
		this.#stop = new AbortController();
		this.#wake();
		this.#turn += 1;
		[this.#revision, this.status] = [null, 'off'];
	}

	/** Ends the pause before the next attempt, if the server has refused the last one. */
	wake() {
		if (this.status === 'off') this.#wake();
	}

	/** Delivers the changes up to a revision, even if the stream is late. @param {number} revision */
	async catchUp(revision) {
		const turn = this.#turn;
		const isBehind = () => turn === this.#turn && (this.#revision ?? revision) < revision;
		if (this.status !== 'live') this.#wake();
		else if (isBehind()) await new Promise(resolve => setTimeout(resolve, LAG_MS));
		while (isBehind()) {
			const from = this.#revision;
			// The stream deals with failures.
			const page = await this.#client.json('watch', {params: {from, wait: 0}}).catch(() => null);
			if (!page || page.revision === from || turn !== this.#turn) return;
			for (const change of page.changes) this.#advance(change.revision, change);
			this.#advance(page.revision);
		}
	}

	/** @param {number} revision @param {Change} [change] the stream and a poll may both have it */
	#advance(revision, change) {
		if (revision <= (this.#revision ?? 0)) return;
		this.#revision = revision;
		if (change) this.#listener.changed(change);
	}

	/** @param {Watch['status']} status @param {string} [problem] why the server refuses the watch */
	#set(status, problem = '') {
		this.status = status;
		this.#listener.connected(status, problem);
	}

	/** @param {AbortController} first */
	async #run(first) {
		let stop = first;
		let pause = 500;
		while (this.#stop === stop) {
			/** @type {Refusal | undefined} */
			let refusal;
			try {
				await this.#follow(stop, () => {
					pause = 500;
				});
			} catch (error) {
				if (error instanceof Refusal) refusal = error;
			}
			if (this.#stop !== stop) return;
			if (refusal?.status === 410) this.#skipTo(refusal.revision ?? 0);
			// A refusal may end, too: a disabled tenant can be enabled.
			const isRefused = refusal && !refusal.isTemporary && refusal.status !== 410;
			if (isRefused) this.#set('off', refusal?.message);
			else this.#set('waiting');
			await new Promise(resolve => {
				this.#wake = () => resolve(null);
				if (!document.hidden) setTimeout(resolve, pause);
			});
			pause = Math.min(pause * 2, isRefused ? REFUSED_MS_MAX : PAUSE_MS_MAX);
			if (this.#stop !== stop) return;
			stop = new AbortController();
			this.#stop = stop;
		}
	}

	/** Starts over, with the latest changes if the server still has them. @param {number} newest */
	#skipTo(newest) {
		this.#revision = this.#revision === before(newest) ? newest : before(newest);
		this.#listener.skipped(newest);
	}

	/** Finds the revision after which the stream begins. @param {AbortSignal} signal */
	async #begin(signal) {
		const poll = async () => {
			const params = {from: this.#revision, wait: 0};
			const answer = await this.#client.json('watch', {params, signal});
			signal.throwIfAborted();
			return answer;
		};
		// The last phext may have been deleted.
		this.#revision ??= before((await poll()).revision);
		if (this.#revision) return;
		// A watch from 0 omits the deletions, so it only supplies revision 1.
		const {changes, revision} = await poll();
		this.#advance(Math.min(1, revision), changes[0]?.revision === 1 ? changes[0] : undefined);
	}

	/** @param {AbortController} stop @param {() => void} connected */
	async #follow(stop, connected) {
		if (!this.#revision) await this.#begin(stop.signal);
		const response = await this.#client.request('watch', {
			params: {from: this.#revision},
			headers: {Accept: 'text/event-stream'},
			signal: stop.signal
		});
		if (!response.body || stop.signal.aborted) return;
		connected();
		this.#set('live');
		let timer = setTimeout(() => stop.abort(), SILENCE_MS_MAX);
		const heard = () => {
			clearTimeout(timer);
			timer = setTimeout(() => stop.abort(), SILENCE_MS_MAX);
		};
		try {
			for await (const event of events(response.body, heard)) {
				if (stop.signal.aborted) return;
				const data = JSON.parse(event.data);
				this.#advance(data.revision ?? 0, event.name === 'change' ? data : undefined);
			}
		} finally {
			clearTimeout(timer);
		}
	}
}
