// Requests to the router. The key is private and is sent only in a header. After a 401, a request
// waits for a new key and is sent again, so an expired key loses no text.

import {doubtAbout} from './action.js';
import {count, plural} from './dom.js';
import {load} from './load.js';
import {awaited} from './notices.js';
import {damaged, Refusal, refusalOf, unanswered} from './refusal.js';

export {damaged, Refusal};

/** Maximum wait for the head of an answer, or for the body of a change's, in milliseconds. */
const ANSWER_MS_MAX = 30_000;
/** Time for which a change is repeated if there is no job that the user could cancel, in ms. */
const UNATTENDED_MS_MAX = 30_000;
/** The longest pause before a change is repeated, in seconds. */
const PAUSE_S_MAX = 5;
/** Time for which a read waits for its turn under the tenant's rate limit, in milliseconds. */
const RATE_LIMITED_MS_MAX = 30_000;
/** Time for which the server surely remembers an idempotency key, in milliseconds. */
const REPEAT_MS_MAX = 540_000;

/** A token that is unique without a secure context, where crypto.randomUUID is absent. */
export function token() {
	const random = crypto.getRandomValues(new Uint32Array(4));
	return [...random].map(n => n.toString(16).padStart(8, '0')).join('');
}

function interrupted() {
	throw new Refusal(0, 'The response of the server was interrupted.');
}

/** Marks an error that has prevented a request. @param {Refusal} error @returns {never} */
function unsent({status, message}) {
	throw new Refusal(status, message, {code: 'not-sent'});
}

const tooLate = () => new Refusal(400, 'It is too late to retry.', {code: 'too-late'});

/** The hash of a request body or a response body. */
export const HASH = 'X-Ranch-Hash';

/** The decoded length of a body; 0 if it is unknown. @param {Response} response */
export function sizeOf({headers}) {
	return Number(headers.get('x-ranch-size') ?? headers.get('content-length'));
}

