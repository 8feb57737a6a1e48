// One tenant in the console: its usage, limits and keys, and the actions on it.

import {Refusal} from './client.js';
import {ask} from './dialogs.js';
import {button, bytes, count, h, note, plural} from './dom.js';
import {createKey, keyTable, requestKey, showKey} from './keys.js';
import {card, figure, moveProgress} from './overview.js';
import {format} from './route.js';

const LIMITS = {
	quota_mb: 'Quota in MiB',
	rate_per_s: 'Calls per second',
	calls_per_day: 'Calls per day',
	weight: 'Weight under load',
	child_keys_per_hour: 'New child keys per hour',
	child_keys_max: 'Valid child keys'
};
const FRACTIONAL = ['quota_mb', 'rate_per_s'];
const EMPTY = 'An empty field means no limit, a weight of 1, or 100 child keys.';

/** @param {any} [tenant] */
const limitFields = tenant =>
	Object.entries(LIMITS).map(([name, label]) => ({
		name,
		label,
		type: 'number',
		isWhole: !FRACTIONAL.includes(name),
		value: tenant?.[name]
	}));

/**
 * The limits in a form that differ from those of a tenant. An empty field resets its limit.
 * @param {Values} values
 * @param {any} [tenant]
 */
function changedLimits(values, tenant) {
	const all = Object.keys(LIMITS).map(
		name => /** @type {const} */ ([name, values[name] ? Number(values[name]) : null])
	);
	return Object.fromEntries(all.filter(([name, value]) => value !== (tenant?.[name] ?? null)));
}

