// @ts-check
'use strict';

const { readFileSync } = require('node:fs');
const { InvalidArgumentError } = require('commander');

const { readBrokerList } = require('../lib/broker-entry.js');
const { endpointOf } = require('../lib/server.js');
const { readEndpoint, readFlag } = require('../lib/validate.js');

/** @typedef {Record<string, string | undefined>} Variables */
/** @typedef {import('./fleet/connection.js').Endpoint} Endpoint */

/**
 * The options of a command. index.js describes them, and says which command has which.
 *
 * @typedef {{
 *     access: import('./fleet/connection.js').Access, endpoints: Endpoint[], http: Endpoint,
 *     port: number, prefix: string, name?: string, keyFile?: string, queue?: string, id?: string,
 *     brokers: number, limit: number, expect?: number, wait?: number, events?: boolean, json?: boolean,
 *     list?: { entries: string[], origin: string }, listens: boolean, download?: boolean,
 *     queues?: boolean, safeDelivery?: boolean,
 * }} Settings
 */

/** An argument or a variable is wrong. The message names it. */
class UsageError extends Error {}

function integer(/** @type {number} */ min, /** @type {number} */ max) {
    return (/** @type {string} */ text) => {
        if (!/^\d+$/.test(text) || Number(text) < min || Number(text) > max) {
            throw new InvalidArgumentError(`Expected a whole number from ${min} to ${max}.`);
        }
        return Number(text);
    };
}

function endpoint(/** @type {string} */ text) {
    const parsed = readEndpoint(text);
    if (!parsed) {
        throw new InvalidArgumentError('Expected HOST:PORT.');
    }
    return parsed;
}

function endpoints(/** @type {string} */ text, /** @type {Endpoint[]} */ earlier = []) {
    return [...earlier, endpoint(text)];
}

/**
 * Where the brokers come from. With a list, only `--port` makes a command listen for heartbeats, too.
 *
 * @param {{ brokers?: string, endpoints?: Endpoint[] }} options
 * @param {boolean} hasPort
 * @param {Variables} env
 * @returns {Pick<Settings, 'list' | 'listens'>}
 * @throws {UsageError}
 */
function readSources({ brokers, endpoints: named = [] }, hasPort, env) {
    const [origin, text] =
        brokers === undefined ? ['REDIS_CLUSTER', listVariable(env)] : ['--brokers', brokers];
    /** @type {Record<string, string[]>} */
    const lists = {};

    try {
        if (text !== undefined) {
            lists[origin] = readBrokerList(text, origin);
        }
        if (named.length > 0 && !hasPort) {
            lists['the arguments'] = readBrokerList(named.map(endpointOf).join(), 'the arguments');
        }
    } catch (/** @type {any} */ error) {
        throw new UsageError(error.message);
    }
    const entries = [...new Set(Object.values(lists).flat())];

    return entries.length > 0
        ? { list: { entries, origin: Object.keys(lists).join(' and ') }, listens: hasPort }
        : { listens: true };
}

/** `REDIS_CLUSTER`, if services with these variables use it. */
function listVariable(
    /** @type {Variables} */ { DISABLE_CLUSTER_MANAGER: flag, REDIS_CLUSTER: text = '' },
) {
    const isUsed = readFlag(flag, text.trim() !== '');

    if (isUsed === undefined) {
        throw new UsageError(`DISABLE_CLUSTER_MANAGER must be 1 or 0, got "${flag}"`);
    }
    return isUsed ? text : undefined;
}

/**
 * @param {{ username?: string, passwordFile?: string, tls?: boolean }} options
 * @param {Variables} env
 * @throws {UsageError}
 */
function readAccess({ passwordFile: file, tls, username }, env) {
    return {
        username: username ?? env.REDIS_USERNAME,
        password: file === undefined ? env.REDIS_PASSWORD : read(file, '--password-file').trim(),
        tls: readTls(tls, env),
    };
}

/**
 * Reads the variables for TLS of `@imqueue/core` 3.5 and newer.
 *
 * @returns {object | undefined} `undefined` to connect without TLS
 */
function readTls(/** @type {boolean | undefined} */ isAsked, /** @type {Variables} */ env) {
    const file = (/** @type {string} */ name) => env[name] && read(env[name], name);
    const isOn = readFlag(env.IMQ_REDIS_TLS, false);

    if (isOn === undefined) {
        throw new UsageError(`IMQ_REDIS_TLS must be 1 or 0, got "${env.IMQ_REDIS_TLS}"`);
    }
    if (!isAsked && env.IMQ_REDIS_TLS && !isOn) {
        return undefined;
    }
    const files = {
        ca: file('IMQ_REDIS_TLS_CA_FILE'),
        cert: file('IMQ_REDIS_TLS_CERT_FILE'),
        key: file('IMQ_REDIS_TLS_KEY_FILE'),
    };
    if (!isAsked && !isOn && !Object.values(files).some(Boolean)) {
        return undefined;
    }
    return {
        ...files,
        passphrase: env.IMQ_REDIS_TLS_KEY_PASSPHRASE,
        rejectUnauthorized: readFlag(env.IMQ_REDIS_TLS_REJECT_UNAUTHORIZED, true) ?? true,
        ...(env.IMQ_REDIS_TLS_SERVERNAME && { servername: env.IMQ_REDIS_TLS_SERVERNAME }),
    };
}

function read(/** @type {string} */ file, /** @type {string} */ label) {
    try {
        return readFileSync(file, 'utf8');
    } catch (/** @type {any} */ error) {
        throw new UsageError(`${label}: cannot read ${file} (${error.code})`);
    }
}

module.exports = { UsageError, endpoint, endpoints, integer, readAccess, readSources };
