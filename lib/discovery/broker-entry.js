// @ts-check
'use strict';

// Parses entries in the `brokers` option and REDIS_CLUSTER. Errors redact anything that could be a
// password, except in a bare `user:password`, which looks like a host with a mistyped port.

const { isIP } = require('node:net');

const { endpointOf } = require('../util/server.js');
const validate = require('../util/validate.js');

/** @typedef {{ username?: string, password?: string }} Login */

/**
 * @typedef {object} Entry - one parsed entry of a list of brokers
 * @property {string} host - a name, or an address without brackets
 * @property {number} port
 * @property {boolean} isDns - whether each address of the name is a broker of its own
 * @property {boolean} usesTls - whether the scheme is `rediss`
 * @property {Login} [login] - only if the URL has a user or a password
 * @property {string} shown - the entry without its login, for logs and statistics
 */

/** The prefix of an entry that stands for all addresses of a name, as in Thanos. */
const DNS_PREFIX = 'dns+';
const REDIS_PORT = 6379;

const HOST_NAME = /^(?![\d.]+$)[\w-]+(\.[\w-]+)*\.?$/;
const URL_SCHEME = /^rediss?:\/\//i;
const COMMA_BEFORE_URL = /,\s*(?=rediss?:\/\/)/i;
const URL_PARTS =
    /^(?<scheme>rediss?):\/\/(?:(?<login>[^/?#]*)@)?(?<address>[^/?#@]*)(?:\/(?<database>\d*))?$/i;

/** Matches from the first colon that is not followed by a port. The rest may be a password. */
const NO_PORT = /(^:|:(?!\d{1,5}(\/\d*)?(\?|$))).*/s;

/**
 * Matches `host:port:password`, which some tools write. The group is the part without the password.
 */
const AFTER_PORT = /^([^:[]+:\d+:).*/s;

const ANY_FORM =
    "'host:port' (IPv6 in brackets), 'dns+name:port', or a URL with redis:// or rediss://";
const URL_FORM =
    'a URL like redis://user:password@host:port, without a query.' +
    ' Percent-encode the characters % / ? # and the comma in a password';
const SPLIT_ENTRY_ADVICE =
    'The hidden part contains a comma, so it may span several entries.' +
    ' Check that each entry with credentials starts with redis:// or rediss://';

/**
 * Parses one entry, which is an address or a URL.
 *
 * @param {unknown} text - `host:port`, `dns+name:port`, or `redis[s]://[user][:password]@host[:port][/0]`
 * @param {string} label - where the entry comes from, for errors
 * @returns {Entry}
 * @throws {TypeError | RangeError} that names the entry without its password
 */
function parseEntry(text, label) {
    if (typeof text !== 'string') {
        throw new TypeError(validate.mismatch(label, ANY_FORM, text));
    }
    return URL_SCHEME.test(text) ? parseUrl(text, label) : parseAddress(text, label);
}

/** @type {(text: string, label: string) => Entry} */
function parseAddress(text, label) {
    const isDns = text.startsWith(DNS_PREFIX);
    const endpoint = validate.readEndpoint(isDns ? text.slice(DNS_PREFIX.length) : text);

    if (!endpoint || !(HOST_NAME.test(endpoint.host) || (!isDns && isIP(endpoint.host)))) {
        throw badEntry(label, ANY_FORM, text);
    }
    return { ...endpoint, isDns, shown: text, usesTls: false };
}

/** @type {(text: string, label: string) => Entry} */
function parseUrl(text, label) {
    const { address = '', database, login = '', scheme } = URL_PARTS.exec(text)?.groups ?? {};
    const endpoint = validate.readEndpoint(address, REDIS_PORT);

    if (!endpoint || !(HOST_NAME.test(endpoint.host) || isIP(endpoint.host))) {
        throw badEntry(label, URL_FORM, text);
    }
    if (Number(database) > 0) {
        const advice = 'To keep applications apart, give each one its own "prefix" option';

        throw badEntry(label, 'a URL for database 0, the only one supported', text, advice);
    }
    try {
        return {
            ...endpoint,
            isDns: false,
            login: decodeLogin(login),
            shown: `${scheme.toLowerCase()}://${endpointOf(endpoint)}`,
            usesTls: scheme.toLowerCase() === 'rediss',
        };
    } catch {
        throw badEntry(label, URL_FORM, text);
    }
}

/**
 * @param {string} text - `user:password`, where each part may be empty
 * @returns {Login | undefined}
 * @throws {URIError} for a `%` that begins no valid escape
 */
function decodeLogin(text) {
    const [user, ...rest] = text.split(':');
    const username = decodeURIComponent(user) || undefined;
    const password = decodeURIComponent(rest.join(':')) || undefined;

    return username || password ? { password, username } : undefined;
}

/** @type {(label: string, expected: string, text: string, advice?: string) => RangeError} */
function badEntry(label, expected, text, advice) {
    const problem = validate.mismatch(label, expected, withoutSecrets(text));

    return new RangeError(advice ? `${problem}. ${advice}` : problem);
}

/**
 * Prepares a malformed entry for an error message. A password can be in many places of such an
 * entry, so each part that could be a password becomes `***`.
 */
function withoutSecrets(/** @type {string} */ text) {
    const [scheme] = /^\s*[\w+]+:\/\/|/.exec(text) ?? [''];
    const rest = text.slice(scheme.length);
    const loginEnd = rest.lastIndexOf('@');

    // The "@" may be a part of a password in the query, or in a piece of a connection string.
    if ((scheme ? /[?,].*=.*@/s : /=.*@/s).test(rest)) {
        return `${scheme}***`;
    }
    const address = rest.slice(loginEnd + 1).replace(/([?#=]).*/s, '$1***');

    if (loginEnd >= 0) {
        return `${scheme}***@${address}`;
    }
    // Without its host, a URL has the password where the port should be.
    return scheme
        ? scheme + address.replace(NO_PORT, ':***')
        : address.replace(AFTER_PORT, '$1***');
}

/**
 * Checks the option `brokers`, which is an array of entries.
 *
 * @param {unknown} texts
 * @param {string} label
 * @throws {TypeError | RangeError} for a bad entry, or for two entries that disagree about one address
 */
function checkEntries(texts, label) {
    /** @type {Map<string, string>} */
    const accessByEndpoint = new Map();

    validate.arrayOf('an array of strings', (text, entryLabel) => {
        const { isDns, login, usesTls, ...endpoint } = parseEntry(text, entryLabel);
        const address = (isDns ? DNS_PREFIX : '') + endpointOf(endpoint);
        const access = JSON.stringify({ login, usesTls });

        if ((accessByEndpoint.get(address) ?? access) !== access) {
            throw new RangeError(
                `${label} lists ${address} twice, with different credentials or schemes`,
            );
        }
        accessByEndpoint.set(address, access);
    })(typeof texts === 'string' ? withoutSecrets(texts) : texts, label);
}

/**
 * Splits a list with commas into the entries of the option `brokers`.
 *
 * @param {string} text
 * @param {string} label - where the list comes from
 * @returns {string[]} the entries as they were written, with their passwords
 * @throws {RangeError} that names a bad entry without its password
 */
function readBrokerList(text, label) {
    const entryLabel = `each entry of ${label}`;
    const texts = text
        .replace(/[\s,]+$/, '')
        .split(',')
        .map(entry => entry.trim());

    // An unencoded comma splits a password into pieces that can look like anything, so they have to
    // be redacted together. The password may extend to the last "@" before the next Redis URL.
    for (const section of text.split(COMMA_BEFORE_URL)) {
        const [splitEntry] = /^[^,]*,.*@[^,]*/s.exec(section) ?? [];

        if (splitEntry) {
            throw badEntry(entryLabel, URL_FORM, splitEntry, SPLIT_ENTRY_ADVICE);
        }
    }
    texts.forEach(entry => parseEntry(entry, entryLabel));
    checkEntries(texts, label);
    return texts;
}

module.exports = { DNS_PREFIX, checkEntries, parseEntry, readBrokerList };
