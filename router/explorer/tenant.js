// One tenant in the console: its usage, limits and keys, and the actions on it.

import {Refusal} from './client.js';
import {ask, field} from './dialogs.js';
import {button, bytes, count, h, note, plural, table, time} from './dom.js';
import {card, figure, moveProgress} from './overview.js';
import {format} from './route.js';

const LIMITS = {
	quota_mb: 'Quota in MiB',
	rate_per_s: 'Calls per second',
	calls_per_day: 'Calls per day',
	weight: 'Weight under load'
};
const ROLES = {rw: 'Read and write', ro: 'Read only'};

/** @param {any} [tenant] */
const limitFields = tenant =>
	Object.entries(LIMITS).map(([name, label]) => ({
		name,
		label,
		type: 'number',
		value: tenant?.[name]
	}));

/**
 * The limits in a form that differ from those of a tenant. An empty field is no limit.
 * @param {Values} values
 * @param {any} [tenant]
 */
function changedLimits(values, tenant) {
	const all = Object.keys(LIMITS).map(
		name => /** @type {const} */ ([name, values[name] ? Number(values[name]) : null])
	);
	return Object.fromEntries(all.filter(([name, value]) => value !== (tenant?.[name] ?? null)));
}

/** @param {string} key */
function showKey(key) {
	const fields = [
		{
			name: 'key',
			label: 'Key',
			value: key,
			hint: 'Copy it now. Ranch stores only its hash and cannot show it again.'
		}
	];
	ask({title: 'The new key', fields});
}

/** @param {ClusterView} view */
export function addTenant(view) {
	const hint = 'Lowercase letters, digits, - and _. Empty limits below mean no limit.';
	ask({
		title: 'Add a tenant',
		fields: [{name: 'id', label: 'Id', required: true, hint}, ...limitFields()],
		action: 'Add',
		run: async ({id = '', ...values}) => {
			const json = {tenant_id: id, ...changedLimits(values)};
			const {api_key: key} = await view.client.act('POST', 'admin/tenants/add', {json});
			view.go({tab: 'tenants', id});
			return () => showKey(key);
		}
	});
}

/** @param {{ p?: string, in?: string, role?: string }[] | null} [scope] */
const describeScope = scope =>
	scope
		?.map(
			part =>
				`${part.p ?? 'all phexts'}: ${part.in ?? 'everything'}${part.role ? ` (${part.role})` : ''}`
		)
		.join('; ') || 'whole tenant';

export class TenantPage {
	#view;
	#id = '';
	/** @type {any} */
	#tenant = null;
	/** @type {any} */
	#stats = null;
	/** @type {any[]} */
	#keys = [];
	#error = '';
	#turn = 0;

	/** @param {ClusterView} view */
	constructor(view) {
		this.#view = view;
	}

