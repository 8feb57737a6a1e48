// Why a request has failed, in words for a person. The API's own messages are made for programmers:
// they name parameters, flags and seconds.

import {bytes, plural, sentence, span} from './dom.js';

/** An answer that is not a success; status 0 when there was no answer. */
export class Refusal extends Error {
	/**
	 * @param {number} status
	 * @param {string} message
	 * @param {{ retryAfter?: number, revision?: number, code?: string, field?: string,
	 *   detail?: string }} [more] `detail` is the API's message, and `field` the value at fault
	 */
	constructor(
		status,
		message,
		{retryAfter = 0, revision, code = '', field = '', detail = ''} = {}
	) {
		super(message);
		this.status = status;
		this.retryAfter = retryAfter;
		this.revision = revision;
		this.code = code;
		this.field = field;
		this.detail = detail;
	}

	/** Whether the same request may succeed later. */
	get isTemporary() {
		const {status} = this;
		return (
			status === 0 ||
			status === 408 ||
			status === 429 ||
			(status >= 500 && status !== 501 && (status !== 507 || this.retryAfter > 0))
		);
	}

	/** Whether the change may have been made nevertheless. An error without a code is a proxy's. */
	get isInconclusive() {
		const isFault = this.status === 0 || this.status >= 500;
		return isFault && ['', 'outcome-unknown', 'garbled'].includes(this.code);
	}
}

/** Ends an action that the user has cancelled. */
export class Cancelled extends Error {}

export const unanswered = () => new Refusal(0, 'The server does not answer.');
export const damaged = (code = '') => new Refusal(0, 'The bytes were damaged on the way.', {code});

const NO_ADDRESS =
	'This is neither a path such as notes/todo nor a coordinate such as 1.1.1/1.1.1/1.1.1.';
const UPLOAD_LOST = 'The server has dropped the upload. Upload the file again.';
const NO_TIME =
	'Enter an age such as 10m, 2h or 3d, a past time such as 2026-01-31 14:00, or a revision.';

/** @typedef {{ detail: string, name: string, wait: string, limit: string }} Facts */
/** @param {Facts} facts */
const tooLarge = ({limit}) => `This is larger than the ${limit} that the server accepts.`;

/**
 * By code, or by code and field.
 * @type {Record<string, string | ((facts: Facts) => string)>}
 */
