'use strict';

// Calls the manager's `credentials` function and validates the result.
// crates/transport/src/client/credentials.rs decides when to call it.

const { isDate } = require('node:util').types;

const { debug } = require('../util/debug.js');
const { errorText } = require('../util/error-text.js');
const { endpointOf } = require('../util/server.js');
const { inEmptyContext } = require('../util/user-code.js');

/** @import { BrokerCredentials, CredentialsProvider, CredentialsQuery } from '../../index.js' */
/** @import { CredentialsOptions } from '../../binding.js' */

/**
 * Fetches a broker's credentials, and never rejects. Error messages don't quote the provider's
 * result, since any part of it could be the token.
 *
 * @param {CredentialsProvider} provider
 * @param {CredentialsQuery} broker
 * @returns {Promise<CredentialsOptions | string>} the credentials, or an error message that
 *     completes the sentence "the function ..."
 */
async function callProvider(provider, broker) {
    const endpoint = endpointOf(broker);

    debug('broker %s: calling the "credentials" function', endpoint);
    try {
        const result = readCredentials(await inEmptyContext(provider, broker));

        if (typeof result === 'string') {
            debug('broker %s: the "credentials" function %s', endpoint, result);
        } else {
            debug(
                'broker %s: got credentials valid for %d ms',
                endpoint,
                result.lifetime ?? Infinity,
            );
        }
        return result;
    } catch (error) {
        // The error itself is reported in the `credentialsFailed` warning.
        debug('broker %s: the "credentials" function threw', endpoint);
        return `failed: ${errorText(error)}`;
    }
}

/**
 * Validates the provider's result and converts `expiresAt` to a lifetime in ms. Returns an error
 * message if it's invalid.
 *
 * @type {(result: BrokerCredentials) => CredentialsOptions | string}
 */
function readCredentials(result) {
    const { expiresAt, password, username } = Object(result);

    if (typeof password !== 'string' || password === '') {
        return 'must return an object whose "password" is a non-empty string';
    }
    if (typeof (username ?? '') !== 'string') {
        return 'returned a "username" that is not a string';
    }
    const credentials = { password, username: username || undefined };

    if (expiresAt === undefined || expiresAt === null) {
        return credentials;
    }
    const expiresAtMs = isDate(expiresAt) ? expiresAt.getTime() : expiresAt;

    if (!Number.isFinite(expiresAtMs)) {
        return 'returned an "expiresAt" that is neither a Date nor a number';
    }
    const lifetime = expiresAtMs - Date.now();
    const looksLikeSeconds = expiresAtMs < Date.now() / 100;

    if (lifetime > 0) {
        return { ...credentials, lifetime };
    }
    return looksLikeSeconds
        ? 'returned an "expiresAt" in the past. A number must be Unix time in milliseconds, ' +
              'not seconds'
        : 'returned an "expiresAt" in the past. If it caches tokens, it must replace them ' +
              'before they expire';
}

exports.callProvider = callProvider;
