// The first tab of the console: whether the cluster is well, and what to do if it is not.

import {chart, rounded} from './charts.js';
import {ask} from './dialogs.js';
import {button, bytes, count, h, plural, sentence, span, table} from './dom.js';

/** Time before its expiry at which a certificate is highlighted, in seconds. */
const CERTIFICATE_LEFT_MIN = 14 * 86_400;

/** @param {string} text with commands between backticks */
const withCode = text => text.split('`').map((part, i) => (i % 2 ? h('code', {}, part) : part));

/**
 * The findings, problems first. Those that differ only in their shard are shown as one.
 * @param {Finding[]} checks
 * @returns {Finding[]}
 */
function grouped(checks) {
	/** @type {Map<string, {first: Finding, more: number}>} */
	const kinds = new Map();
	for (const finding of checks) {
		const kind = finding.message.replace(/shard \d+|the meta group|\d+ (entries|s\b)/g, '');
		const known = kinds.get(kind);
		kinds.set(kind, known ? {...known, more: known.more + 1} : {first: finding, more: 0});
	}
	const all = [...kinds.values()].map(({first, more}) => ({
		...first,
		message: first.message + (more ? `; the same for ${plural(more, 'more shard')}` : '')
	}));
	return all.toSorted((a, b) => a.severity.localeCompare(b.severity));
}

/** @param {Partial<Finding> & {message: string}} finding a note has only a message */
const findingItem = ({severity = 'warning', message, code, remedy}) =>
	h(
		'li',
		{class: severity},
		h('b', {}, ...withCode(sentence(message))),
		remedy && h('p', {}, ...withCode(sentence(remedy)), ' ', h('small', {}, code))
	);

/** @param {string} title @param {...Child} children */
export const card = (title, ...children) =>
	h('section', {class: 'card'}, h('h2', {}, title), ...children);

/** @param {number} part from 0 to 1 @param {string} text @param {boolean} [isLimit] */
export const meter = (part, text, isLimit) =>
	h(
		'span',
		{class: 'gauge'},
		h('span', {
			class: isLimit && part > 0.9 && 'high',
			'--part': Math.min(1, part || 0).toFixed(3)
		}),
		text
	);

/** @param {string} name @param {string} value @param {string} detail @param {boolean} [isBad] */
export const figure = (name, value, detail, isBad) =>
	h(
		'section',
		{class: 'card figure'},
		h('h2', {}, name),
		h('b', {class: isBad && 'bad'}, value),
		h('small', {}, detail)
	);

/** @param {number | null} seconds */
const left = seconds => (seconds === null ? '' : `, about ${span(seconds)} left`);

/** @param {any} move of a tenant */
export function moveProgress({
	tenant,
	from,
	to,
	phase,
	copied_bytes: copied,
	total_bytes: total,
	remaining_s: rest,
	error
}) {
	const text = `Tenant ${tenant} moves from shard ${from} to ${to}: ${phase.replace('_', ' ')}, ${bytes(copied)} of ${bytes(total)}`;
	return meter(copied / total, `${text}${left(rest)}${error ? `; ${error}` : ''}`);
}

