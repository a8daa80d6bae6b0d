'use strict';

// Parses entries in the `brokers` option and REDIS_CLUSTER. Any part of a malformed entry could be
// a password, so errors only give its position.

const { isIP } = require('node:net');

const { endpointOf } = require('../util/server.js');
const validate = require('../util/validate.js');

/** @typedef {{ username?: string, password?: string }} Credentials */

/**
 * @typedef {object} Entry - a parsed broker list entry
 * @property {string} host - a hostname, or an IP address without brackets
 * @property {number} port
 * @property {boolean} isDns - whether every address that the name resolves to is a separate broker
 * @property {boolean} usesTls - whether the scheme is `rediss`
 * @property {Credentials} [credentials] - only set if the URL has a username or password
 * @property {string} shown - the entry without its credentials, for logs and statistics
 */

/** Marks an entry that expands to all of a name's addresses. The syntax comes from Thanos. */
const DNS_PREFIX = 'dns+';
const REDIS_PORT = 6379;

const HOST_NAME = /^(?![\d.]+$)[\w-]+(\.[\w-]+)*\.?$/;
/** Whitespace, and the invisible characters that come with pasting. */
const PADDING = /^[\s\x85\u200b-\u200f]+|[\s\x85\u200b-\u200f]+$/g;
const URL_SCHEME = /^rediss?:\/\//i;
const URL_PARTS =
    /^(?<scheme>rediss?):\/\/(?:(?<userinfo>[^/?#\p{Cc}]*)@)?(?<address>[^/?#@]*)(?:\/(?<database>\d*))?$/iu;

const ANY_FORM =
    "'host:port' (IPv6 in brackets), 'dns+name:port', or a URL with redis:// or rediss://";
const URL_FORM =
    'a URL like redis://user:password@host:port, without a query.' +
    ' Percent-encode any comma, %, /, ? or # in the password';

/**
 * Parses an entry, which can be an address, a URL or an entry from core's `cluster` option.
 *
 * @param {unknown} entry - `host:port`, `dns+name:port`,
 *     `redis[s]://[user][:password]@host[:port][/0]` or `{ host, port }`
 * @param {string} label - where the entry came from, for error messages
 * @returns {Entry}
 * @throws {TypeError | RangeError} if the entry is invalid. The message starts with the label
 */
function parseEntry(entry, label) {
    if (typeof entry !== 'string') {
        return parseObject(entry, label);
    }
    return URL_SCHEME.test(entry) ? parseUrl(entry, label) : parseAddress(entry, label);
}

/** Explains an invalid entry that comes from another list syntax. */
function likelyMistake(/** @type {string} */ text) {
    if (/["'“”]/.test(text)) {
        return '. Remove the quotes';
    }
    if (/(^|\s)#/.test(text)) {
        return '. Remove the comment';
    }
    return /[;\s]/.test(text)
        ? '. Separate entries with commas, not semicolons, spaces or line breaks'
        : '';
}

/** @type {(entry: any, label: string) => Entry} */
function parseObject(entry, label) {
    // A URL object has a host and a port too, but we'd miss its scheme.
    if (typeof entry?.host !== 'string' || 'protocol' in entry) {
        throw new TypeError(validate.mismatch(label, 'a string or { host, port }', entry));
    }
    if (entry.port === undefined) {
        throw new TypeError(`${label} has a host but no port`);
    }
    // Ignoring these could send the wrong password, or send it in plain text.
    if (entry.username || entry.password || entry.tls) {
        throw new TypeError(`${label} has its own credentials or TLS, so it must be ${URL_FORM}`);
    }
    return parseAddress(endpointOf(entry), label);
}

/** @type {(text: string, label: string) => Entry} */
function parseAddress(text, label) {
    const isDns = text.startsWith(DNS_PREFIX);
    const endpoint = validate.readEndpoint(isDns ? text.slice(DNS_PREFIX.length) : text);

    if (!endpoint || !(HOST_NAME.test(endpoint.host) || (!isDns && isIP(endpoint.host)))) {
        // An "@" suggests that this is half of a URL, split at an unencoded comma in its password.
        const form = text.includes('@') ? URL_FORM : ANY_FORM;

        throw new RangeError(`${label} must be ${form}${likelyMistake(text)}`);
    }
    return { ...endpoint, isDns, shown: text, usesTls: false };
}

/** @type {(text: string, label: string) => Entry} */
function parseUrl(text, label) {
    const { address = '', database, userinfo = '', scheme } = URL_PARTS.exec(text)?.groups ?? {};
    const endpoint = validate.readEndpoint(address, REDIS_PORT);

    if (!endpoint || !(HOST_NAME.test(endpoint.host) || isIP(endpoint.host))) {
        throw new RangeError(`${label} must be ${URL_FORM}${likelyMistake(text)}`);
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
            credentials: decodeCredentials(userinfo),
            shown: `${scheme.toLowerCase()}://${endpointOf(endpoint)}`,
            usesTls: scheme.toLowerCase() === 'rediss',
        };
    } catch {
        throw new RangeError(`${label} must be ${URL_FORM}`);
    }
}

/**
 * @param {string} text - `user:password`, where either part can be empty
 * @returns {Credentials | undefined}
 * @throws {URIError} if it contains an invalid percent escape
 */
function decodeCredentials(text) {
    const [user, ...rest] = text.split(':');
    const username = decodeURIComponent(user) || undefined;
    const password = decodeURIComponent(rest.join(':')) || undefined;

    return username || password ? { password, username } : undefined;
}

/**
 * Validates the `brokers` option.
 *
 * @param {unknown} texts
 * @param {string} label
 * @throws {TypeError | RangeError} if an entry is invalid, or two entries for one address conflict
 */
function checkEntries(texts, label) {
    /** @type {Map<string, string>} */
    const accessByEndpoint = new Map();

    validate.arrayOf('an array of brokers', (text, entryLabel) => {
        const { isDns, credentials, usesTls, ...endpoint } = parseEntry(text, entryLabel);
        const address = (isDns ? DNS_PREFIX : '') + endpointOf(endpoint);
        const access = JSON.stringify({ credentials, usesTls });

        if ((accessByEndpoint.get(address) ?? access) !== access) {
            throw new RangeError(
                `${label} lists ${address} twice, with different credentials or schemes`,
            );
        }
        accessByEndpoint.set(address, access);
    })(texts, label);
}

/**
 * Splits a comma-separated list into entries for the `brokers` option, skipping empty ones. The
 * drain has its own parser, and __test__/support/fixtures/broker-lists.json keeps the two alike.
 *
 * @param {string} text
 * @param {string} label - where the list came from, for error messages
 * @returns {string[]} the entries as written, including passwords
 * @throws {RangeError} if an entry is invalid. The message gives its 1-based position
 */
function readBrokerList(text, label) {
    const parts = text.split(',').map(part => part.replace(PADDING, ''));
    const texts = parts.filter(Boolean);

    parts.forEach((part, index) => part && parseEntry(part, `entry ${index + 1} of ${label}`));
    checkEntries(texts, label);
    return texts;
}

module.exports = { DNS_PREFIX, checkEntries, parseEntry, readBrokerList };
