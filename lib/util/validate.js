'use strict';

// Validates options and arguments, and parses small values. Most errors take the form "LABEL must
// be EXPECTED, got ACTUAL".

const { isIPv4, isIPv6 } = require('node:net');

const ON = ['1', 'true', 'yes', 'on'];
const OFF = ['0', 'false', 'no', 'off'];

/** `host:port` or `[v6]:port` */
const ENDPOINT = /^(?:\[(?<v6>[^\]]+)\]|(?<name>[^\s:[\]]+))(?::(?<port>\d{1,5}))?$/;

/**
 * Throws a `TypeError` for the wrong type or a `RangeError` for an invalid value. The message
 * starts with the label and says what was expected.
 *
 * @typedef {(value: any, label: string) => void} Check
 */

/**
 * Creates a check for values with the given `typeof`.
 *
 * @param {'boolean' | 'function' | 'number' | 'string'} type
 * @param {string} expected - describes a valid value
 * @param {(value: any) => boolean} isValid - only called if the type matches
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

const ipv4 = primitive('string', 'an IPv4 address', isIPv4);

/** Creates a check for an integer from `min` to `max`, inclusive. */
function integer(/** @type {number} */ min, /** @type {number} */ max) {
    return primitive('number', `an integer from ${min} to ${max}`, value => {
        return Number.isInteger(value) && value >= min && value <= max;
    });
}

/**
 * Creates a check for a number from `min` to `max`, inclusive.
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

/** Creates a check for a string that has to fit in a datagram field. */
function datagramField(/** @type {number} */ maxBytes) {
    const expected = `a string of 1 to ${maxBytes} bytes without control characters`;

    return primitive('string', expected, value => {
        return value !== '' && Buffer.byteLength(value) <= maxBytes && !/\p{Cc}/u.test(value);
    });
}

/**
 * Creates a check for an array, which by default must not be empty.
 *
 * @param {string} expected
 * @param {Check} check - applied to each item
 * @param {{ mayBeEmpty?: boolean, maxLength?: number }} [limits]
 * @returns {Check}
 */
function arrayOf(expected, check, { mayBeEmpty = false, maxLength = Infinity } = {}) {
    return (value, label) => {
        if (!Array.isArray(value)) {
            throw new TypeError(mismatch(label, expected, value));
        }
        if (value.length === 0 && !mayBeEmpty) {
            throw new RangeError(mismatch(label, `${expected} with at least one item`, value));
        }
        if (value.length > maxLength) {
            throw new RangeError(mismatch(label, `at most ${maxLength} items long`, value.length));
        }
        // Spread it first, because `forEach` skips holes in a sparse array.
        [...value].forEach((item, index) => check(item, `${label}[${index}]`));
    };
}

/** Unlike `typeof`, this rejects `null`, arrays and maps. */
function isObject(/** @type {unknown} */ value) {
    return Object.prototype.toString.call(value) === '[object Object]';
}

/**
 * Creates a check for an object whose properties are all optional. Unknown ones are rejected.
 *
 * @param {Record<string, Check>} checks - applied to each property that isn't `undefined`
 * @param {Record<string, Check>} [internalChecks] - for properties that errors don't advertise
 * @returns {Check}
 */
function objectOf(checks, internalChecks) {
    const allChecks = { ...checks, ...internalChecks };
    const names = Object.keys(checks);

    return (value, label) => {
        if (!isObject(value)) {
            throw new TypeError(mismatch(label, 'an object', value));
        }
        for (const [name, item] of Object.entries(value)) {
            if (!Object.hasOwn(allChecks, name)) {
                throw new RangeError(
                    `${label} has no property "${name}"; expected one of ${names.join(', ')}`,
                );
            }
            if (item !== undefined) {
                allChecks[name](item, `${label}.${name}`);
            }
        }
    };
}

/**
 * Throws a `TypeError` unless the value has all of these methods.
 *
 * @param {any} value
 * @param {string} label
 * @param {string[]} names
 */
function methods(value, label, names) {
    const missing = names.filter(name => typeof value?.[name] !== 'function');

    if (missing.length > 0) {
        const expected = `an object with the methods ${names.join(', ')}`;
        throw new TypeError(`${mismatch(label, expected, value)} (missing: ${missing.join(', ')})`);
    }
}

/**
 * Builds the error message for an invalid value. Any string or object could be a misplaced secret,
 * so their contents are never shown.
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
 * Parses the value of an on/off environment variable.
 *
 * @param {string | undefined} value
 * @param {boolean} unset - the result if the variable is unset or empty
 * @returns {boolean | undefined} `undefined` if the value isn't recognized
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
 * Parses `host:port`, with IPv6 in brackets.
 *
 * @param {string} written
 * @param {number} [defaultPort] - makes the port optional
 * @returns {{ host: string, port: number } | undefined} `undefined` if it's malformed
 */
function readEndpoint(written, defaultPort) {
    const { v6, name, port = defaultPort } = ENDPOINT.exec(written)?.groups ?? {};
    const isValid = (name || isIPv6(v6)) && Number(port) >= 1 && Number(port) <= 65535;

    return isValid ? { host: name ?? v6, port: Number(port) } : undefined;
}

/**
 * Finds the closest name that's within two edits of a misspelled one.
 *
 * @param {string} written
 * @param {string[]} names
 */
function didYouMean(written, names) {
    const distances = names.map(name => distance(written.toLowerCase(), name.toLowerCase()));
    const least = Math.min(...distances);

    return least <= 2 ? names[distances.indexOf(least)] : undefined;
}

/** The Levenshtein distance: how many insertions, deletions and substitutions turn `a` into `b`. */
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
    datagramField,
    didYouMean,
    integer,
    ipv4,
    isObject,
    methods,
    mismatch,
    number,
    objectOf,
    primitive,
    readEndpoint,
    readFlag,
};
