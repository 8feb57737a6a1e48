// Rates from the counters that the console polls, and their charts.

import {count, h, span, svg} from './dom.js';

/** Points that are kept. With more, neighbours are merged. */
const POINTS_MAX = 600;
/** Time for which the last rates of another router behind the same address count, in ms. */
const ROUTER_TIMEOUT_MS = 20_000;

/**
 * The 99th percentile of a histogram in milliseconds, interpolated within its bucket.
 * @param {number[]} bounds in seconds
 * @param {number[]} counts
 */
export function p99(bounds, counts) {
	let rank = 0.99 * counts.reduce((sum, n) => sum + n, 0);
	for (const [i, n] of counts.entries()) {
		const low = bounds[i - 1] ?? 0;
		if (n && rank <= n) return 1000 * (low + (((bounds[i] ?? low) - low) * rank) / n);
		rank -= n;
	}
	return null;
}

export class Traffic {
	/** @type {Point[]} */
	points = [];
	/** The last counters and rates of each router. @type {Map<number, any>} */
	#routers = new Map();
	/** The last processor time and load of each node. @type {Map<string, any>} */
	cpu = new Map();

	/** @param {Overview} status */
	add({requests: now, resources}, time = Date.now()) {
		for (const [id, {cpu_s: used, uptime_s: up}] of Object.entries(resources)) {
			const last = this.cpu.get(id);
			if (last && up > last.up && up < last.up + 1) continue;
			this.cpu.set(id, {
				used,
				up,
				load: last && up > last.up ? (used - last.used) / (up - last.up) : null
			});
		}
		const last = this.#routers.get(now.router);
		const seconds = now.uptime_s - last?.uptime_s;
		if (seconds < 1) return;
		const rate = (/** @type {'total' | `${'client' | 'server'}_errors`} */ name) =>
			(now[name] - last[name]) / seconds;
		const rates = last && {
			requests: rate('total'),
			errors: rate('server_errors'),
			rejected: rate('client_errors'),
			counts: now.counts.map((n, i) => (n - (last.counts[i] ?? 0)) / seconds)
		};
		this.#routers.set(now.router, {...now, rates, time});
		if (!rates) return;
		const all = [...this.#routers.values()].filter(
			one => one.rates && time - one.time < ROUTER_TIMEOUT_MS
		);
		const sum = (/** @type {(rates: any) => number} */ value) =>
			all.reduce((total, one) => total + (value(one.rates) ?? 0), 0);
		const counts = now.counts.map((_, i) => sum(one => one.counts[i]));
		this.points.push({
			time,
			requests: sum(one => one.requests),
			errors: sum(one => one.errors),
			rejected: sum(one => one.rejected),
			p99: p99(now.bounds_s, counts)
		});
		if (this.points.length > POINTS_MAX) this.#thin();
	}

	/** Merges the two points that are nearest in time, and keeps their peaks. */
	#thin() {
		const gaps = this.points.slice(2).map(({time}, i) => time - (this.points[i]?.time ?? 0));
		const index = gaps.indexOf(Math.min(...gaps)) + 1;
		const [dropped, kept] = /** @type {any[]} */ ([
			...this.points.splice(index, 1),
			this.points[index]
		]);
		for (const name in kept) kept[name] = Math.max(dropped[name], kept[name]);
	}
}

/** @param {number} n */
export const rounded = n => count(Number(n.toPrecision(n < 10 ? 2 : 3)));

/**
 * @param {string} title
 * @param {string} unit
 * @param {Point[]} points
 * @param {keyof Point} name
 * @param {string} [caption]
 */
export function chart(title, unit, points, name, caption) {
	const [from, last] = [points[0]?.time ?? 0, points.at(-1)];
	const width = Math.max(20_000, (last?.time ?? 0) - from);
	const peak = Math.max(0, ...points.map(point => point[name] ?? 0));
	const decade = 10 ** Math.floor(Math.log10(peak || 1));
	const top = decade * ([1, 2, 4, 6, 10].find(step => step * decade >= peak) ?? 10);
	const places = points.flatMap(({time, [name]: value}) =>
		value === null
			? []
			: [
					[
						(100 - (100 * ((last?.time ?? 0) - time)) / width).toFixed(2),
						(100 - (100 * Number(value)) / top).toFixed(1)
					]
				]
	);
	const line = places.length ? `M${places.join('L')}h0` : '';
	const value = last?.[name] ?? null;
	const label = `${title}: at most ${rounded(peak)} ${unit}`;
	return h(
		'section',
		{class: `card chart ${name}`},
		h('h2', {}, title),
		h(
			'p',
			{},
			h('b', {}, value === null ? '–' : rounded(value)),
			` ${unit}`,
			h('small', {}, caption)
		),
		h(
			'div',
			{class: 'scale', 'aria-hidden': 'true'},
			...[top, top / 2, 0].map(n => h('span', {}, rounded(n)))
		),
		svg(
			'svg',
			{viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': label},
			svg('path', {class: 'grid', d: 'M0 0H100M0 50H100M0 100H100'}),
			svg('path', {class: 'area', d: line && `${line}V100H${places[0]?.[0]}Z`}),
			svg('path', {class: 'line', d: line})
		),
		h('small', {class: 'times'}, h('span', {}, `${span(width / 1000)} ago`), 'now')
	);
}
