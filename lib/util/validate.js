// @ts-check
'use strict';

// Checks for options and arguments, and parsers for small values. All errors have the same form:
// "LABEL must be EXPECTED, got WHAT".

const { isIPv4, isIPv6 } = require('node:net');

const ON = ['1', 'true', 'yes', 'on'];
const OFF = ['0', 'false', 'no', 'off'];

/** `host:port` or `[v6]:port` */
const ENDPOINT = /^(?:\[(?<v6>[^\]]+)\]|(?<name>[^\s:[\]]+))(?::(?<port>\d{1,5}))?$/;

/**
 * Throws a `TypeError` (wrong type) or a `RangeError` (wrong value) that starts with the label and
 * says what was expected.
 *
 * @typedef {(value: any, label: string) => void} Check
 */

/**
 * Makes a check for a value of one `typeof` type.
 *
 * @param {'boolean' | 'function' | 'number' | 'string'} type
 * @param {string} expected - what the value must be, in words
 * @param {(value: any) => boolean} isValid - is called only for a value of that type
 * @returns {Check}
 */
function primitive(type, expected, isValid) {
    return (value, label) => {
        if (typeof value !== type) {
            throw new TypeError(mismatch(label, expected, value));
        }
        if (!isValid(value)) {
            throw new RangeError(mismatch(label, expected, value));
        }
    };
}

const boolean = primitive('boolean', 'a boolean', () => true);

const ipv4 = primitive('string', 'an IPv4 address in dotted form', isIPv4);

/** Makes a check for an integer from `min` to `max`, both included. */
function integer(/** @type {number} */ min, /** @type {number} */ max) {
    return primitive('number', `an integer from ${min} to ${max}`, value => {
        return Number.isInteger(value) && value >= min && value <= max;
    });
}

/**
 * Makes a check for a number from `min` to `max`, both included.
 *
 * @param {number} min
 * @param {number} max
 * @param {string} unit
 */
function number(min, max, unit) {
    return primitive('number', `a number of ${unit} from ${min} to ${max}`, value => {
        return value >= min && value <= max;
    });
}

/** Makes a check for a text that has to fit into a field of a datagram. */
function text(/** @type {number} */ maxBytes) {
    const expected = `a string of 1 to ${maxBytes} bytes without control characters`;

    return primitive('string', expected, value => {
        return value !== '' && Buffer.byteLength(value) <= maxBytes && !/\p{Cc}/u.test(value);
    });
}

/**
 * Makes a check for an array with at least one item.
 *
 * @param {string} expected
 * @param {Check} check - for each item
 * @returns {Check}
 */
function arrayOf(expected, check) {
    return (value, label) => {
        if (!Array.isArray(value)) {
            throw new TypeError(mismatch(label, expected, value));
        }
        if (value.length === 0) {
            throw new RangeError(mismatch(label, `${expected} with at least one item`, value));
        }
        // `forEach` would skip the holes of a sparse array.
        [...value].forEach((item, index) => check(item, `${label}[${index}]`));
    };
}

/**
 * Makes a check for an object that may have any of these properties, but no other.
 *
 * @param {Record<string, Check>} checks - for each property that is not `undefined`
 * @param {Record<string, Check>} [internalChecks] - for properties that errors don't advertise
 * @returns {Check}
 */
function objectOf(checks, internalChecks) {
    const allChecks = { ...checks, ...internalChecks };
    const names = Object.keys(checks);

    return (value, label) => {
        if (Object.prototype.toString.call(value) !== '[object Object]') {
            throw new TypeError(mismatch(label, 'an object', value));
        }
        for (const [name, item] of Object.entries(value)) {
            if (!Object.hasOwn(allChecks, name)) {
                throw new RangeError(
                    `${label} has no property "${name}", only ${names.join(', ')}`,
                );
            }
            if (item !== undefined) {
                allChecks[name](item, `${label}.${name}`);
            }
        }
    };
}

/**
 * Throws a `TypeError` if a value lacks one of the methods.
 *
 * @param {any} value
 * @param {string} label
 * @param {string[]} names
 */
function methods(value, label, names) {
    const missing = names.filter(name => typeof value?.[name] !== 'function');

    if (missing.length > 0) {
        const expected = `an object with the functions ${names.join(', ')}`;
        throw new TypeError(`${mismatch(label, expected, value)} (missing: ${missing.join(', ')})`);
    }
}

/**
 * The message of an error about a wrong value. Any string or object could be a misplaced secret, so
 * the message only gives its type.
 *
 * @param {string} label
 * @param {string} expected
 * @param {unknown} value
 */
function mismatch(label, expected, value) {
    return `${label} must be ${expected}, got ${describe(value)}`;
}

function describe(/** @type {unknown} */ value) {
    if (typeof value === 'string') {
        return value === '' ? 'an empty string' : `a string of length ${value.length}`;
    }
    if (Array.isArray(value)) {
        return value.length === 0 ? 'an empty array' : 'an array';
    }
    if (value === null || ['boolean', 'number', 'undefined'].includes(typeof value)) {
        return String(value);
    }
    return typeof value === 'object' ? 'an object' : `a ${typeof value}`;
}

/**
 * Reads an environment variable that switches something on or off.
 *
 * @param {string | undefined} value
 * @param {boolean} unset - the result if the variable is missing or empty
 * @returns {boolean | undefined} `undefined` for any other word
 */
function readFlag(value, unset) {
    const word = value?.trim().toLowerCase();

    if (!word) {
        return unset;
    }
    if (ON.includes(word)) {
        return true;
    }
    return OFF.includes(word) ? false : undefined;
}

/**
 * Reads `host:port`, with IPv6 in brackets.
 *
 * @param {string} written
 * @param {number} [defaultPort] - makes the port optional
 * @returns {{ host: string, port: number } | undefined} `undefined` if the text is malformed
 */
function readEndpoint(written, defaultPort) {
    const { v6, name, port = defaultPort } = ENDPOINT.exec(written)?.groups ?? {};
    const isValid = (name || isIPv6(v6)) && Number(port) >= 1 && Number(port) <= 65535;

    return isValid ? { host: name ?? v6, port: Number(port) } : undefined;
}

/**
 * Finds the name that differs from a misspelt one by at most two letters.
 *
 * @param {string} written
 * @param {string[]} names
 */
function didYouMean(written, names) {
    const distances = names.map(name => distance(written.toLowerCase(), name.toLowerCase()));
    const least = Math.min(...distances);

    return least <= 2 ? names[distances.indexOf(least)] : undefined;
}

/** The Levenshtein distance: how many letters have to be inserted, dropped or replaced. */
function distance(/** @type {string} */ a, /** @type {string} */ b) {
    let row = Array.from({ length: b.length + 1 }, (_, index) => index);

    for (const [i, letter] of [...a].entries()) {
        const next = [i + 1];
        for (let j = 0; j < b.length; j += 1) {
            next.push(Math.min(row[j + 1] + 1, next[j] + 1, row[j] + (letter === b[j] ? 0 : 1)));
        }
        row = next;
    }
    return row[b.length];
}

module.exports = {
    arrayOf,
    boolean,
    didYouMean,
    integer,
    ipv4,
    methods,
    mismatch,
    number,
    objectOf,
    primitive,
    readEndpoint,
    readFlag,
    text,
};
