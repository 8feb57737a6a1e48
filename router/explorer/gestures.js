// Turns the events of a mouse or of fingers into taps, drags and zooms.

/** Movement from which a press is a drag, in pixels. */
const SLOP = 6;
/** Wheel movement that magnifies by the factor e, in pixels. */
const WHEEL_PX = 350;
/** Pause that ends a turn of the wheel, in milliseconds. */
const WHEEL_REST_MS = 200;

/**
 * @param {HTMLElement} element
 * @param {object} on
 * @param {(press: PointerEvent, target: Element) => void} on.tap
 * @param {(dx: number, dy: number) => void} on.drag
 * @param {(factor: number, target: Element | null) => boolean} on.zoom true ends the gesture
 */
export function gestures(element, {tap, drag, zoom}) {
	/** @type {Map<number, PointerEvent>} */
	const pointers = new Map();
	/** What a press has hit, as long as it can become a tap. @type {Element | null} */
	let pressed = null;
	let [isSpent, wheeled] = [false, 0];
	/** @type {(a: PointerEvent, b: PointerEvent) => number} */
	const distance = (a, b) => Math.hypot(a.clientX - b.clientX, a.clientY - b.clientY);
	element.onpointerdown = event => {
		if (event.button) return;
		pressed = pointers.size ? null : /** @type {Element} */ (event.target);
		isSpent = false;
		pointers.set(event.pointerId, event);
		element.setPointerCapture(event.pointerId);
	};
	element.onpointermove = event => {
		const last = pointers.get(event.pointerId);
		if (!last || (pressed && distance(last, event) < SLOP)) return;
		pressed = null;
		pointers.set(event.pointerId, event);
		const other = [...pointers.values()].find(one => one !== event);
		if (isSpent) return;
		if (!other) return drag(event.clientX - last.clientX, event.clientY - last.clientY);
		const [x, y] = [(event.clientX + other.clientX) / 2, (event.clientY + other.clientY) / 2];
		const factor = (distance(event, other) + 1) / (distance(last, other) + 1);
		isSpent = zoom(factor, document.elementFromPoint(x, y));
	};
	element.onpointerup = element.onpointercancel = event => {
		if (pointers.delete(event.pointerId) && pressed && event.type === 'pointerup')
			tap(event, pressed);
		pressed = null;
	};
	// The second click of a double click would hit a cell of the next cube.
	element.onmousedown = event => {
		if (event.detail > 1) pressed = null;
	};
	element.onwheel = event => {
		event.preventDefault();
		if (event.timeStamp - wheeled > WHEEL_REST_MS) isSpent = false;
		wheeled = event.timeStamp;
		// Browsers report a pinch on a touchpad as small turns with the control key.
		const pixels = event.deltaY * (event.deltaMode ? 20 : event.ctrlKey ? 4 : 1);
		isSpent ||= zoom(Math.exp(-pixels / WHEEL_PX), /** @type {Element} */ (event.target));
	};
}
