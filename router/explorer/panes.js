// Panes that the user resizes and folds. Both choices are stored.

import {h, tool} from './dom.js';
import {stored} from './session.js';

/** Limits of a pane's width, and the step of the arrow keys, in pixels. */
const [WIDTH_MIN, WIDTH_MAX, STEP] = [160, 720, 24];

/** Whether the window has room for only one pane. */
export const isNarrow = () => matchMedia('(max-width: 720px)').matches;

/**
 * Adds a handle to a pane, and returns the button that folds it.
 * @param {HTMLElement} pane
 * @param {string} name
 * @param {'panel' | 'cube'} picture
 */
export function resizable(pane, name, picture) {
	const resize = (/** @type {number} */ wish) => {
		const width = String(Math.round(Math.max(WIDTH_MIN, Math.min(WIDTH_MAX, wish))));
		pane.style.setProperty('--width', `${width}px`);
		handle.ariaValueNow = stored(`ranch-${name}-width`, width);
	};
	const fold = (/** @type {boolean} */ isFolded) => {
		pane.classList.toggle('folded', isFolded);
		toggle.ariaExpanded = String(!isFolded);
		stored(`ranch-${name}-folded`, isFolded ? 'true' : '');
	};
	const handle = h('div', {
		class: 'handle',
		role: 'separator',
		tabindex: 0,
		'aria-label': `Width of the ${name.toLowerCase()}`,
		'aria-orientation': 'vertical',
		'aria-valuemin': WIDTH_MIN,
		'aria-valuemax': WIDTH_MAX,
		'aria-valuenow': WIDTH_MIN,
		focus: () => {
			handle.ariaValueNow = String(pane.offsetWidth);
		},
		pointerdown: event => {
			event.preventDefault();
			handle.setPointerCapture(event.pointerId);
		},
		pointermove: ({pointerId, clientX}) => {
			if (handle.hasPointerCapture(pointerId)) resize(clientX - pane.getBoundingClientRect().left);
		},
		keydown: ({key}) => {
			const step = {ArrowLeft: -STEP, ArrowRight: STEP}[key];
			if (step) resize(pane.offsetWidth + step);
		}
	});
	const toggle = tool(picture, name, () => fold(!pane.classList.contains('folded')), {
		class: `fold ${picture}-fold`
	});
	pane.append(handle);
	const width = Number(stored(`ranch-${name}-width`));
	if (width) resize(width);
	fold(Boolean(stored(`ranch-${name}-folded`)));
	return toggle;
}
