// Follows the changes of a tenant. EventSource cannot send a key in a header, so the stream is read
// with fetch. It stops while the page is hidden: browsers allow few connections to one server.

import {Refusal} from './client.js';

/** Changes that are kept for the start page. */
const RECENT_MAX = 100;
/** Silence after which the stream counts as broken: three bookmarks, in milliseconds. */
const SILENCE_MS_MAX = 32_000;
const PAUSE_MS_MAX = 30_000;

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
	/** @type {number | null} */
	#revision = null;
	/** Newest first, each scroll once. @type {Change[]} */
	recent = [];
	/** @type {'waiting' | 'live' | 'off'} */
	state = 'off';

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

	/** Follows changes after a revision, from now on for null. @param {number | null} revision */
	start(revision) {
		this.#stop.abort();
		this.#wake();
		this.#set('waiting');
		this.#revision = revision;
		this.recent = [];
		const stop = new AbortController();
		this.#stop = stop;
		this.#run(stop);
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
			try {
				await this.#follow(stop, () => {
					pause = 500;
				});
			} catch (error) {
				if (error instanceof Refusal) {
					if (error.status === 410) this.#revision = error.revision ?? null;
					else if (!error.isTemporary) {
						if (this.#stop === stop) this.#set('off');
						return;
					}
				}
			}
			if (this.#stop !== stop) return;
			this.#set('waiting');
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

	/** @param {AbortController} stop @param {() => void} connected */
	async #follow(stop, connected) {
		const response = await this.#client.request('watch', {
			params: {from: this.#revision},
			headers: {Accept: 'text/event-stream'},
			signal: stop.signal
		});
		if (!response.body) return;
		connected();
		this.#set('live');
		let timer = setTimeout(() => stop.abort(), SILENCE_MS_MAX);
		const heard = () => {
			clearTimeout(timer);
			timer = setTimeout(() => stop.abort(), SILENCE_MS_MAX);
		};
		try {
			for await (const event of events(response.body, heard)) {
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