/** @param {Overview['cluster']} cluster */
function progress({
	moves,
	growth,
	healing,
	tenant_moves: tenants = [],
	nodes,
	cluster_version: version,
	next_version: next
}) {
	/** @type {Map<string, number>} */
	const builds = new Map();
	for (const node of nodes) {
		const build = node.version + (node.commit ? `+${node.commit}` : '');
		builds.set(build, (builds.get(build) ?? 0) + 1);
	}
	const mixed = [...builds].map(([build, n]) => `${plural(n, 'node')} on ${build}`).join(', ');
	const all = [
		builds.size > 1 && h('span', {}, `Upgrade: ${mixed}.`),
		next &&
			h('span', {}, `Upgrade: the cluster version is ${version}, and all nodes support ${next}.`),
		healing?.paused_s && h('span', {}, `Healing is paused for another ${span(healing.paused_s)}.`),
		...(healing?.nodes ?? []).map(({message}) =>
			h('span', {}, ...withCode(`Healing: ${message}.`))
		),
		moves &&
			meter(
				moves.placed / moves.wanted,
				`Replicas: ${moves.running} moving, ${moves.waiting} waiting, ${bytes(moves.bytes_left)} to copy${left(moves.eta_s)}`
			),
		growth &&
			meter(
				growth.tenants_moved / (growth.tenants_moved + growth.tenants_left),
				`From ${growth.from_shards} to ${growth.to_shards} shards: ${plural(growth.tenants_left, 'tenant')} to move${left(growth.remaining_s)}`
			),
		...tenants.slice(0, 20).map(moveProgress)
	].filter(Boolean);
	const element = card(
		'In progress',
		h('ul', {class: 'progress'}, ...all.map(one => h('li', {}, one)))
	);
	element.hidden = !all.length;
	return element;
}

/** @param {Overview['cluster']} cluster */
function toleranceFigure({tolerance, checks}) {
	if (!tolerance) return figure('May fail', 'Unknown', '');
	const {nodes, zones, critical_zones: critical} = tolerance;
	const details = [
		zones.length && `the zone ${zones.join(' or ')}`,
		critical.length && `not the zone ${critical.join(' or ')}`
	];
	return figure(
		'May fail',
		nodes ? plural(nodes, 'node') : 'No node',
		details.filter(Boolean).join('; ') || 'without an outage',
		checks.some(({code}) => code === 'tolerance_lost' || code === 'no_leader')
	);
}

/**
 * A node's state or duty, in one word.
 * @param {ClusterView} view
 * @param {ClusterNode} node
 */
export function nodeState({isStale, status: {cluster}}, {id, state, duty}) {
	if (isStale) return 'unknown';
	if (state !== 'up' || duty === 'serving') return state;
	const leads = [cluster.meta, ...cluster.shards].some(group => group?.leader === id);
	return duty === 'draining' && !leads ? 'drained' : duty;
}

/** @param {ClusterView} view @param {ClusterNode} node */
function drainButton(view, {id, name, duty}) {
	const verb = duty === 'draining' ? 'Undrain' : 'Drain';
	const text = {
		Drain:
			'Other nodes take over the shards that it leads. It keeps its replicas, and you can then stop it without failed requests.',
		Undrain: 'The node may lead shards again.'
	}[verb];
	/** @type {Question['run']} */
	const run = async ({force}, job) => {
		if (verb === 'Drain') job.progress('Handing over its shards …');
		const {leads} = await view.client
			.within(job)
			.act('POST', `admin/cluster/nodes/${id}/${verb.toLowerCase()}`, {
				params: {force: force && true}
			});
		view.say(
			verb === 'Undrain'
				? `${name} may lead again.`
				: leads
					? `${name} still leads ${plural(leads, 'group')}.`
					: `${name} is drained.`
		);
		view.refresh();
	};
	const label = 'Drain it, although stopping it would cause an outage';
	const fields = [{name: 'force', label, type: 'checkbox', isHidden: true}];
	const click = () => ask({title: `${verb} ${name}`, text, fields, action: verb, run});
	return button(verb, click, {
		'aria-label': `${verb} ${name}`,
		'data-key': `drain ${id}`,
		disabled: !/serving|draining/.test(duty)
	});
}