/** @param {ClusterView} view */
export function addTenant(view) {
	const hint = 'Lowercase letters, digits, - and _.';
	ask({
		title: 'Add a tenant',
		text: EMPTY,
		fields: [{name: 'tenant_id', label: 'Id', required: true, hint}, ...limitFields()],
		action: 'Add',
		run: async ({tenant_id: id = '', ...values}, job) => {
			const json = {tenant_id: id, ...changedLimits(values)};
			const {api_key: key} = await requestKey(view.client.within(job), 'admin/tenants/add', json);
			if (!job.isCancelled) view.go({tab: 'tenants', id});
			return () => showKey(key, `The first key of ${id}. It can read and write all its notes.`);
		}
	});
}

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
	#loads = 0;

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
		const measured = client
			.json(`${path}/stats`)
			.catch(() => null)
			.then(stats => {
				if (id === this.#id) this.#stats = stats;
				this.#view.draw();
			});
		this.#loads += 1;
		try {
			const [tenant, {keys}] = await Promise.all([client.json(path), client.json(`${path}/keys`)]);
			if (turn === this.#turn) [this.#tenant, this.#keys, this.#error] = [tenant, keys, ''];
		} catch (error) {
			if (!(error instanceof Refusal)) throw error;
			if (turn === this.#turn) this.#error = error.message;
			if (turn === this.#turn && !error.isTemporary) this.#tenant = null;
		} finally {
			measured.finally(() => {
				this.#loads -= 1;
			});
		}
		this.#view.draw();
	}

	/** Loads the tenant again, unless the last requests still wait. @param {string} id */
	poll(id) {
		if (!this.#loads) this.load(id);
	}

	/**
	 * A button that asks, sends a request about this tenant, and shows the result.
	 * @param {string} name
	 * @param {() => Omit<Question, 'run'>} question
	 * @param {(values: Values) => [method: string, path: string, options?: any]} request
	 * @param {(result: any) => string} [outcome] says what has happened
	 */
	#action(name, question, request, outcome, label = name) {
		const view = this.#view;
		const click = () => {
			const [base, asked] = [this.#path, question()];
			/** @type {Question['run']} */
			const run = async (values, job) => {
				const [method, path, options] = request(values);
				const result = await view.client.within(job).act(method, base + path, options);
				view.refresh();
				return () => view.say(outcome?.(result) ?? `${asked.title}: done.`);
			};
			ask({action: name, ...asked, run});
		};
		return button(name, click, {'aria-label': label, 'data-key': label});
	}

	#keyTable() {
		return keyTable(this.#keys, (id, question) =>
			this.#action(
				'Revoke',
				() => question,
				() => ['DELETE', `/keys/${encodeURIComponent(id)}`],
				undefined,
				`Revoke ${id}`
			)
		);
	}

	#actions() {
		const [view, id] = [this.#view, this.#id];
		const isActive = this.#tenant.status === 'active';
		const move = view.status.cluster.tenant_moves?.find(one => one.tenant === id);
		const shard = () => ({
			name: 'shard',
			label: 'To shard',
			type: 'number',
			isWhole: true,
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
			const label = 'Force a lower quota that drops earlier versions';
			return {
				title: `Limits of ${id}`,
				text: EMPTY,
				fields: [...limitFields(before), {name: 'force', label, type: 'checkbox'}],
				action: 'Save'
			};
		};
		/** @type {(values: Values) => [string, string, RequestOptions]} */
		const moveTo = ({shard: to = '', force}) => {
			const params = {shard: to, ...(force ? {force: true} : {})};
			if (Number(params.shard) !== this.#tenant?.shard) return ['POST', '/move', {params}];
			throw new Refusal(400, `${id} is already on shard ${params.shard}.`, {field: 'shard'});
		};
		const deletion = this.#action(
			'Delete',
			() => ({
				title: `Delete ${id}`,
				text: 'This erases all its notes, their history and its keys. It cannot be undone.',
				fields: [
					{name: 'force', label: 'Even if its archive has failed or is outdated', type: 'checkbox'}
				],
				confirm: id
			}),
			({force}) => ['DELETE', '', {params: {purge: true, ...(force ? {force: true} : {})}}],
			({status}) => {
				if (view.shows(id)) view.go({tab: 'tenants'});
				return status === 'purged' ? `Deleted ${id}.` : `${id} is being deleted.`;
			}
		);
		if (this.#tenant.status === 'restoring') return [h('div', {class: 'bar'}, deletion)];
		return [
			h(
				'div',
				{class: 'bar'},
				isActive &&
					h('a', {href: format({params: {tenant: id}}), class: 'button'}, 'Open its notes'),
				this.#action('Set limits', limits, values => [
					'PATCH',
					'',
					{json: changedLimits(values, before), params: values.force ? {force: true} : {}}
				]),
				this.#action('Set home zone', homeZone, ({zone}) => [
					'PATCH',
					'',
					{json: {home_zone: zone || null}}
				]),
				move
					? this.#action(
							'Cancel the move',
							() => ({title: `Cancel the move of ${id}`, dismissal: 'Keep moving'}),
							() => ['DELETE', '/move']
						)
					: this.#action(
							'Move',
							() => ({
								title: `Move ${id}`,
								text: 'The tenant is served during the move.',
								fields: [
									shard(),
									{name: 'force', label: 'Move even if a disk gets too full', type: 'checkbox'}
								]
							}),
							moveTo,
							now => (now.move ? `The move of ${id} has begun.` : `${id} is on shard ${now.shard}.`)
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
							() => ['POST', '/restore']
						),
				deletion
			),
			move && moveProgress(move)
		];
	}

	/** @param {string} id */
	draw(id) {
		const [tenant, stats] = [id === this.#id && this.#tenant, this.#stats];
		if (!tenant) return [card(id, note((id === this.#id && this.#error) || 'Loading …'))];
		if (tenant.status === 'purging') return [card(id, note('This tenant is being deleted.'))];
		const state = this.#error || this.#view.isStale ? 'unknown' : tenant.status;
		const create = () => createKey(this.#view.client, id, () => this.#view.refresh());
		const limit = (/** @type {string} */ name, /** @type {string} */ unit) =>
			tenant[name] === null ? 'no limit' : `at most ${count(tenant[name])} ${unit}`;
		const home = tenant.home_zone ? `home zone ${tenant.home_zone}, ` : '';
		return [
			card(
				id,
				h('span', {class: `tag ${state}`}, state),
				h('p', {class: 'bad'}, this.#error),
				...this.#actions()
			),
			h(
				'div',
				{class: 'row'},
				figure(
					'Stored',
					stats ? bytes(stats.storage_used_bytes, true) : '–',
					limit('quota_mb', 'MiB')
				),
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
			card('Keys', button('Create key', create, {'data-key': 'Create key'}), this.#keyTable())
		];
	}
}
