// @ts-check
'use strict';

const { styleText } = require('node:util');

const MARKS = /** @type {const} */ ({
    error: ['red', '✗'],
    warning: ['yellow', '!'],
    skipped: ['yellow', '?'],
    passed: ['green', '✓'],
});

/** Control characters. Names come from the network, and must not be able to control a terminal. */
const CONTROLS = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu;

/** A line that begins with the sign of its level. */
function mark(/** @type {keyof typeof MARKS} */ level, /** @type {string} */ text) {
    const [color, sign] = MARKS[level];
    return `${process.stdout.hasColors?.() ? styleText(color, sign) : sign} ${printable(text)}`;
}

function printable(/** @type {string} */ text) {
    return text.replace(CONTROLS, '\uFFFD');
}

/**
 * JSON that is safe for a terminal. `JSON.stringify` alone escapes only some control characters.
 */
function printableJson(/** @type {object} */ value) {
    const escape = (/** @type {string} */ character) =>
        `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
    return JSON.stringify(value).replace(CONTROLS, escape);
}

function sentence(/** @type {import('./fleet/types.js').Problem} */ { subject, message }) {
    return subject ? `${subject} ${message}` : message;
}

function plural(/** @type {number} */ count, /** @type {string} */ noun) {
    return `${count} ${noun}${count === 1 ? '' : 's'}`;
}

/** Joins the first three items, and says how many more there are. */
function list(/** @type {string[]} */ items) {
    return items.slice(0, 3).join(', ') + (items.length > 3 ? ` and ${items.length - 3} more` : '');
}

module.exports = { list, mark, plural, printable, printableJson, sentence };
