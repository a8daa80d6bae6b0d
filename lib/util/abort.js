'use strict';

// Support for the `signal` option.

const { withErrorCode } = require('./codes.js');
const { mismatch } = require('./validate.js');

/** Throws a `TypeError` unless the value is an `AbortSignal`, from any realm, or `undefined`. */
function checkSignal(/** @type {AbortSignal | undefined} */ signal) {
    if (signal !== undefined && typeof signal?.aborted !== 'boolean') {
        throw new TypeError(mismatch('option "signal"', 'an AbortSignal', signal));
    }
}

/**
 * Builds an error like those that Node.js rejects with when a signal aborts.
 *
 * @param {string} message
 * @param {AbortSignal | undefined} signal
 */
function abortError(message, signal) {
    const error = new Error(message, { cause: signal?.reason });

    return withErrorCode(Object.assign(error, { name: 'AbortError' }), 'ABORT_ERR');
}

module.exports = { abortError, checkSignal };