	get #path() {
		return `admin/tenants/${encodeURIComponent(this.#id)}`;
	}

	/** @param {string} id */
	async load(id) {
		if (id !== this.#id) [this.#id, this.#tenant, this.#stats, this.#error] = [id, null, null, ''];
		this.#turn += 1;
		const [{client}, path, turn] = [this.#view, this.#path, this.#turn];
		// The usage comes from the shard. Without it, the tenant can still be administered.
		client.json(`${path}/stats`).then(
			stats => {
				if (id === this.#id) this.#stats = stats;
				this.#view.draw();
			},
			() => {}
		);
		try {
			const [tenant, {keys}] = await Promise.all([client.json(path), client.json(`${path}/keys`)]);
			if (turn === this.#turn) [this.#tenant, this.#keys, this.#error] = [tenant, keys, ''];
		} catch (error) {
			if (!(error instanceof Refusal)) throw error;
			if (turn === this.#turn) this.#error = error.message;
		}
		this.#view.draw();
	}

	/**
	 * A button that asks, sends a request about this tenant, and shows the result.
	 * @param {string} name
	 * @param {() => Omit<Question, 'run'>} question
	 * @param {(values: Values) => [method: string, path: string, options?: any]} request
	 * @param {(result: any) => unknown} [then]
	 */
	#action(name, question, request, then, label = name) {
		const view = this.#view;
		const click = () => {
			const [base, asked] = [this.#path, question()];
			const run = async (/** @type {Values} */ values) => {
				const [method, path, options] = request(values);
				const result = await view.client.act(method, base + path, options);
				await view.refresh();
				return () => (then ? then(result) : view.say(`${asked.title}: done.`));
			};
			ask({action: name, ...asked, run});
		};
		return button(name, click, {'aria-label': label, 'data-key': label});
	}

	#newKey() {
		let parts = 0;
		const question = () => {
			parts = 0;
			const add = button('Limit to a phext or folder', () => {
				parts += 1;
				const row = h(
					'div',
					{class: 'scope'},
					field({name: `p${parts}`, label: 'Phext'}),
					field({name: `in${parts}`, label: 'Folder or prefix'}),
					field({
						name: `role${parts}`,
						label: 'Access',
						options: {'': 'As the key', ro: ROLES.ro}
					})
				);
				add.before(row);
				row.querySelector('input')?.focus();
			});
			const fields = [
				{name: 'label', label: 'Label', hint: 'Who uses the key. The history of notes shows it.'},
				{name: 'role', label: 'Role', options: {...ROLES, metrics: 'Metrics only'}},
				{
					name: 'days',
					label: 'Days until it expires',
					type: 'number',
					hint: 'Leave it empty for a key that does not expire.'
				},
				add
			];
			return {title: `Create a key for ${this.#id}`, fields};
		};
		/** @type {(values: Values) => [string, string, any]} */
		const request = ({label, role, days, ...values}) => {
			const scope = Array.from({length: parts}, (_, i) =>
				Object.fromEntries(
					['p', 'in', 'role'].map(name => [name, values[name + (i + 1)] || undefined])
				)
			);
			// An empty part must not widen the key to the whole tenant unnoticed.
			const given = scope.filter(part => part.p || part.in);
			if (parts && !given.length) throw new Refusal(400, 'Name a phext or a folder for the scope.');
			const expires = days
				? new Date(Date.now() + Math.min(Number(days), 1e6) * 86_400_000)
				: undefined;
			return [
				'POST',
				'/keys',
				{json: {label, role, expires_at: expires, scope: parts ? given : undefined}}
			];
		};
		return this.#action('Create key', question, request, result => showKey(result.api_key));
	}

	#keyTable() {
		const rows = this.#keys.map(key => {
			const {key_id: id, label} = key;
			const text = `Programs that use ${label ? `“${label}”` : 'this key'} lose their access within a second.`;
			const question = () => ({title: `Revoke ${id}`, text, confirm: id});
			return [
				h('code', {}, id),
				label && h('bdi', {class: 'wrap'}, label),
				key.role,
				h('span', {class: 'wrap'}, describeScope(key.scope)),
				time(key.created),
				key.status === 'expired' ? 'expired' : (key.expires_at?.slice(0, 10) ?? 'never'),
				this.#action(
					'Revoke',
					question,
					() => ['DELETE', `/keys/${encodeURIComponent(id)}`],
					undefined,
					`Revoke ${id}`
				)
			];
		});
		const headings = ['Key', 'Label', 'Role', 'Scope', 'Created', 'Expires', '#Action'];
		return rows.length ? table('Keys', headings, rows) : note('This tenant has no keys.');
	}

	#actions() {
		const [view, id] = [this.#view, this.#id];
		const isActive = this.#tenant.status === 'active';
		const move = view.status.cluster.tenant_moves?.find(one => one.tenant === id);
		const shard = () => ({
			name: 'shard',
			label: 'To shard',
			type: 'number',
			required: true,
			hint: `It is on shard ${this.#tenant.shard} of ${view.status.cluster.shards.length}.`
		});
		const homeZone = () => ({
			title: `Home zone of ${id}`,
			text: 'Nodes of this zone lead its shard. An empty field removes the zone.',
			fields: [{name: 'zone', label: 'Zone', value: this.#tenant.home_zone}],
			action: 'Save'
		});
		/** The limits when the form was opened, so that only the user's changes are sent. @type {any} */
		let before;
		const limits = () => {
			before = this.#tenant;
			return {
				title: `Limits of ${id}`,
				text: 'An empty field means no limit.',
				fields: limitFields(before),
				action: 'Save'
			};
		};
		return [
			h(
				'div',
				{class: 'bar'},
				isActive &&
					h('a', {href: format({params: {tenant: id}}), class: 'button'}, 'Open its notes'),
				this.#action('Set limits', limits, values => [
					'PATCH',
					'',
					{json: changedLimits(values, before)}
				]),
				this.#action('Set home zone', homeZone, ({zone}) => [
					'PATCH',
					'',
					{json: {home_zone: zone || null}}
				]),
				move
					? this.#action(
							'Cancel the move',
							() => ({title: `Cancel the move of ${id}`}),
							() => ['DELETE', '/move']
						)
					: this.#action(
							'Move',
							() => ({
								title: `Move ${id}`,
								text: 'The tenant is served during the move.',
								fields: [shard()]
							}),
							params => ['POST', '/move', {params}],
							() => view.say(`The move of ${id} has begun.`)
						),
				isActive
					? this.#action(
							'Disable',
							() => ({
								title: `Disable ${id}`,
								text: 'Its keys stop working. Its data stays, and you can enable it again.'
							}),
							() => ['DELETE', '']
						)
					: this.#action(
							'Enable',
							() => ({title: `Enable ${id}`}),
							() => ['POST', '/restore', {isRepeatable: true}]
						),
				this.#action(
					'Delete',
					() => ({
						title: `Delete ${id}`,
						text: 'This erases all its notes, their history and its keys.',
						confirm: id
					}),
					() => ['DELETE', '', {params: {purge: true}}],
					() => view.go({tab: 'tenants'})
				)
			),
			move && moveProgress(move)
		];
	}

	/** @param {string} id */
	draw(id) {
		const [tenant, stats] = [id === this.#id && this.#tenant, this.#stats];
		if (!tenant) return [card(id, note((id === this.#id && this.#error) || 'Loading …'))];
		const limit = (/** @type {string} */ name, /** @type {string} */ unit) =>
			tenant[name] === null ? 'no limit' : `at most ${count(tenant[name])} ${unit}`;
		const home = tenant.home_zone ? `home zone ${tenant.home_zone}, ` : '';
		return [
			card(
				id,
				h('span', {class: `tag ${tenant.status}`}, tenant.status),
				h('p', {class: 'bad'}, this.#error),
				...this.#actions()
			),
			h(
				'div',
				{class: 'row'},
				figure('Stored', stats ? bytes(stats.storage_used_bytes) : '–', limit('quota_mb', 'MiB')),
				figure(
					'Scrolls',
					stats ? count(stats.scrolls) : '–',
					stats ? `in ${plural(stats.phexts, 'phext')}` : ''
				),
				figure(
					'Calls today',
					stats ? count(stats.api_calls_today) : '–',
					limit('calls_per_day', 'a day')
				),
				figure(
					'Weight',
					count(tenant.weight),
					tenant.rate_per_s ? limit('rate_per_s', 'calls a second') : 'no rate limit'
				),
				figure('Shard', count(tenant.shard), `${home}created ${tenant.created.slice(0, 10)}`)
			),
			card('Keys', this.#newKey(), this.#keyTable())
		];
	}
}
