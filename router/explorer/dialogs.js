// The dialogs: the key, forms that ask before an action, and "go to".

import {Job} from './action.js';
import {numbers, show} from './address.js';
import {Refusal} from './client.js';
import {button, h, RETRY_MS, replace} from './dom.js';
import {placeNotices} from './notices.js';

/** Closes the dialog around an element. @param {HTMLElement} element */
const close = element => element.closest('dialog')?.close();

/** @param {HTMLDialogElement} dialog */
export function open(dialog) {
	dialog.addEventListener('close', () => {
		dialog.remove();
		placeNotices();
		// Chromium gives the focus back without a caret, so that the field takes no text.
		const field = document.activeElement;
		if (field instanceof HTMLElement) {
			field.blur();
			field.focus();
		}
	});
	document.body.append(dialog);
	dialog.showModal();
	placeNotices();
}

/**
 * Asks for a key until the server accepts one.
 * @param {Client} client
 * @param {boolean} canCancel
 * @param {string} [reason] why the last key no longer works
 * @param {Node} [more] shown below the form's buttons
 * @returns {Promise<boolean>} whether there is a new key
 */
export function askKey(client, canCancel, reason = '', more = undefined) {
	return new Promise(resolve => {
		const status = h('p', {role: 'alert', class: 'bad'}, reason);
		const field = h('input', {
			type: 'password',
			id: 'key',
			name: 'password',
			autocomplete: 'current-password',
			required: true,
			autofocus: true,
			spellcheck: 'false'
		});
		// Password managers save a key under a name.
		const name = h('input', {
			type: 'text',
			name: 'username',
			autocomplete: 'username',
			value: 'ranch',
			hidden: true
		});
		const enter = h('button', {class: 'primary'}, 'Sign in');
		/** @type {Job | undefined} */
		let job;
		const submit = async (/** @type {Event} */ event) => {
			event.preventDefault();
			job?.cancel();
			// Without the dialog's Cancel button, the job shows its own.
			const own = new Job('Sign in', status, canCancel ? error => error.message : undefined);
			job = own;
			replace(status);
			if (await own.run(() => client.within(own).use(field.value.trim()))) {
				resolve(true);
				close(field);
			} else if (job === own) {
				field.select();
				field.focus();
			}
		};
		const cancel = button('Cancel', () => close(field));
		const form = h(
			'form',
			{method: 'post', submit},
			h('img', {src: 'icon.svg', alt: '', width: 44, height: 44}),
			h('h2', {id: 'key-title'}, 'Open this ranch'),
			h('label', {for: 'key'}, 'Key'),
			name,
			field,
			status,
			h('div', {class: 'bar'}, enter, canCancel && cancel),
			more,
			h('p', {class: 'hint'}, 'You stay signed in until you sign out or close the last tab.')
		);
		const dialog = h('dialog', {'aria-labelledby': 'key-title', class: 'key'}, form);
		dialog.addEventListener('cancel', event => {
			if (!canCancel) event.preventDefault();
		});
		// The dialog also closes when another tab sends its key.
		dialog.addEventListener('close', () => {
			job?.cancel();
			resolve(false);
		});
		open(dialog);
	});
}

const TYPING_MS = 300;
let fieldCount = 0;

/** @param {Field} field */
export function field({name, label, type = 'text', value, required, hint, ...more}) {
	const {options, suggestions, isReadOnly, isHidden, isWhole} = more;
	fieldCount += 1;
	const id = `field${fieldCount}`;
	const choices = Object.entries(options ?? suggestions ?? {}).map(([choice, text]) =>
		h('option', {value: choice, selected: choice === String(value)}, text)
	);
	const common = {id, name, required, 'aria-describedby': hint && `${id}-hint`};
	const props = {
		type,
		[type === 'checkbox' ? 'checked' : 'value']: value,
		list: suggestions && `${id}-list`,
		readonly: isReadOnly,
		dir: 'auto',
		autocomplete: 'off',
		spellcheck: 'false'
	};
	const range = type === 'number' && {step: 'any', 'data-whole': isWhole};
	return h(
		'div',
		{class: type === 'checkbox' ? 'field checkbox' : 'field', hidden: isHidden},
		h('label', {for: id}, label),
		options ? h('select', common, ...choices) : h('input', {...common, ...props, ...range}),
		suggestions && h('datalist', {id: `${id}-list`}, ...choices),
		hint && h('small', {id: `${id}-hint`}, hint)
	);
}

/**
 * Words an error for a form, and puts the focus into the field at fault, or the one that helps.
 * @param {HTMLFormElement} form
 * @param {Refusal} error
 */
function blame(form, {field: name, message}) {
	const input = name && form.elements.namedItem(name);
	if (!(input instanceof HTMLInputElement)) return message;
	input.parentElement?.removeAttribute('hidden');
	input.focus();
	const label = input.labels?.[0]?.textContent;
	if (input.type === 'checkbox' && !input.checked) return `${message} To go on, tick “${label}”.`;
	return message.replace(/^\w+(?= must )/, word => (word.toLowerCase() === name && label) || word);
}

/** Refuses a number that the server could not even read, and so not name. @param {HTMLFormElement} form */
function checkNumbers(form) {
	for (const {type, name, valueAsNumber: n, dataset} of form.querySelectorAll('input')) {
		if (type !== 'number' || Number.isNaN(n)) continue;
		const rule =
			(n < 0 && 'not be negative') ||
			(n > Number.MAX_SAFE_INTEGER && 'be smaller') ||
			('whole' in dataset && !Number.isInteger(n) && 'be a whole number');
		if (rule) throw new Refusal(400, `${name} must ${rule}.`, {field: name});
	}
}

