// Lists, creates and revokes keys: a tenant's own in a dialog, and all of them in the console.

import {doubtAbout, perform} from './action.js';
import {token} from './client.js';
import {ask} from './dialogs.js';
import {button, copyButton, h, note, replace, table, time} from './dom.js';
import {Notice} from './notices.js';
import {describeScope, ScopeFields} from './reach.js';
import {Refusal} from './refusal.js';
import {keyRequests} from './session.js';

/** @type {Record<string, string>} */
const ROLES = {rw: 'Read and write', ro: 'Read only', metrics: 'Metrics only'};
/** The rights that a key may have besides its role, by their names in the API. */
const RIGHTS = {manages_keys: 'create keys', erases_history: 'erase history'};
/** The longest life of a key that the form accepts, in days. */
const DAYS_MAX = 36_500;

/**
 * @param {string} key
 * @param {string} text whose key it is
 * @param {HTMLElement[]} [reach]
 */
export function showKey(key, text, reach = []) {
	const hint = 'Copy it now. Ranch stores only its hash and cannot show it again.';
	const copy = copyButton('Copy', () => key, {class: 'primary'});
	const fields = [{name: 'key', label: 'Key', value: key, hint, isReadOnly: true}, copy, ...reach];
	const status = h('p', {role: 'status', class: 'bad'});
	const dialog = ask({title: 'The new key', text, fields: [...fields, status]});
	// Esc and a phone's back gesture are reflexes, and the key would be lost.
	dialog.setAttribute('closedby', 'none');
	const release = () => {
		dialog.removeAttribute('closedby');
		replace(status);
	};
	copy.addEventListener('click', release);
	dialog.addEventListener('copy', release);
	dialog.addEventListener('keydown', event => {
		if (event.key !== 'Escape' || !dialog.hasAttribute('closedby')) return;
		event.preventDefault();
		replace(status, 'The key is not copied yet. Copy it, or choose Close.');
	});
}

/** One sentence for each right. @param {any} key */
const rightsOf = key =>
	Object.entries(RIGHTS).map(([name, right]) => `${key[name] ? 'May' : 'May not'} ${right}.`);

/** @param {string} id */
const forget = id => keyRequests(keyRequests().filter(other => other.id !== id));

/**
 * Sends a request whose response has a new key. The tab keeps the request until its outcome is known.
 * @param {Client} client
 * @param {string} path
 * @param {unknown} json
 */
export function requestKey(client, path, json) {
	const request = {id: token(), path, json, sentMs: Date.now()};
	keyRequests([...keyRequests(), request]);
	return send(client, request, {count: 0});
}

/** @param {Client} client @param {KeyRequest} request @param {Attempts} attempts */
function send(client, {id, path = '', json}, attempts) {
	const options = {json, attempts, headers: {'Idempotency-Key': id}, createsKey: true};
	return client.act('POST', path, options).finally(() => forget(id));
}

/** Repeats the requests that this tab's earlier pages have left open. @param {Client} client */
export function finishRequests(client) {
	for (const request of keyRequests()) {
		const {id, sentMs} = request;
		if (!sentMs) {
			new Notice().end(doubtAbout({createsKey: true}));
			forget(id);
			continue;
		}
		perform('Create key', async job => {
			// The numbers must exceed those of the earlier attempts.
			const attempts = {count: Math.max(0, Date.now() - sentMs), appliedSince: sentMs};
			const {api_key: key, tenant_id, label} = await send(client.within(job), request, attempts);
			const name = label ? `the key “${label}”` : 'this key';
			showKey(key, `You asked for ${name} of ${tenant_id} before the page was reloaded.`);
		});
	}
}

/** @param {string | undefined} days */
function expiry(days) {
	if (!days) return undefined;
	if (Number(days) > 0 && Number(days) <= DAYS_MAX)
		return new Date(Date.now() + Number(days) * 86_400_000);
	throw new Refusal(400, 'Enter more than 0 days and at most 100 years, or nothing.', {
		field: 'days'
	});
}

/**
 * Asks for a new key's rights, creates it and shows it.
 * @param {Client} client
 * @param {string} [tenant] for an administrator; without it, the key is a child of the one in use
 * @param {() => unknown} [created]
 */
