// The dialog that lists the keyboard shortcuts.

import {open} from './dialogs.js';
import {h} from './dom.js';

const KEYS = [
	['1 … 9', 'Choose a dimension, from library to scroll'],
	['h  l', 'Back and on along that dimension'],
	['k  j', 'Previous and next scroll'],
	['g', 'Go to a coordinate or path'],
	['v', 'Open or close the 3D view'],
	['/', 'Open a note by its name, or search (also Ctrl+K)'],
	['n', 'New note'],
	['e  s', 'Edit; switch between Markdown and its source'],
	['F2  m  Del', 'Rename, move, delete'],
	['.', 'All actions for the note, or for the row in the contents'],
	['b', 'Show or hide the contents'],
	['Ctrl Enter', 'Save'],
	['Esc', 'Leave the editor, the search or a dialog'],
	['[  ]', 'Back and forward through what you visited'],
	['0', 'The origin, 1.1.1/1.1.1/1.1.1'],
	['?', 'This help']
];

export function help() {
	const rows = KEYS.map(([keys = '', meaning = '']) => {
		const parts = keys.split(/ {1,2}/).map(key => (key === '…' ? '…' : h('kbd', {}, key)));
		return h(
			'tr',
			{},
			h('th', {scope: 'row'}, ...parts.flatMap(part => [part, ' '])),
			h('td', {}, meaning)
		);
	});
	const done = h('button', {class: 'primary', autofocus: true}, 'Close');
	const text =
		'In the cubes, the wheel or a swipe turns the floors, and a click opens a cell. In the contents and the 3D view, the arrow keys move and Enter opens. In 3D, Shift and the arrow keys rotate, and Esc zooms out.';
	const dialog = h(
		'dialog',
		{'aria-labelledby': 'help-title', class: 'help'},
		h('h2', {id: 'help-title'}, 'Keys'),
		h('table', {}, h('tbody', {}, ...rows)),
		h('p', {class: 'hint'}, text),
		h('form', {method: 'dialog', class: 'bar'}, done)
	);
	open(dialog);
}
