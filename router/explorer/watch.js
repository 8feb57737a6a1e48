// Follows the changes of a tenant. EventSource cannot send a key in a header, so the stream is read
// with fetch. It stops while the page is hidden: browsers allow few connections to one server.

import {Refusal} from './client.js';

/** Changes that are kept for the start page. */
const RECENT_MAX = 100;
/** Silence after which the stream counts as broken: three bookmarks, in milliseconds. */
const SILENCE_MS_MAX = 32_000;
const PAUSE_MS_MAX = 10_000;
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
	#stop = new AbortController();
	#wake = () => {};
	/** Null until the tenant's revision is known. @type {number | null} */
	#revision = null;
	/** Newest first, each scroll once. @type {Change[]} */
	recent = [];
	/** @type {'waiting' | 'live' | 'off'} */
	state = 'off';
	/** Why the server refuses the watch, which keeps trying. */
	problem = '';

	/**
	 * @param {Client} client
	 * @param {(change: Change | null) => void} tell called with a change, or null for a new state
	 */
	constructor(client, tell) {
		this.#client = client;
		this.tell = tell;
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
		this.recent = [];
		this.problem = '';
		this.#set('off');
	}

	/** Ends the pause before the next attempt, if the server has refused the last one. */
	wake() {
		if (this.state === 'off') this.#wake();
	}

	/** @param {Watch['state']} state */
	#set(state) {
		if (state === this.state) return;
		this.state = state;
		this.tell(null);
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
			this.problem = (isRefused && refusal?.message) || '';
			this.#set(isRefused ? 'off' : 'waiting');
			await new Promise(resolve => {
				this.#wake = () => resolve(null);
				if (!document.hidden) setTimeout(resolve, pause);
			});
			pause = Math.min(pause * 2, PAUSE_MS_MAX);
			if (this.#stop !== stop) return;
			stop = new AbortController();
			this.#stop = stop;
		}
	}

	/** Starts over, with the latest changes if the server still has them. @param {number} newest */
	#skipTo(newest) {
		this.recent = [];
		this.#revision = this.#revision === before(newest) ? newest : before(newest);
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
		if (changes[0]?.revision === 1) this.#receive(changes[0]);
		this.#revision = Math.min(1, revision);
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
				if (typeof data.revision === 'number') this.#revision = data.revision;
				if (event.name === 'change') this.#receive(data);
			}
		} finally {
			clearTimeout(timer);
		}
	}

	/** @param {Change} change */
	#receive(change) {
		const others = this.recent.filter(
			other => other.p !== change.p || other.coordinate !== change.coordinate
		);
		this.recent = [change, ...others].slice(0, RECENT_MAX);
		this.tell(change);
	}
}