/** Lets a body fail at its end if it differs from its hash. @param {Response} response */
async function verified(response) {
	const expected = response.headers.get(HASH);
	if (!expected || !response.body) return response;
	const hasher = new (await load('xxh3.js')).Hasher();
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

/** The JSON of a change's response, if any, with its `revision`. @param {Response} response */
async function resultOf(response) {
	const revision = Number(response.headers.get('x-ranch-revision'));
	if (!response.headers.get('content-type')?.includes('json')) return {revision};
	const json = await new Promise((resolve, reject) => {
		const timer = setTimeout(reject, ANSWER_MS_MAX);
		response
			.json()
			.then(resolve, reject)
			.finally(() => clearTimeout(timer));
	}).catch(interrupted);
	return {revision, ...json};
}

/** Ends early when the signal is aborted. @param {number} seconds @param {AbortSignal} [signal] */
function pause(seconds, signal) {
	return new Promise(resolve => {
		const end = () => {
			signal?.removeEventListener('abort', end);
			resolve(null);
		};
		setTimeout(end, 1000 * seconds);
		signal?.addEventListener('abort', end);
	});
}

export class Client {
	#key = '';
	/** @type {Promise<void> | null} */
	#asking = null;
	/** The page's client, which holds the key. @type {Client} */
	#root = this;
	/** @type {Job | undefined} */
	#job;
	/** @type {Promise<unknown> | undefined} */
	#hold;

	/** The tenant an administrator looks at; '' for the key's own. */
	tenant = '';
	/** @type {'open' | 'tenant' | 'admin'} */
	role = 'open';
	/** Whether the page has received or holds an owner's data. */
	isUsed = false;
	/** Counts all changes of the key. */
	keys = 0;
	/** Asks the user for a key and calls `use`. @type {(reason: string) => Promise<void>} */
	askKey = async () => {};

	/** Gets the revision of each change. @type {(tenant: string, revision: number) => void} */
	changed = () => {};

	/** Gets each key that the server has accepted. @type {(login: Login) => unknown} */
	accepted = login => this.adopt(login);

	/** @param {Pick<Login, 'key' | 'role'>} login */
	adopt({key, role}) {
		this.#key = key;
		this.keys += 1;
		this.role = role;
	}

	/**
	 * A client for one job. It stays with the present tenant, and its requests show their waits and
	 * can be cancelled.
	 * @param {Job} job
	 */
	within(job) {
		const {tenant, role, keys} = this;
		const client = Object.assign(new Client(), {tenant, role, keys});
		client.#root = this.#root;
		client.#job = job;
		return client;
	}

	/** Delays the later requests of panels. Jobs go ahead. @param {Promise<unknown>} until */
	holdReads(until) {
		this.#hold = until;
	}

	/** Changes whenever the same request may mean another tenant. */
	get scope() {
		return this.tenant;
	}

	/** Finds secrets in files, the key of this client among them. */
	async secrets() {
		return (await load('secrets.js')).Secrets.load(this.#root.#key);
	}

	/** Finds out whose key this is, and passes it to `accepted`. @param {string} key */
	async use(key) {
		if (!/^[\x21-\x7e]+$/.test(key)) throw new Refusal(401, 'A key has no spaces or accents.');
		const options = {params: {tenant: ''}, signal: this.#job?.signal};
		const ask = (/** @type {string} */ path) => this.#send(path, options, key);
		const answer = await ask('identity');
		if (answer.status === 401)
			throw new Refusal(401, 'This key is unknown, has expired or was revoked.');
		// The admin key opens no tenant of its own. The status also works without a majority.
		if (answer.status === 403 && (await ask('admin/overview')).ok)
			return this.#root.accepted({key, role: 'admin', owner: '(admin)'});
		// The owner must be able to revoke an agent that has used up the tenant's calls.
		const named = answer.status === 429 ? await ask('keys') : answer;
		if (!named.ok) throw await refusalOf(answer);
		const {tenant_id: id, created = ''} = await named.json().catch(interrupted);
		return this.#root.accepted({key, role: 'tenant', owner: `${id} ${created}`});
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
		// The commit verifies the parts of an upload.
		if (body ? !path.startsWith('uploads/') : path.startsWith('read/'))
			headers = {
				...headers,
				[HASH]: await (await load('xxh3.js').catch(unsent)).hashOf(body ?? '')
			};
		const late = new AbortController();
		const timer = setTimeout(() => late.abort(), ANSWER_MS_MAX);
		try {
			const answer = fetch(url, {
				method,
				headers: {...headers, ...(key ? {Authorization: `Bearer ${key}`} : {})},
				body: body ?? null,
				cache: 'no-store',
				referrerPolicy: 'no-referrer',
				signal: signal ? AbortSignal.any([signal, late.signal]) : late.signal
			});
			// A watch waits on purpose.
			return await (path.startsWith('watch') ? answer : awaited(answer, this.#job));
		} catch {
			signal?.throwIfAborted();
			throw unanswered();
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
		const signals = [options.signal ?? [], this.#job?.signal ?? []].flat();
		const signal = AbortSignal.any(signals);
		// The page may turn to another tenant during a wait.
		const params = path.startsWith('admin/')
			? options.params
			: {tenant: this.tenant, ...options.params};
		if (this.#hold && !path.startsWith('admin/')) await this.#hold;
		for (const end = Date.now() + RATE_LIMITED_MS_MAX; ;) {
			try {
				return await this.#request(path, {...options, params, signal});
			} catch (error) {
				// Starting over would never get a view with several requests past a low limit.
				const isLimited = error instanceof Refusal && error.code === 'rate-limited';
				if (!isLimited || error.retryAfter > PAUSE_S_MAX || Date.now() > end) throw error;
				await pause((error.retryAfter || 1) + Math.random() / 4, signal);
			}
		}
	}

	/**
	 * As `request`, but Cancel does not end it.
	 * @param {string} path
	 * @param {RequestOptions} options
	 */
	async #request(path, options) {
		const root = this.#root;
		for (;;) {
			if (Date.now() - (options.attempts?.appliedSince ?? Infinity) > REPEAT_MS_MAX)
				throw tooLate();
			const key = root.#key;
			const response = await this.#send(path, options, key);
			root.isUsed ||= response.ok;
			if (response.ok) this.#job?.waits('');
			if (response.ok) return options.method === 'HEAD' ? response : verified(response);
			if (response.status !== 401) throw await refusalOf(response);
			// Several requests may find out together: the user is asked once.
			if (key === root.#key) {
				const reason = key && 'Your key has expired or was revoked. Sign in with another one.';
				root.#asking ??= root.askKey(reason).finally(() => {
					root.#asking = null;
				});
				// The user may leave for another tenant, and a refused change needs no warning then.
				const {attempts} = options;
				const isRefused =
					attempts && attempts.appliedSince === undefined && !options.params?.dry_run;
				if (isRefused) this.#job?.settled(attempts, false);
				await root.#asking;
				if (isRefused) this.#job?.signal.throwIfAborted();
				if (isRefused) this.#job?.sent(attempts);
				// With another key, the server would not recognize the retry.
				else if (attempts?.createsKey) throw tooLate();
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
		const attempts = {count: 0};
		return {attempts, ...rest, headers: own, params: {tenant: this.tenant, ...params}};
	}

	/**
	 * Changes something, and repeats the request until the outcome is known. An idempotency key makes
	 * it apply once. Within a job, it also waits for the end of a large operation.
	 * @param {string} method
	 * @param {string} path
	 * @param {RequestOptions & { json?: unknown, createsKey?: boolean }} [options] only its response
	 *   has a new key, so such a change is followed to its end even after Cancel
	 * @returns {Promise<any>} the JSON of the response, if any, with its `revision`
	 */
	async act(method, path, {json, createsKey, ...options} = {}) {
		const request = this.once({body: JSON.stringify(json), ...options, method});
		if (path.startsWith('admin/')) request.params = options.params;
		const attempts = Object.assign(request.attempts ?? {count: 0}, {createsKey});
		const job = this.#job;
		job?.signal.throwIfAborted();
		try {
			for (;;) {
				const {isRunning, result} = await this.#insist(path, request, attempts);
				if (result.revision && !request.params?.dry_run && !path.startsWith('admin/'))
					this.#root.changed(String(request.params?.tenant ?? ''), result.revision);
				if (!isRunning || !job) {
					job?.settled(attempts, !request.params?.dry_run);
					return result;
				}
				if (job.isCancelled) await this.#stop(result.id, request);
				else if (!result.id) job.progress('Waiting for another operation on these notes …');
				else job.progress(`${count(result.scrolls)} of ${plural(result.total, 'note')} …`);
			}
		} catch (error) {
			job?.settled(attempts, false);
			throw error;
		}
	}

	/** Cancels a large operation. @param {string | undefined} id @param {RequestOptions} request */
	async #stop(id, {params}) {
		// One that is queued has no id, and starts only if its request is repeated.
		if (!id) throw this.#job?.signal.reason;
		const options = {method: 'DELETE', params: {tenant: params?.tenant}};
		// The operation's next response tells whether this has worked.
		await this.#request(`operations/${id}`, options).catch(() => {});
	}

	/**
	 * Repeats a change until it gets a definite answer.
	 * @param {string} path
	 * @param {RequestOptions} request
	 * @param {Attempts} attempts
	 */
	async #insist(path, request, attempts) {
		const job = this.#job;
		const isChange = !request.params?.dry_run;
		const end = Date.now() + (job ? REPEAT_MS_MAX : UNATTENDED_MS_MAX);
		let mayRepeat = attempts.createsKey;
		for (let failures = 1; ; failures += 1) {
			const began = Date.now();
			attempts.count += 1;
			const headers = {...request.headers, 'X-Ranch-Attempt': String(attempts.count)};
			const sent = {...request, headers};
			try {
				if (isChange) job?.sent(attempts);
				const response = await (isChange ? this.#request(path, sent) : this.request(path, sent));
				const result = await awaited(resultOf(response), job);
				attempts.appliedSince = began;
				return {isRunning: response.status === 202 && request.params?.progress, result};
			} catch (error) {
				if (!(error instanceof Refusal)) throw error;
				if (isChange && error.isInconclusive) attempts.appliedSince ??= began;
				const isInDoubt = attempts.appliedSince !== undefined;
				if (!error.isTemporary || error.retryAfter > PAUSE_S_MAX || Date.now() > end) {
					// Any other refusal also settles the earlier attempts.
					const saysNothing =
						error.isTemporary || [403, 507].includes(error.status) || error.code === 'too-late';
					if (isInDoubt && saysNothing) error.message += ` ${doubtAbout(attempts)}`;
					throw error;
				}
				if (!isInDoubt) job?.settled(attempts, false);
				job?.waits(error.message);
				if (!job?.isCancelled || (isInDoubt && mayRepeat))
					await pause(error.retryAfter || Math.min(failures / 2, 2), job?.signal);
				if (!job?.isCancelled) continue;
				mayRepeat ||= isInDoubt && (await job.mayRepeat());
				if (!isInDoubt || !mayRepeat) throw job.signal.reason;
			}
		}
	}

	/** @param {string} path @param {RequestOptions} [options] @returns {Promise<any>} */
	async json(path, options = {}) {
		const headers = {Accept: 'application/json', ...options.headers};
		const response = await this.request(path, {...options, headers});
		try {
			return await awaited(response.json(), this.#job);
		} catch {
			for (const signal of [options.signal, this.#job?.signal]) signal?.throwIfAborted();
			return interrupted();
		}
	}
}
