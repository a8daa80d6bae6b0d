// Builds and updates the page's elements.

/** @typedef {Node | string} Child */

/** A copy of `CONTROLS` in lib/cli/format.js, which the browser can't load. */
const CONTROLS = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu;
const numbers = new Intl.NumberFormat();

export const find = (/** @type {string} */ selector) =>
    /** @type {HTMLElement} */ (document.querySelector(selector));
export const number = (/** @type {number | null} */ value) =>
    value === null ? '?' : numbers.format(value);
/** Formats a Unix time in ms on a 24-hour clock, to match the charts' axes. */
export const clock = (/** @type {number} */ ms) => new Date(ms).toTimeString().slice(0, 8);
/** Keeps a name from reordering the text in or around it. */
export const printable = (/** @type {string} */ text) => text.replace(CONTROLS, '\uFFFD');

/** Creates an element. Names come from the network, so strings are added as text, never HTML. */
export function element(
    /** @type {string} */ tag,
    className = '',
    /** @type {Child[]} */ ...children
) {
    const made = Object.assign(document.createElement(tag), { className });

    made.append(...children.map(child => (typeof child === 'string' ? printable(child) : child)));
    return made;
}

const idOf = (/** @type {Node | null} */ node) => (node instanceof Element ? node.id : '');

/**
 * Changes only what differs, so that selected text stays selected, and focus stays put.
 * Children are matched by their IDs, or else by position.
 */
export function patch(/** @type {Node} */ parent, /** @type {Node[]} */ children) {
    const ids = new Set(children.map(idOf));

    [...parent.childNodes].filter(node => !ids.has(idOf(node))).forEach(node => node.remove());
    children.forEach((child, index) => {
        const next = parent.childNodes[index] ?? null;
        const namesake = idOf(child) ? document.getElementById(idOf(child)) : undefined;
        const old =
            namesake?.parentNode === parent ? namesake : idOf(child) || idOf(next) ? null : next;

        if (old && old !== next) {
            parent.insertBefore(old, next);
        }
        if (!old) {
            parent.insertBefore(child, next);
        } else if (old.isEqualNode(child)) {
            return;
        } else if (
            old instanceof Element &&
            child instanceof Element &&
            old.tagName === child.tagName
        ) {
            for (const name of new Set([
                ...old.getAttributeNames(),
                ...child.getAttributeNames(),
            ])) {
                const value = child.getAttribute(name);

                if (value === null) {
                    old.removeAttribute(name);
                } else {
                    old.setAttribute(name, value);
                }
            }
            patch(old, [...child.childNodes]);
        } else {
            old.replaceWith(child);
        }
    });
    [...parent.childNodes].slice(children.length).forEach(node => node.remove());
}