const WORDS = {
	unavailable: 'The cluster is unavailable: too few of its nodes answer.',
	'outcome-unknown': 'The cluster did not answer in time.',
	overloaded: 'The server is too busy.',
	'upgrade-pending': 'The cluster is being upgraded.',
	'rate-limited': ({detail, wait}) =>
		/too many keys/.test(detail)
			? `This tenant has created or revoked too many keys. The next one is possible ${wait}.`
			: `There were too many requests. The next one is possible ${wait}.`,
	'calls-exhausted': ({wait}) => `This tenant has used up today’s calls. It gets more ${wait}.`,
	'too-many-refusals': 'Another program of this tenant sends too many requests that fail.',
	'quota-exceeded': 'This tenant’s storage is full. Delete something, or ask for a larger quota.',
	'disk-full': 'The server’s disk is full. Tell the operator.',
	'too-little-memory': 'The server has too little memory for this. Tell the operator.',
	'too-many-uploads': 'Too many uploads are unfinished. Try again when they have ended.',
	'body-too-large': tooLarge,
	'scroll-too-large': tooLarge,
	'export-too-large': ({limit}) => `This phext is larger than the ${limit} of one download.`,
	'tenant-disabled': 'This tenant is disabled. Ask the operator to enable it.',
	'tenant-needed': 'Open a tenant in the console first.',
	'other-tenant': 'This address belongs to another tenant than your key.',
	'admin-key-needed': 'Only an administrator can do this.',
	'metrics-key': 'This key can only read metrics.',
	'read-only-key': 'Your key can only read.',
	'read-only-key role': 'Your key can only read there, so the new key must be read-only, too.',
	'out-of-scope': ({name}) =>
		name
			? `The links in ${name} would have to change, but your key cannot write there.`
			: 'This is outside of what your key can reach.',
	'out-of-scope scope': 'The new key cannot reach more than yours. Choose a folder within yours.',
	'cannot-erase': 'Your key may not erase history.',
	'cannot-erase erases_history': 'Your key may not erase history. Untick “May erase history”.',
	'cannot-manage-keys': ({detail}) =>
		/operator/.test(detail)
			? 'Only the operator can create keys here.'
			: 'Your key may not manage keys, unlike the tenant’s first key.',
	'cannot-manage-keys manages_keys': 'Keys cannot be nested deeper. Untick “May create keys”.',
	'too-many-keys': ({detail}) =>
		/revoked ones/.test(detail)
			? 'This tenant has too many keys, including revoked ones. Ask the operator.'
			: 'This tenant has too many keys. Revoke one first, or ask the operator for a higher limit.',
	scope: ({detail}) => {
		const [, index, part] = /^scope\[(\d+)\]\.(\w+)/.exec(detail) ?? [];
		if (/metrics/.test(detail) && !index)
			return 'A key for metrics reads no notes. Remove its limits.';
		if (!index) return 'The key has too many limits. Remove some.';
		return part === 'p'
			? `Limit ${Number(index) + 1} needs a phext’s name. Leave it empty for all phexts.`
			: `Limit ${Number(index) + 1} needs a folder such as notes/, or a prefix such as 1.5.2.`;
	},
	'phext-path': 'A phext’s name cannot contain a slash or two dots in a row.',
	'label-taken': 'Another key has this label.',
	'no-key': 'This key no longer exists.',
	'tenant-taken': ({name}) => `There already is a tenant ${name}.`,
	'no-tenant': ({name}) => `There is no tenant ${name}.`,
	'no-node': 'This node is no longer in the cluster.',
	'no-shard': 'There is no shard with this number.',
	'no-zone': ({detail}) =>
		detail
			.replace(/.*: choose/, 'No node is in this zone. Choose')
			.replace(/.*no node has one.*/, 'No node has a zone. Leave the field empty'),
	'target-exists': ({name}) => `${name} already exists. Choose another name.`,
	'into-itself': 'A folder cannot move into itself.',
	'invalid-target': 'A path can only move to a path, and a coordinate to one of the same length.',
	ambiguous: ({name}) => `${name} means both a folder and coordinates.`,
	changed: 'The note has changed in the meantime.',
	'no-scroll': 'This note no longer exists.',
	'no-scroll at': 'The note did not exist at that time.',
	'version-dropped': 'The history does not reach back that far.',
	'future-revision': 'This revision does not exist yet.',
	'is-file': 'This is a file that cannot be read as text.',
	'file-at-coordinate':
		'A coordinate can only hold text. Choose a path such as pictures/horse.png.',
	'not-utf8': 'The text is not in UTF-8.',
	delimiter: 'The text contains a phext delimiter, which a single note cannot hold.',
	coordinate: ({detail}) =>
		/longer than|more than/.test(detail)
			? 'This name is too long, or has too many folders.'
			: /stands for a folder|is empty/.test(detail)
				? 'A name or folder cannot be empty, “.” or “..”.'
				: NO_ADDRESS,
	pattern: NO_ADDRESS,
	'phext-name': 'A phext needs a short name without control characters.',
	'changed-later': ({name}) =>
		`${name} has changed again since then. Its history has the earlier versions.`,
	'links-not-updated': ({detail, name}) => {
		const cause = /cannot express/.test(detail)
			? `A wiki link in ${name} cannot hold #, | or brackets. Choose another name`
			: /move fewer|too many/.test(detail)
				? 'Too many notes would change. Move fewer at a time'
				: /larger than/.test(detail)
					? 'The new links would make a note too large. Choose a shorter name'
					: 'The links cannot be updated now. Try again later';
		return `${cause}, or untick “Update links”.`;
	},
	'undo-full': 'This key has changed as much as the history can undo. Ask the tenant’s owner.',
	'admin-key-in-public': 'This address does not accept admin keys. Use the cluster’s own address.',
	'no-similarity': 'The similarity is unknown now. Try again, or search without a minimum.',
	'no-upload': UPLOAD_LOST,
	'upload-incomplete': UPLOAD_LOST,
	'upload-fragmented': UPLOAD_LOST,
	'upload-size': UPLOAD_LOST,
	'upload-hash': 'The file has changed, or was damaged on the way. Upload it again.',
	'broken-body': 'The request was interrupted.',
	'slow-body': 'The connection is too slow.',
	garbled: 'The cluster gave an invalid answer. Tell the operator.',
	'not-found': 'The server does not know this request. Reload the page.',
	json: 'The server cannot read this request. Reload the page.',
	'parameter to': NO_ADDRESS,
	'parameter quota_mb': 'Enter a smaller quota.',
	'parameter shard': 'Enter the number of a shard.',
	'parameter at': NO_TIME,
	'parameter by': 'No key has this id. An id begins with “k-”.',
	'parameter expires_at': 'The key must expire in the future.',
	'parameter erases_history': 'A key that can only read cannot erase history.',
	'parameter tenant_id': ({detail}) =>
		/than add/.test(detail)
			? 'The id “add” is reserved. Choose another.'
			: 'An id has up to 63 lowercase letters, digits, - and _, and begins with a letter or digit.',
	cancelled: 'The rest was cancelled.'
};

