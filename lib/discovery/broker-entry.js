// @ts-check
'use strict';

// Parses entries in the `brokers` option and REDIS_CLUSTER. Any part of a malformed entry could be a
// password, so errors only give its position.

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
const URL_PARTS =
    /^(?<scheme>rediss?):\/\/(?:(?<login>[^/?#]*)@)?(?<address>[^/?#@]*)(?:\/(?<database>\d*))?$/i;

const ANY_FORM =
    "'host:port' (IPv6 in brackets), 'dns+name:port', or a URL with redis:// or rediss://";
const URL_FORM =
    'a URL like redis://user:password@host:port, without a query.' +
    ' Percent-encode the characters % / ? # and the comma in a password';

/**
 * Parses one entry, which is an address or a URL.
 *
 * @param {unknown} text - `host:port`, `dns+name:port`, or `redis[s]://[user][:password]@host[:port][/0]`
 * @param {string} label - where the entry comes from, for errors
 * @returns {Entry}
 * @throws {TypeError | RangeError} that starts with the label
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
        // An unencoded comma in a password splits a URL, which leaves a piece with an "@".
        throw new RangeError(`${label} must be ${text.includes('@') ? URL_FORM : ANY_FORM}`);
    }
    return { ...endpoint, isDns, shown: text, usesTls: false };
}

/** @type {(text: string, label: string) => Entry} */
function parseUrl(text, label) {
    const { address = '', database, login = '', scheme } = URL_PARTS.exec(text)?.groups ?? {};
    const endpoint = validate.readEndpoint(address, REDIS_PORT);

    if (!endpoint || !(HOST_NAME.test(endpoint.host) || isIP(endpoint.host))) {
        throw new RangeError(`${label} must be ${URL_FORM}`);
    }
    if (Number(database) > 0) {
        throw new RangeError(
            `${label} must be a URL for database 0, the only one supported. To keep ` +
                'applications apart, give each one its own "prefix" option',
        );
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
        throw new RangeError(`${label} must be ${URL_FORM}`);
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
    })(texts, label);
}

/**
 * Splits a list with commas into the entries of the option `brokers`.
 *
 * @param {string} text
 * @param {string} label - where the list comes from
 * @returns {string[]} the entries as they were written, with their passwords
 * @throws {RangeError} with the position of a bad entry, counting from 1
 */
function readBrokerList(text, label) {
    const texts = text
        .replace(/[\s,]+$/, '')
        .split(',')
        .map(entry => entry.trim());

    texts.forEach((entry, index) => parseEntry(entry, `entry ${index + 1} of ${label}`));
    checkEntries(texts, label);
    return texts;
}

module.exports = { DNS_PREFIX, checkEntries, parseEntry, readBrokerList };
