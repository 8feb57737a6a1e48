// Lists, creates and revokes keys: a tenant's own in a dialog, and all of them in the console.

import {Refusal} from './client.js';
import {ask, field} from './dialogs.js';
import {button, h, note, table, time} from './dom.js';

const ROLES = {rw: 'Read and write', ro: 'Read only'};

/** @param {string} key */
export function showKey(key) {
	const hint = 'Copy it now. Ranch stores only its hash and cannot show it again.';
	ask({title: 'The new key', fields: [{name: 'key', label: 'Key', value: key, hint}]});
}

/**
 * The fields for a new key, and a function that makes a request body from their values.
 * @param {boolean} isChild whether a tenant creates the key
 */
export function keyForm(isChild) {
	let parts = 0;
	const add = button('Limit to a phext or folder', () => {
		parts += 1;
		const row = h(
			'div',
			{class: 'scope'},
			field({name: `p${parts}`, label: 'Phext'}),
			field({name: `in${parts}`, label: 'Folder or prefix'}),
			field({name: `role${parts}`, label: 'Access', options: {'': 'As the key', ro: ROLES.ro}})
		);
		add.before(row);
		row.querySelector('input')?.focus();
	});
	const hint = 'Who uses the key. The history of notes shows it.';
	const fields = [
		{name: 'label', label: 'Label', hint, required: isChild},
		{name: 'role', label: 'Role', options: isChild ? ROLES : {...ROLES, metrics: 'Metrics only'}},
		{
			name: 'days',
			label: 'Days until it expires',
			type: 'number',
			hint: `Leave it empty for a key that ${isChild ? 'lasts as long as yours' : 'does not expire'}.`
		},
		...(isChild ? [{name: 'manages', label: 'May create keys', type: 'checkbox'}] : []),
		...(isChild ? [{name: 'erases', label: 'May erase history', type: 'checkbox'}] : []),
		add
	];
	/** @param {Values} values */
	const json = ({label, role, days, manages, erases, ...values}) => {
		const scope = Array.from({length: parts}, (_, i) =>
			Object.fromEntries(
				['p', 'in', 'role'].map(name => [name, values[name + (i + 1)] || undefined])
			)
		);
		// An empty part must not widen the key to the whole tenant unnoticed.
		const given = scope.filter(part => part.p || part.in);
		if (parts && !given.length) throw new Refusal(400, 'Name a phext or a folder for the scope.');
		const ms = Math.min(Number(days), 1e6) * 86_400_000;
		return {
			label,
			role,
			expires_at: days ? new Date(Date.now() + ms) : undefined,
			scope: parts ? given : undefined,
			manages_keys: manages ? true : undefined,
			erases_history: erases ? true : undefined
		};
	};
	return {fields, json};
}

/** @param {{ p?: string, in?: string, role?: string }[] | null} [scope] */
const describeScope = scope =>
	scope
		?.map(
			part =>
				`${part.p ?? 'all phexts'}: ${part.in ?? 'everything'}${part.role ? ` (${part.role})` : ''}`
		)
		.join('; ') || 'whole tenant';

/**
 * @param {any[]} keys
 * @param {(id: string, question: Question) => Node} revoke makes the button that revokes a key
 */
export function keyTable(keys, revoke) {
	const rows = keys.map(key => {
		const {key_id: id, label} = key;
		const name = label ? `“${label}”` : 'this key';
		const text = `Programs that use ${name}, or a key created with it, lose their access within a second.`;
		return [
			h('code', {}, id),
			label && h('bdi', {class: 'wrap'}, label),
			key.role,
			h('span', {class: 'wrap'}, describeScope(key.scope)),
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
 */
export function manageKeys(client) {
	/** @type {(id: string, question: Question) => Node} */
	const revoke = (id, question) => {
		const run = async () => {
			await client.act('DELETE', `keys/${encodeURIComponent(id)}`);
			return () => manageKeys(client);
		};
		const click = (/** @type {MouseEvent} */ event) => {
			/** @type {Element} */ (event.target).closest('dialog')?.close();
			ask({...question, action: 'Revoke', run});
		};
		return button('Revoke', click, {'aria-label': `Revoke ${id}`});
	};
	const create = () => {
		const {fields, json} = keyForm(true);
		const run = async (/** @type {Values} */ values) => {
			const {api_key: key} = await client.act('POST', 'keys', {json: json(values)});
			return () => showKey(key);
		};
		ask({title: 'Create a key', fields, action: 'Create key', run});
	};
	ask({
		title: 'Keys',
		text: 'Give each agent and device its own key. These keys end when yours does.',
		action: 'New key',
		preview: async () => keyTable((await client.json('keys')).keys, revoke),
		run: async () => create
	});
}