/** A preview that shows why there is nothing to do. Its dialog offers no action. */
export class Futile {
	/** @param {string} text @param {...Child} more */
	constructor(text, ...more) {
		this.element = h('div', {}, h('p', {}, text), ...more);
	}
}

/** The statuses of a change whose preview no longer holds. */
const OUTDATED = [409, 410, 412];
const RENEWED = ' The dialog is up to date now. Confirm again to go on.';

/**
 * A dialog that stays open, with what the user has typed, until its action has succeeded. Closing
 * it cancels the action. If the action fails because its preview is outdated, it gets a new one.
 * @param {Question} question
 */
export function ask(question) {
	const {title, text, fields = [], confirm, action, isDangerous, errors, preview, run} = question;
	const status = h('p', {role: 'alert'});
	const shown = h('div', {class: 'preview', 'aria-live': 'polite'});
	const submit = h('button', {class: isDangerous || confirm ? 'danger' : 'primary'}, action);
	const cancel = button(question.dismissal ?? (action ? 'Cancel' : 'Close'), () => dialog.close());
	const label = `Type ${confirm} to confirm`;
	const inputs = [...(confirm ? [{name: 'confirm', label, required: true}] : []), ...fields];
	const form = h(
		'form',
		{},
		h('h2', {}, title),
		!!text && h('p', {class: 'hint'}, text),
		...inputs.map(one => (one instanceof Node ? one : field(one))),
		shown,
		status,
		h('div', {class: 'bar'}, !!action && submit, cancel)
	);
	const dialog = h('dialog', {'aria-label': title}, form);
	const values = () =>
		Object.fromEntries(
			[...new FormData(form)].map(([name, value]) => [name, String(value).trim()])
		);
	/** The preview or the action that is under way. @type {Job | undefined} */
	let job;
	let [isReady, isRunning] = [!preview, false];
	/** @param {number} delay @param {string} [why] the last preview has become outdated */
	const refresh = async (delay, why) => {
		if (!preview || isRunning) return;
		job?.cancel();
		const own = new Job(title, status, error => {
			if (error.isTemporary) setTimeout(() => isCurrent() && refresh(0), RETRY_MS);
			return errors?.[error.code] ?? error.message;
		});
		job = own;
		const isCurrent = () => job === own && dialog.open;
		isReady = false;
		submit.ariaDisabled = 'true';
		own.progress('Loading …');
		const done = await own.run(async () => {
			await new Promise(resolve => setTimeout(resolve, delay));
			// Nobody waits for the errors of an outdated preview.
			return isCurrent()
				? preview(values(), isCurrent, own).catch(error => {
						if (isCurrent()) throw error;
					})
				: null;
		});
		if (!isCurrent()) return;
		const result = done?.result ?? null;
		replace(shown, result instanceof Futile ? result.element : result);
		submit.hidden = result instanceof Futile;
		isReady = Boolean(done) && !submit.hidden;
		submit.ariaDisabled = isReady ? null : 'true';
		if (!dialog.contains(document.activeElement)) cancel.focus();
		if (!done || !why) return;
		status.classList.add('bad');
		replace(status, why, isReady && RENEWED);
	};
	form.oninput = () => {
		// The error was about the earlier input.
		if (isReady && !isRunning) replace(status);
		if (fields.length) refresh(TYPING_MS);
	};
	form.onsubmit = async event => {
		event.preventDefault();
		if (!run || !isReady || isRunning) return;
		isRunning = true;
		submit.ariaDisabled = 'true';
		let outdated = '';
		job = new Job(title, status, error => {
			const message = errors?.[error.code] ?? blame(form, error);
			if (OUTDATED.includes(error.status)) outdated = message;
			return message;
		});
		job.progress('Working …');
		cancel.scrollIntoView({block: 'nearest'});
		const done = await job.run(own => {
			checkNumbers(form);
			if (!confirm || values().confirm === confirm) return run(values(), own);
			throw new Refusal(400, `The name is not ${confirm}.`, {field: 'confirm'});
		});
		isRunning = false;
		submit.ariaDisabled = null;
		if (!done) return outdated && dialog.open && refresh(0, outdated);
		const next = () => typeof done.result === 'function' && done.result();
		if (!dialog.isConnected) return next();
		dialog.addEventListener('close', next);
		dialog.close();
	};
	dialog.addEventListener('close', () => job?.cancel());
	open(dialog);
	form.querySelector('input')?.select();
	refresh(0);
	return dialog;
}

/**
 * Asks where to go: an address in the present phext, or a phext.
 * @param {string} p the present phext, or ''
 * @param {(p: string, address: string) => void} go
 */
export function goTo(p, go) {
	const hint = p
		? 'A coordinate such as 7.11.13/3.8.5/1.12.1 or 7.11.13, or a path such as Farm/Home.'
		: 'The name of a phext. A new name begins a new phext.';
	ask({
		title: p ? `Go to a scroll of ${p}` : 'Open or begin a phext',
		fields: [{name: 'place', label: p ? 'Coordinate or path' : 'Name', required: true, hint}],
		action: 'Go',
		run: async ({place = ''}) => {
			const text = place.replace(/^\/+/, '');
			const [name = '', ...rest] = text.split('/');
			if (!p && /\\|\.\./.test(name))
				throw new Refusal(400, 'A phext’s name cannot contain \\ or two dots in a row.');
			if (!p) return () => go(name.trim(), rest.join('/').trim());
			const all = numbers(text);
			if (all || !/^[\d\s./;]+$/.test(text)) return () => go(p, all ? show(all) : text);
			throw new Refusal(400, 'A coordinate has three, six or nine numbers from 1.');
		}
	});
}