/** @param {ClusterView} view @param {Traffic} traffic */
function nodeTable(view, traffic) {
	const {cluster, resources} = view.status;
	const rows = cluster.nodes.map(node => {
		const own = view.isStale ? undefined : resources[node.id];
		const shards = cluster.shards.filter(shard => shard.replicas.includes(node.id));
		const backlogs = shards.flatMap(shard => shard.backlog).filter(one => one.node === node.id);
		const load = traffic.cpu.get(String(node.id))?.load ?? null;
		const state = nodeState(view, node);
		return [
			h('span', {}, node.name, h('small', {}, `${node.addr}, ${node.version}`)),
			h('span', {class: `tag ${state}`}, state),
			own &&
				meter(
					own.data_bytes / (own.data_bytes + own.disk_free_bytes),
					`${bytes(own.data_bytes)}, ${bytes(own.disk_free_bytes ?? 0)} free`,
					true
				),
			own && bytes(own.memory_bytes),
			own && load !== null ? `${Math.round(100 * load)} %` : null,
			own && count(backlogs.reduce((sum, one) => sum + one.entries, 0)),
			`${shards.filter(shard => shard.leader === node.id).length} of ${shards.length}`,
			own && span(own.uptime_s),
			drainButton(view, node)
		];
	});
	return table(
		'Nodes',
		['Node', 'State', 'Disk', '#Memory', '#CPU', '#Backlog', '#Leads', '#Uptime', '#Action'],
		rows
	);
}

/** @param {ClusterView} view @param {Traffic} traffic */
export function overview(view, traffic) {
	const {status, cluster, tenants, certificates} = view.status;
	const {nodes, shards, backup} = cluster;
	const up = nodes.filter(node => node.state === 'up').length;
	const served = shards.filter(shard => shard.leader).length;
	const findings = [...grouped(cluster.checks), ...cluster.notes.map(message => ({message}))];
	const list = h('ul', {class: 'findings'}, ...findings.map(findingItem));
	// A router that has never reached the nodes knows nothing about tenants or backups.
	if (view.isStale || !cluster.name) {
		const unknown = card('The state of the cluster is unknown', list);
		unknown.classList.add('verdict', 'unknown');
		return [unknown, card('Nodes', nodeTable(view, traffic))];
	}
	const verdict = {
		ok: cluster.checks.length ? 'The cluster works, but has warnings' : 'The cluster is healthy',
		degraded: 'All tenants are served, but the cluster needs attention',
		down:
			served < shards.length
				? `${count(shards.length - served)} of ${plural(shards.length, 'shard')} cannot serve requests`
				: 'The cluster is not ready yet'
	}[status];
	const health = card(verdict, list);
	health.classList.add('verdict', status);
	const [first] = certificates.toSorted((a, b) => a.expires_in_s - b.expires_in_s);
	const owner = nodes.find(node => node.id === first?.node)?.name ?? 'this router';
	const none = up ? 'No TLS' : 'Unknown';
	const expiry = !first ? none : first.expires_in_s > 0 ? span(first.expires_in_s) : 'Expired';
	const age = backup?.age_s ?? null;
	const {points} = traffic;
	return [
		health,
		progress(cluster),
		h(
			'div',
			{class: 'row'},
			figure('Nodes', `${up} of ${nodes.length}`, 'are up', up < nodes.length),
			figure('Shards', `${served} of ${shards.length}`, 'have a leader', served < shards.length),
			toleranceFigure(cluster),
			figure('Tenants', count(tenants), `cluster version ${cluster.cluster_version}`),
			figure(
				'Last backup',
				age === null ? 'None' : `${span(age)} ago`,
				backup?.failure
					? 'the last run failed'
					: (backup?.stored_at?.slice(0, 16).replace('T', ' ').concat(' UTC') ??
							'run ranch backup DIR'),
				cluster.checks.some(({code}) => code.startsWith('backup_'))
			),
			figure(
				'Certificates',
				expiry,
				first ? `first to expire: ${first.kind} of ${owner}` : '',
				first && first.expires_in_s < CERTIFICATE_LEFT_MIN
			)
		),
		h(
			'div',
			{class: 'row charts'},
			chart('Requests', 'per s', points, 'requests', 'at this address'),
			chart(
				'Errors',
				'per s',
				points,
				'errors',
				`5xx; ${rounded(points.at(-1)?.rejected ?? 0)} per s with 4xx`
			),
			chart('Latency, p99', 'ms', points, 'p99')
		),
		card('Nodes', nodeTable(view, traffic))
	];
}
