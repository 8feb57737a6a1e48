// Requests to the router. The key is private and is sent only in a header. After a 401, a request
// waits for a new key and is sent again, so an expired key loses no text.

import {sentence} from './dom.js';

/** Maximum wait for the head of an answer, in milliseconds. */
const HEAD_MS_MAX = 30_000;
/** Attempts of an action, about a second apart. */
const ATTEMPTS_MAX = 30;
/** Time for which the server surely remembers an idempotency key, in milliseconds. */
const REPEAT_MS_MAX = 540_000;

/** A token that is unique without a secure context, where crypto.randomUUID is absent. */
export function token() {
	const random = crypto.getRandomValues(new Uint32Array(4));
	return [...random].map(n => n.toString(16).padStart(8, '0')).join('');
}

/** An answer that is not a success; status 0 when there was no answer. */
export class Refusal extends Error {
	/**
	 * @param {number} status
	 * @param {string} message
	 * @param {{ retryAfter?: number, revision?: number, code?: string }} [more]
	 */
	constructor(status, message, {retryAfter = 0, revision, code = ''} = {}) {
		super(message);
		this.status = status;
		this.retryAfter = retryAfter;
		this.revision = revision;
		this.code = code;
	}

	/** Whether the same request may succeed later. */
	get isTemporary() {
		const {status} = this;
		return (
			status === 0 ||
			status === 408 ||
			status === 429 ||
			(status >= 500 && status !== 501 && (status !== 507 || this.retryAfter > 0))
		);
	}
}

function interrupted() {
	throw new Refusal(0, 'The response of the server was interrupted.');
}

/** The hash of a request body or a response body. */
export const HASH = 'X-Ranch-Hash';
export const damaged = () => new Refusal(0, 'The bytes were damaged on the way.');

/** Browsers remember a failed import, so the next one needs another URL. */
let hashesUrl = './xxh3.js';
/** @returns {Promise<typeof import('./xxh3.js')>} */
const hashes = () =>
	import(hashesUrl).catch(() => {
		hashesUrl = `./xxh3.js?${token()}`;
		return interrupted();
	});

/** The decoded length of a body; 0 if it is unknown. @param {Response} response */
export function sizeOf({headers}) {
	return Number(headers.get('x-ranch-size') ?? headers.get('content-length'));
}

/** Lets a body fail at its end if it differs from its hash. @param {Response} response */
async function verified(response) {
	const expected = response.headers.get(HASH);
	if (!expected || !response.body) return response;
	const hasher = new (await hashes()).Hasher();
	const check = new TransformStream({
		transform(piece, out) {
			hasher.update(piece);
			out.enqueue(piece);
		},
		flush() {
			if (hasher.digest() !== expected) throw damaged();
		}
	});
	return new Response(response.body.pipeThrough(check), response);
}

/** @param {Response} response */
async function refusal(response) {
	const text = await response.text().catch(() => '');
	const code = response.headers.get('x-ranch-error') ?? '';
	if (code === 'body-hash') return damaged();
	const retryAfter = Number(response.headers.get('retry-after')) || 0;
	let message = text.trim().split('\n', 1)[0] ?? '';
	let revision;
	if (response.headers.get('content-type')?.includes('json')) {
		try {
			const problem = JSON.parse(text);
			message = problem.detail ?? problem.title ?? '';
			revision = problem.revision;
		} catch {
			// The body is truncated, but the status identifies the error.
		}
	}
	if (!message || message.startsWith('<')) message = `The server answered ${response.status}`;
	return new Refusal(response.status, sentence(message), {retryAfter, revision, code});
}

export class Client {
	#key = '';
	/** @type {Promise<void> | null} */
	#asking = null;

	/** The tenant an administrator looks at; '' for the key's own. */
	tenant = '';
	/** @type {'open' | 'tenant' | 'admin'} */
	role = 'open';
	/** Counts the changes of the key that the user asked for. */
	logins = 0;
	/** Counts all changes of the key. */
	keys = 0;
	/** Asks the user for a key and calls `use`. @type {(reason: string) => Promise<void>} */
	askKey = async () => {};

	/** Called with a key that the server has accepted. @type {(login: Login) => void} */
	accepted = () => {};

	/** @param {Login | null} login */
	adopt(login) {
		this.#key = login?.key ?? '';
		this.keys += 1;
		this.role = login?.role ?? 'open';
	}

	/** Changes whenever the same request may mean another tenant. */
	get scope() {
		return `${this.logins} ${this.tenant}`;
	}

