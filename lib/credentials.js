// @ts-check
'use strict';

// Calls the manager's option `credentials`, and checks its result. When to call it is decided in
// crates/transport/src/login.rs.

const { isDate } = require('node:util').types;

const { errorText } = require('./logger.js');

/** @import { BrokerCredentials, CredentialsProvider, CredentialsQuery } from '../index.js' */
/** @import { LoginOptions } from '../binding.js' */

/**
 * Never rejects. A problem never shows a part of the result, since any part could be the token.
 *
 * @param {CredentialsProvider} provider
 * @param {CredentialsQuery} broker
 * @returns {Promise<LoginOptions | string>} the login, or a problem that continues the sentence "the function ..."
 */
async function askForCredentials(provider, broker) {
    try {
        return readCredentials(await provider(broker));
    } catch (error) {
        return `has failed: ${errorText(error)}`;
    }
}

/** @type {(result: BrokerCredentials) => LoginOptions | string} */
function readCredentials(result) {
    const { expiresAt, password, username } = Object(result);

    if (typeof password !== 'string' || password === '') {
        return 'must return an object whose "password" is a string that is not empty';
    }
    if (typeof (username ?? '') !== 'string') {
        return 'has returned a "username" that is no string';
    }
    const login = { password, username: username || undefined };

    if (expiresAt === undefined || expiresAt === null) {
        return login;
    }
    const end = isDate(expiresAt) ? expiresAt.getTime() : expiresAt;

    if (!Number.isFinite(end)) {
        return 'has returned an "expiresAt" that is neither a Date nor a number';
    }
    const lifetime = end - Date.now();
    const looksLikeSeconds = end < Date.now() / 100;

    if (lifetime > 0) {
        return { ...login, lifetime };
    }
    return looksLikeSeconds
        ? 'has returned an "expiresAt" in the past. A number must be in ms since 1970, not in seconds'
        : 'has returned an "expiresAt" in the past. If it caches tokens, it must replace them before they expire';
}

exports.askForCredentials = askForCredentials;
