// What the address bar says after '#': PHEXT/ADDRESS, with parameters behind '?'. A phext's name
// and the words of a path are escaped, so that '?' and '/' keep their meaning. Keys never appear.

import {encode, numbers} from './address.js';

/** @param {string} text */
function decode(text) {
	try {
		return decodeURIComponent(text);
	} catch {
		return text;
	}
}

/** @param {string} hash @returns {Route} */
export function parse(hash) {
	const text = hash.replace(/^#/, '');
	const mark = text.indexOf('?');
	const path = mark < 0 ? text : text.slice(0, mark);
	const params = Object.fromEntries(new URLSearchParams(mark < 0 ? '' : text.slice(mark + 1)));
	const slash = path.indexOf('/');
	const p = decode(slash < 0 ? path : path.slice(0, slash));
	const given = slash < 0 ? '' : decode(path.slice(slash + 1));
	const address = numbers(given) ? given.replaceAll(';', '/') : given;
	if (p) return {view: params.zoom ? 'space' : 'phext', p, address, params};
	if ('q' in params) return {view: 'search', p, address, params};
	return {view: params.view === 'cluster' ? 'cluster' : 'start', p, address, params};
}

/** @param {Partial<Route>} route */
export function format({p = '', address = '', params = {}}) {
	const given = Object.entries(params).filter(([name, value]) => value !== '' || name === 'q');
	const query = new URLSearchParams(given).toString();
	const path = p ? encodeURIComponent(p) + (address ? `/${encode(address)}` : '') : '';
	return `#${path}${query ? `?${query}` : ''}`;
}