	/** Finds secrets in files, the key of this client among them. */
	async secrets() {
		return (await import('./secrets.js')).Secrets.load(this.#key);
	}

	/** Adopts a key if the server accepts it. @param {string} key */
	async use(key) {
		if (!/^[\x21-\x7e]+$/.test(key)) throw new Refusal(401, 'A key has no spaces or accents.');
		const answer = await this.#send('phexts', {params: {limit: 1}}, key);
		if (answer.status === 401)
			throw new Refusal(401, 'This key is unknown, has expired or was revoked.');
		if (answer.status === 403) {
			// The admin key opens no tenant of its own. The status also works without a majority.
			const admin = await this.#send('admin/overview', {}, key);
			if (!admin.ok) throw await refusal(answer);
			this.role = 'admin';
		} else if (answer.ok || (answer.status === 429 && (await this.#send('keys', {}, key)).ok)) {
			// The owner must be able to revoke an agent that has used up the tenant's calls.
			this.role = 'tenant';
		} else {
			throw await refusal(answer);
		}
		this.#key = key;
		this.keys += 1;
		this.accepted({key, role: this.role});
	}

	/**
	 * @param {string} path below /api/v2
	 * @param {RequestOptions} options
	 * @param {string} key
	 */
	async #send(path, {params = {}, method = 'GET', headers = {}, body, signal}, key) {
		// The browser would resolve these words, and so reach another endpoint.
		if (/\/\.\.?(\/|$)/.test(path))
			throw new Refusal(400, 'A path cannot contain . or .. as a word.');
		const url = new URL(`api/v2/${path}`, document.baseURI);
		url.hash = '';
		for (const [name, value] of Object.entries(params)) {
			if (value !== undefined && value !== null && value !== '') {
				url.searchParams.set(name, String(value));
			}
		}
		if (this.tenant && !('tenant' in params) && !path.startsWith('admin/')) {
			url.searchParams.set('tenant', this.tenant);
		}
		// The commit verifies the parts of an upload.
		if (body ? !path.startsWith('uploads/') : path.startsWith('read/'))
			headers = {...headers, [HASH]: await (await hashes()).hashOf(body ?? '')};
		const late = new AbortController();
		const timer = setTimeout(() => late.abort(), HEAD_MS_MAX);
		try {
			return await fetch(url, {
				method,
				headers: {...headers, ...(key ? {Authorization: `Bearer ${key}`} : {})},
				body: body ?? null,
				cache: 'no-store',
				referrerPolicy: 'no-referrer',
				signal: signal ? AbortSignal.any([signal, late.signal]) : late.signal
			});
		} catch (error) {
			if (signal?.aborted) throw error;
			throw new Refusal(0, 'The server does not answer.');
		} finally {
			clearTimeout(timer);
		}
	}

	/**
	 * A successful answer, or a thrown `Refusal`.
	 * @param {string} path
	 * @param {RequestOptions} [options]
	 */
	async request(path, options = {}) {
		for (;;) {
			if (Date.now() - (options.applied?.since ?? Infinity) > REPEAT_MS_MAX)
				throw new Refusal(400, 'It is too late to retry. The change may have been made.');
			const key = this.#key;
			const response = await this.#send(path, options, key);
			if (response.ok) return options.method === 'HEAD' ? response : verified(response);
			if (response.status !== 401) throw await refusal(response);
			// Several requests may find out together: the user is asked once.
			if (key === this.#key) {
				const reason = key && 'Your key has expired or was revoked. Sign in with another one.';
				this.#asking ??= this.askKey(reason).finally(() => {
					this.#asking = null;
				});
				await this.#asking;
			}
		}
	}

	/**
	 * Options with which a request applies once and to the present tenant, however often it is sent.
	 * @param {RequestOptions} options
	 * @returns {RequestOptions}
	 */
	once({headers, params, ...rest}) {
		const own = {Accept: 'application/json', 'Idempotency-Key': token(), ...headers};
		return {applied: {}, ...rest, headers: own, params: {tenant: this.tenant, ...params}};
	}

	/**
	 * Changes something, and repeats the request while the cluster is unavailable. An idempotency key
	 * makes it apply once.
	 * @param {string} method
	 * @param {string} path
	 * @param {RequestOptions & { json?: unknown }} [options]
	 * @returns {Promise<any>} the JSON of the response, if any, with its `revision`
	 */
	async act(method, path, {json, ...options} = {}) {
		const request = this.once({body: JSON.stringify(json), ...options, method});
		if (path.startsWith('admin/')) request.params = options.params;
		const {applied = {}} = request;
		for (let attempt = 1; ; attempt += 1) {
			const began = Date.now();
			try {
				const response = await this.request(path, request);
				applied.since = began;
				const revision = Number(response.headers.get('x-ranch-revision'));
				const isJson = response.headers.get('content-type')?.includes('json');
				return {revision, ...(isJson && (await response.json().catch(interrupted)))};
			} catch (error) {
				if (!(error instanceof Refusal) || !error.isTemporary) throw error;
				const hadNoEffect = error.status === 503 && !['', 'outcome-unknown'].includes(error.code);
				if (!hadNoEffect) applied.since ??= began;
				if (attempt === ATTEMPTS_MAX || error.retryAfter > 5) throw error;
				await new Promise(resolve => setTimeout(resolve, 1000 * (error.retryAfter || 1)));
			}
		}
	}

	/** @param {string} path @param {RequestOptions} [options] @returns {Promise<any>} */
	async json(path, options = {}) {
		const headers = {Accept: 'application/json', ...options.headers};
		const response = await this.request(path, {...options, headers});
		try {
			return await response.json();
		} catch (error) {
			if (options.signal?.aborted) throw error;
			return interrupted();
		}
	}
}
