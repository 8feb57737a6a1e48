// The map of shards: all of them by their state, and the replicas on each node. Selecting a shard
// marks its replicas.

import {bytes, count, h, plural} from './dom.js';
import {card, nodeState} from './overview.js';

/** Entries that a replica may lack before its shard is marked, as in the router. */
const LAG_MAX = 1000;
const STATES = {
	ok: 'healthy',
	moving: 'moving',
	degraded: 'replica down or behind',
	down: 'no leader',
	unknown: 'unknown'
};

/**
 * @param {ClusterView} view
 * @param {string} [selected] the id of a shard
 */
export function shardMap(view, selected) {
	const {nodes, shards, meta} = view.status.cluster;
	const groups = meta ? [meta, ...shards] : shards;
	const nodeOf = (/** @type {number} */ id) => nodes.find(node => node.id === id);
	const nameOf = (/** @type {number} */ id) => nodeOf(id)?.name ?? `node ${id}`;
	const title = (/** @type {Shard} */ shard) => (shard.id ? `Shard ${shard.id}` : 'Meta group');
	/** @type {(shard: Shard) => keyof typeof STATES} */
	const stateOf = ({leader, replicas, lag, moving}) => {
		if (view.isStale) return 'unknown';
		if (!leader) return 'down';
		if (Number(lag) > LAG_MAX || replicas.some(id => nodeOf(id)?.state === 'down'))
			return 'degraded';
		if (replicas.some(id => nodeOf(id)?.state === 'unknown')) return 'unknown';
		return moving ? 'moving' : 'ok';
	};
	const chosen = groups.find(({id}) => String(id) === selected);
	const select = (/** @type {string} */ shard) => view.go({tab: 'shards', shard}, 'replace');
	const click = (/** @type {Event} */ {target}) => {
		const {shard} = /** @type {HTMLElement} */ (target).dataset;
		if (shard) select(shard);
	};
	const keydown = (/** @type {KeyboardEvent} */ event) => {
		const grid = /** @type {HTMLElement} */ (event.currentTarget);
		const columns = getComputedStyle(grid).gridTemplateColumns.split(' ').length;
		const step = {ArrowRight: 1, ArrowLeft: -1, ArrowDown: columns, ArrowUp: -columns}[event.key];
		const cells = /** @type {HTMLElement[]} */ ([...grid.children]);
		const cell = step && cells[cells.indexOf(/** @type {HTMLElement} */ (event.target)) + step];
		if (!cell) return;
		event.preventDefault();
		cell.focus();
		cell.click();
	};
	const cells = groups.map(shard => {
		const props = {
			type: 'button',
			class: `chip ${stateOf(shard)}`,
			tabindex: shard === (chosen ?? groups[0]) ? 0 : -1,
			'aria-label': `${title(shard)}: ${STATES[stateOf(shard)]}`,
			'aria-pressed': String(shard === chosen),
			'data-shard': shard.id,
			'data-key': `shard ${shard.id}`
		};
		return h('button', props, shard.id || 'M');
	});
	const key = (/** @type {string} */ kind, /** @type {string} */ text) =>
		h('span', {}, h('i', {class: `chip ${kind}`}), text);
	const legend = Object.entries(STATES).map(([state, text]) => {
		const {length} = shards.filter(shard => stateOf(shard) === state);
		const isShown = length > 0 || (!view.isStale && state !== 'unknown');
		return isShown && key(state, `${count(length)} ${text}`);
	});
	const rows = nodes.map(node => {
		const {id, name} = node;
		const state = nodeState(view, node);
		const own = groups.filter(shard => shard.replicas.includes(id) || shard.moving?.to === id);
		const chips = own.map(shard => {
			const role =
				shard.leader === id
					? 'leader'
					: shard.moving?.to === id || shard.moving?.from === id
						? 'moving'
						: 'follower';
			const props = {
				class: `chip ${/down|unknown/.test(state) ? state : role}${shard === chosen ? ' chosen' : ''}`,
				title: `${title(shard)}: ${role}`,
				'data-shard': shard.id
			};
			return h('span', props, shard.id || 'M');
		});
		const leads = own.filter(shard => shard.id && shard.leader === id).length;
		const summary = `leads ${leads} of ${plural(own.filter(shard => shard.id).length, 'shard')}`;
		const head = h(
			'p',
			{},
			h('b', {}, name),
			state !== 'up' && h('span', {class: `tag ${state}`}, state),
			h('small', {}, summary)
		);
		return h('li', {}, head, h('div', {class: 'chips'}, ...chips));
	});
	const {leader, replicas = [], lag = null, term, moving, id = 0} = chosen ?? {};
	const facts = chosen && [
		h('b', {}, title(chosen)),
		leader ? `led by ${nameOf(leader)} in term ${term}` : 'no leader',
		`replicas on ${replicas.map(nameOf).join(', ')}`,
		lag !== null && `the slowest is ${count(lag)} entries behind`,
		moving &&
			`moving${moving.from ? ` from ${nameOf(moving.from)}` : ''}${moving.to ? ` to ${nameOf(moving.to)}` : ''}: ${bytes(moving.sent_bytes)} of ${bytes(moving.total_bytes)}`,
		id > 0 && h('a', {href: view.href({tab: 'tenants', shard: String(id)})}, 'Its tenants')
	];
	return [
		card(
			plural(shards.length, 'shard'),
			h('p', {class: 'legend'}, ...legend),
			h('div', {class: 'chips', role: 'group', 'aria-label': 'Shards', click, keydown}, ...cells),
			h(
				'p',
				{class: 'legend', role: 'status'},
				...(facts ?? ['Select a shard to see its replicas.']).map(
					fact => fact && h('span', {}, fact)
				)
			)
		),
		card(
			`Replicas on ${plural(nodes.length, 'node')}`,
			h(
				'p',
				{class: 'legend'},
				key('leader', 'leader'),
				key('follower', 'follower'),
				key('moving', 'moving'),
				key('down', 'node down')
			),
			h('ul', {class: 'placement', click}, ...rows)
		)
	];
}