/** A message up to its advice for terminals and programs. @param {string} detail */
function withoutCommands(detail) {
	const clauses = detail.split(/(?<=[.;:]) /);
	const advice = clauses.findIndex(clause => /(^|\W)--[a-z]|`ranch |\w=true/.test(clause));
	return advice > 0 ? clauses.slice(0, advice).join(' ').replace(/[;:]$/, '') : detail;
}

/**
 * A message for a person. An error that the table lacks keeps the API's words.
 * @param {string} code
 * @param {string} detail the API's message
 * @param {{ field?: string, retryAfter?: number }} [more]
 * @returns {string}
 */
export function reword(code, detail, {field = '', retryAfter = 0} = {}) {
	const [, changed, cause] = /^stopped after changing (\d+) .*?: (.*)/.exec(detail) ?? [];
	if (cause) {
		const done = plural(Number(changed), 'note');
		return `Stopped after ${done}. ${reword(code, cause, {field, retryAfter})}`;
	}
	const own = detail.replace(/^[A-Z][\w ]+: /, '');
	// The error of a search quotes what the user has typed.
	const words =
		WORDS[`${code} ${field}`] ?? WORDS[code] ?? (code === 'search' ? own : withoutCommands(own));
	if (typeof words === 'string') return sentence(words);
	const text = words({
		detail,
		name: /"(?:\.\/)?((?:[^"\\]|\\.)*)"/.exec(detail)?.[1]?.replace(/\\(["\\])/g, '$1') ?? '',
		wait: retryAfter > 1 ? `in ${span(retryAfter)}` : 'in a moment',
		limit: bytes(Number(/(\d+) bytes/.exec(detail)?.[1]))
	});
	// It may begin with a name, whose case matters.
	return text.replace(/([^.])$/, '$1.');
}

/** @param {Response} response one that is not a success */
export async function refusalOf(response) {
	const text = await response.text().catch(() => '');
	const code = response.headers.get('x-ranch-error') ?? '';
	if (code === 'body-hash') return damaged(code);
	const retryAfter = Number(response.headers.get('retry-after')) || 0;
	let problem = {detail: text.trim().split('\n', 1)[0], title: '', field: '', revision: undefined};
	if (response.headers.get('content-type')?.includes('json')) {
		try {
			problem = JSON.parse(text);
		} catch {
			// The body is truncated, but the status identifies the error.
			problem.detail = '';
		}
	}
	const {revision} = problem;
	let detail = problem.detail ?? problem.title;
	// A form has a box for this parameter.
	const field = detail?.includes('force=true') ? 'force' : problem.field;
	if (!detail || detail.startsWith('<')) detail = `The server answered ${response.status}`;
	const message = reword(code, detail, {field, retryAfter});
	return new Refusal(response.status, message, {retryAfter, revision, code, field, detail});
}
