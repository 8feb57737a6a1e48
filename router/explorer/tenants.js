// The list of tenants, which the router searches and sorts, and the tenants with the most load.

import {rounded} from './charts.js';
import {Refusal} from './client.js';
import {button, bytes, count, h, note, plural, table, time} from './dom.js';
import {card, meter} from './overview.js';
import {addTenant} from './tenant.js';

const PAGE = 50;
const LOUDEST_MAX = 5;
/** Interval of loading the list again, in milliseconds. An order by usage reads all tenants. */
const REFRESH_MS = 20_000;
const COLUMNS = {
	id: 'Tenant',
	status: 'Status',
	storage: 'Stored',
	quota: '#Quota',
	scrolls: '#Scrolls',
	calls: '#Calls today',
	active: '#Active',
	shard: '#Shard',
	created: '#Created'
};

export class TenantList {
	#view;
	/** @type {Record<string, string>} */
	#params = {};
	/** @type {{ total: number, shards_missing: number[], tenants: any[] } | null} */
	#page = null;
	/** @type {any[] | null} */
	#loudest = null;
	#error = '';
	#loading = new AbortController();
	#due = 0;
	#isMeasuring = false;
	#hasMeasured = false;

	/** @param {ClusterView} view */
	constructor(view) {
		this.#view = view;
	}

	/** @param {Record<string, string>} params */
	async load(params) {
		this.#params = params;
		this.#loading.abort();
		this.#loading = new AbortController();
		this.#due = Date.now() + REFRESH_MS;
		this.#measure();
		const {signal} = this.#loading;
		const {find, shard, sort, descending, offset} = params;
		try {
			const query = {find, shard, sort, descending, offset, limit: PAGE};
			this.#page = await this.#view.client.json('admin/usage', {params: query, signal});
			this.#error = '';
		} catch (error) {
			if (!(error instanceof Refusal)) return;
			[this.#error, this.#due] = [error.message, 0];
		}
		this.#view.draw();
	}

	poll() {
		if (Date.now() > this.#due) this.load(this.#params);
		else this.#measure();
	}

	async #measure() {
		if (this.#isMeasuring) return;
		this.#isMeasuring = true;
		// The status of the cluster shows why a measurement fails.
		const load = await this.#view.client.json('admin/load').catch(() => null);
		this.#loudest = load?.tenants.slice(0, LOUDEST_MAX) ?? null;
		[this.#isMeasuring, this.#hasMeasured] = [false, true];
	}

	/** @param {string} id */
	#link(id) {
		return h('a', {href: this.#view.href({tab: 'tenants', id})}, id);
	}

	/** @param {Record<string, string>} changed */
	#set(changed) {
		this.#view.go({...this.#params, offset: '', ...changed}, 'replace');
	}

	#table() {
		const {sort = 'id', descending} = this.#params;
		const heads = Object.entries(COLUMNS).map(([name, label]) => {
			const click = () => {
				const isSame = name === (this.#params.sort ?? 'id');
				const isDescending = isSame ? !this.#params.descending : name !== 'id' && name !== 'shard';
				this.#set({sort: name, descending: isDescending ? 'true' : ''});
			};
			const order = name === sort && (descending ? 'descending' : 'ascending');
			const props = {scope: 'col', class: label[0] === '#' && 'number', 'aria-sort': order};
			return h('th', props, button(label.replace('#', ''), click, {'data-key': name}));
		});
		const rows = (this.#page?.tenants ?? []).map(tenant => {
			const {storage_bytes: stored, quota_bytes: quota} = tenant;
			const known = tenant.status === 'purging' ? 'deleting' : tenant.status;
			const status = this.#error || this.#view.isStale ? 'unknown' : known;
			const [isKnown, size] = [stored !== null, bytes(stored ?? 0, true)];
			return [
				this.#link(tenant.tenant_id),
				h('span', {class: `tag ${status}`}, status),
				isKnown ? (quota ? meter(stored / quota, size, true) : size) : null,
				quota === null ? null : `${count(quota / 2 ** 20)} MiB`,
				isKnown ? count(tenant.scrolls) : null,
				isKnown ? count(tenant.calls_today) : null,
				tenant.last_active && time(tenant.last_active),
				tenant.shard,
				time(tenant.created)
			];
		});
		return rows.length ? table('List of tenants', heads, rows) : note('No tenant matches.');
	}

	draw() {
		const {find, shard, offset: text} = this.#params;
		const [page, offset] = [this.#page, Number(text) || 0];
		const most = this.#loudest?.[0]?.work_ms_per_s;
		const loud = this.#loudest?.map(one => [
			this.#link(one.tenant_id),
			meter(one.work_ms_per_s / most, `${rounded(one.work_ms_per_s)} ms/s`),
			`${rounded(one.wait_ms_per_s)} ms/s`,
			`${rounded(one.rejections_per_s)} per s`,
			one.shard
		]);
		const missing = this.#hasMeasured ? 'The load is unknown.' : 'Measuring …';
		const loudest = loud?.length
			? table('Loudest tenants', ['Tenant', 'Work', '#Waiting', '#Rejected', '#Shard'], loud)
			: h('p', {class: 'hint'}, loud ? 'No tenant is active.' : missing);
		const turn = (
			/** @type {string} */ name,
			/** @type {number} */ step,
			/** @type {boolean} */ isEnd
		) => {
			const click = () =>
				isEnd || this.#set({offset: String((Number(this.#params.offset) || 0) + step)});
			return button(name, click, {'aria-disabled': isEnd && 'true', 'data-key': name});
		};
		const found =
			page &&
			(find || shard ? `${count(page.total)} of ` : '') +
				plural(this.#view.status.tenants, 'tenant');
		const list = card(
			`${found ?? 'Tenants'}${shard ? `, on shard ${shard}` : ''}`,
			button('Add tenant', () => addTenant(this.#view), {class: 'primary'}),
			h(
				'p',
				{class: 'bad'},
				this.#error ||
					(page?.shards_missing.length
						? `No usage from ${plural(page.shards_missing.length, 'shard')}, so the order may be wrong.`
						: '')
			),
			page ? this.#table() : !this.#error && note('Loading …'),
			!!page &&
				page.total > PAGE &&
				h(
					'div',
					{class: 'bar'},
					turn('Previous', -PAGE, offset < PAGE),
					turn('Next', PAGE, offset + PAGE >= page.total),
					`${count(offset + 1)} to ${count(offset + page.tenants.length)}`
				)
		);
		list.classList.add('list');
		const load = card('Loudest now', loudest);
		load.classList.add('loudest');
		load.hidden = Boolean(find);
		return [load, list];
	}
}