export function createKey(client, tenant = '', created) {
	const scope = new ScopeFields(client, tenant);
	const {metrics: _, ...childRoles} = ROLES;
	const hint = 'Who uses the key. The history of notes shows it.';
	const choices = {'': 'Only if it may write the whole tenant', on: 'Yes', off: 'No'};
	const rights = Object.entries(RIGHTS).map(([name, right]) => ({
		name,
		label: `May ${right}`,
		...(tenant ? {options: choices} : {type: 'checkbox'})
	}));
	const revoked = h('span', {role: 'status'});
	const makeRoom = () =>
		manageKeys(client, id => {
			replace(revoked, `Revoked ${id}.`);
			// This ends the form's error.
			room.dispatchEvent(new Event('input', {bubbles: true}));
		});
	const room = h('div', {hidden: true}, button('Revoke a key…', makeRoom), ' ', revoked);
	const fields = [
		{name: 'label', label: 'Label', hint, required: !tenant},
		{name: 'role', label: 'Role', options: tenant ? ROLES : childRoles},
		{
			name: 'days',
			label: 'Days until it expires',
			type: 'number',
			hint: `Leave it empty for a key that ${tenant ? 'does not expire' : 'lasts as long as yours'}.`
		},
		...rights,
		...scope.elements,
		room
	];
	/** @type {Question['run']} */
	const run = async ({label, role = '', days, manages_keys, erases_history}, job) => {
		const json = {
			label,
			role,
			expires_at: expiry(days),
			scope: scope.value,
			manages_keys: manages_keys ? manages_keys === 'on' : undefined,
			erases_history: erases_history ? erases_history === 'on' : undefined
		};
		const path = tenant ? `admin/tenants/${encodeURIComponent(tenant)}/keys` : 'keys';
		replace(revoked);
		const key = await requestKey(client.within(job), path, json).catch(error => {
			if (error instanceof Refusal && /revoke one first/.test(error.detail)) room.hidden = false;
			throw error;
		});
		created?.();
		/** The server may have reduced it to the parent's. @type {ScopeRule[]} */
		const rules = key.scope ?? [];
		const name = label ? `“${label}” (${key.key_id})` : key.key_id;
		const access = `${ROLES[role]}${rules.length || role === 'metrics' ? '' : ', whole tenant'}`;
		const reach = (/** @type {ScopeRule} */ rule) =>
			h('p', {}, h('bdi', {class: 'wrap'}, describeScope([rule])), scope.line(rule));
		const text = [`${name} of ${key.tenant_id}. ${access}.`, ...rightsOf(key)].join(' ');
		return () => showKey(key.api_key, text, rules.map(reach));
	};
	const title = tenant ? `Create a key for ${tenant}` : 'Create a key';
	ask({title, fields, action: 'Create key', run});
}

/**
 * @param {any[]} keys
 * @param {(id: string, question: Question) => Node} revoke makes the button that revokes a key
 */
export function keyTable(keys, revoke) {
	const rows = keys.map(key => {
		const {key_id: id, label} = key;
		const name = label ? `“${label}”` : 'this key';
		const text = `Programs that use ${name}, or a key created with it, lose their access within a second. This cannot be undone.`;
		return [
			h('code', {}, id),
			label && h('bdi', {class: 'wrap'}, label),
			h(
				'div',
				{},
				ROLES[key.role] ?? key.role,
				...rightsOf(key).map(right => h('div', {class: 'hint'}, right))
			),
			h('span', {class: 'wrap'}, key.role === 'metrics' ? 'no notes' : describeScope(key.scope)),
			key.parent && h('code', {}, key.parent),
			time(key.created),
			key.status === 'expired' ? 'expired' : (key.expires_at?.slice(0, 10) ?? 'never'),
			revoke(id, {title: `Revoke ${id}`, text, confirm: id})
		];
	});
	const headings = ['Key', 'Label', 'Role', 'Scope', 'Parent', 'Created', 'Expires', '#Action'];
	return rows.length ? table('Keys', headings, rows) : note('There are no keys.');
}

/**
 * Shows the descendants of the key in use.
 * @param {Client} client
 * @param {(id: string) => void} [revoked] makes the dialog serve a form, which needs one key revoked
 */
export function manageKeys(client, revoked) {
	/** @type {(id: string, question: Question) => Node} */
	const revoke = (id, question) => {
		/** @type {Question['run']} */
		const run = async (_, job) => {
			await client.within(job).act('DELETE', `keys/${encodeURIComponent(id)}`);
			return () => (revoked ? revoked(id) : job.isCancelled || manageKeys(client));
		};
		const click = (/** @type {MouseEvent} */ event) => {
			/** @type {Element} */ (event.target).closest('dialog')?.close();
			ask({...question, action: 'Revoke', run});
		};
		return button('Revoke', click, {'aria-label': `Revoke ${id}`});
	};
	ask({
		title: 'Keys',
		text: 'Give each agent and device its own key. These keys end when yours does.',
		action: revoked ? undefined : 'New key',
		preview: async (_, __, job) => keyTable((await client.within(job).json('keys')).keys, revoke),
		run: async () => () => createKey(client)
	});
}
