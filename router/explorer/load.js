// Loads the page's own files on demand. A failure is a `Refusal`, and the next attempt can succeed.

import {h} from './dom.js';
import {awaited} from './notices.js';
import {Refusal, unanswered} from './refusal.js';

/** Maximum wait for a sign that the server is there, in milliseconds. */
const PROBE_MS_MAX = 8000;

/** @type {Map<string, Promise<any>>} */
const loaded = new Map();
/** @type {Map<string, number>} */
const failedImports = new Map();

/** @param {string} name @param {() => Promise<any>} get */
function once(name, get) {
	const probed = async () => {
		// Browsers remember a failed import until a reload, even for the modules that depend on it.
		const signal = AbortSignal.timeout(PROBE_MS_MAX);
		const {ok, status} = await fetch(name, {method: 'HEAD', signal});
		if (ok) return get();
		throw status >= 500 ? unanswered() : new Refusal(status, 'Ranch has changed. Reload the page.');
	};
	const result =
		loaded.get(name) ??
		awaited(probed()).catch(error => {
			loaded.delete(name);
			throw error instanceof Refusal ? error : unanswered();
		});
	loaded.set(name, result);
	return result;
}

/** @type {<Name extends keyof Modules>(name: Name) => Promise<Modules[Name]>} */
export const load = name =>
	once(name, () => {
		const failures = failedImports.get(name) ?? 0;
		return import(`./${name}${failures ? `?${failures}` : ''}`).catch(() => {
			failedImports.set(name, failures + 1);
			throw new Refusal(0, 'A part of the page did not load. Try again, or reload the page.');
		});
	});

/** @param {string} name */
export const loadJson = name => once(name, async () => (await fetch(name)).json());

/** @param {string} name */
export const loadStyle = name =>
	once(name, () => {
		const link = h('link', {rel: 'stylesheet', href: name});
		document.head.append(link);
		return new Promise((onload, onerror) => Object.assign(link, {onload, onerror}));
	});
