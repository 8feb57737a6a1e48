// Undoes what one key has changed in all phexts, after a preview.

import {Refusal} from './client.js';
import {ask} from './dialogs.js';
import {h, plural} from './dom.js';
import {AGES, Files, preview, RESTORED} from './files.js';

/** @typedef {{ p: string, coordinate: string, change?: string, reason?: string }} Listed */

const MINUTES = {'10m': 10, '1h': 60, '1d': 1440};
const WORDS = {
	...RESTORED,
	'changed-later': 'changed since',
	'changed-between': 'only partly undone',
	'moved-here': 'cannot move back'
};

/** @param {string} title @param {Listed[]} scrolls the first ones @param {number} total */
function section(title, scrolls, total) {
	const rows = scrolls.map(({p, coordinate, change, reason}) => ({
		c: `${p}: ${coordinate}`,
		change: change ?? reason ?? ''
	}));
	return h(
		'div',
		{},
		h('p', {}, `${title}: ${plural(total, 'note')}`),
		total > 0 && preview(rows, total, WORDS)
	);
}

/** @param {{ scrolls: Listed[], total: number }} kept */
const keptSection = kept => section('Kept, because of later changes', kept.scrolls, kept.total);

/** @param {App} app @param {Change} change one of the key's changes @param {string} author */
export function undo(app, {key_id: by, modified}, author) {
	const files = new Files(app, '*', true);
	const minutes = (Date.now() - Date.parse(modified)) / 60_000;
	const value = Object.entries(MINUTES).find(([, most]) => minutes < most)?.[0] ?? '7d';
	const hint = 'An age such as 90s, 10m, 2h or 3d, or a revision.';
	/** Has revisions instead of an age, so that the undo does no more than its preview. */
	let previewed = {};
	ask({
		title: `Undo changes by ${author}`,
		text: 'What others have written stays. The history keeps the undone versions.',
		fields: [{name: 'since', label: 'Since', value, required: true, suggestions: AGES, hint}],
		action: 'Undo',
		preview: async ({since}, isCurrent) => {
			const {at, until} = await app.client.json('diff', {params: {at: since, limit: 0}});
			const params = {recursive: true, by, at, until};
			const {changes, total, kept} = await files.range('POST', 'restore/*', params);
			if (isCurrent()) previewed = params;
			if (!total && !kept) throw new Refusal(400, 'There is nothing to undo since then.');
			return h('div', {}, section('To undo', changes, total), kept && keptSection(kept));
		},
		run: async (_, progress) => {
			const {scrolls, kept} = await files.range('POST', 'restore/*', previewed, progress);
			const title = `Undid the changes in ${plural(scrolls, 'note')}`;
			return kept
				? () => ask({title, preview: async () => keptSection(kept)})
				: app.say(`${title}.`);
		}
	});
}
