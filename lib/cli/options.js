'use strict';

const { InvalidArgumentError } = require('commander');

const { checkEntries, parseEntry, readBrokerList } = require('../discovery/broker-entry.js');
const { loadBinding } = require('../native/load.js');
const { readVariables } = require('../transport/tls.js');
const { readEndpoint, readFlag } = require('../util/validate.js');

/** @typedef {Record<string, string | undefined>} Variables */
/** @typedef {import('./fleet/connection.js').Endpoint} Endpoint */
/** @typedef {import('../discovery/broker-entry.js').Entry} Entry */

/**
 * A command's options. See index.js for what each one means and which commands accept it.
 *
 * @typedef {{
 *     access: import('./fleet/connection.js').Access, endpoints: Endpoint[], http: Endpoint,
 *     port: number, prefix: string, name?: string, keyFile?: string, queue?: string, id?: string,
 *     brokers: number, limit: number, expect?: number, wait?: number, events?: boolean,
 *     json?: boolean, list?: { entries: Entry[], origin: string }, mustBeAnnounced?: Entry[],
 *     listens: boolean, download?: boolean, queues?: boolean, atLeastOnce?: boolean,
 *     all?: boolean,
 * }} Settings
 */

/** An invalid argument or environment variable. The message says which one. */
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
 * Rejects a URL given as a queue name. It's probably a broker with a missing comma, and echoing it
 * would reveal its password.
 */
function queueName(/** @type {string} */ text) {
    if (/rediss?:\/\//i.test(text)) {
        throw new InvalidArgumentError('Expected a queue name. Separate brokers with commas.');
    }
    return text;
}

/**
 * Strips argument values from Commander's error messages, since any of them could be a misplaced
 * secret. Only the option's name or the argument's position remains.
 *
 * @param {string} message
 * @param {string[]} args - the command-line arguments
 */
function withoutValues(message, args) {
    const locate = (/** @type {string} */ text) => {
        const [flag] = /^--[a-z][a-z-]{0,30}(?==|$)/i.exec(text) ?? [];
        return flag ? `'${flag}'` : `in argument ${args.indexOf(text) + 1}`;
    };

    return message
        .replace(/^(error: option '[^']*') argument '.*' is invalid/s, '$1 has an invalid value')
        .replace(
            /^error: command-argument value '(.*)' is invalid for argument '[^']*'/s,
            (_, text) => `error: invalid value ${locate(text)}`,
        )
        .replace(/(?<=^error: too many arguments.*? but got \d+): .*/s, '.\n')
        .replace(/(?<=^error: unknown (?:option|command) )'(.*)'/s, (_, text) => locate(text));
}

/**
 * Decides whether brokers come from a list, heartbeats or both. Given a list, a command only
 * listens for heartbeats if `--port` is also set.
 *
 * @param {string | undefined} brokers - the value of `--brokers`
 * @param {string[]} named - the brokers passed to `doctor` as positional arguments
 * @param {boolean} hasPort
 * @param {Variables} env
 * @returns {Pick<Settings, 'list' | 'listens' | 'mustBeAnnounced'>}
 * @throws {UsageError}
 */
function readSources(brokers, named, hasPort, env) {
    const [origin, text] =
        brokers === undefined ? ['REDIS_CLUSTER', listVariable(env)] : ['--brokers', brokers];
    /** @type {Record<string, Entry[]>} */
    const lists = {};
    let namedEntries;

    try {
        const listed = text === undefined ? [] : readBrokerList(text, origin);

        if (listed.length > 0) {
            lists[origin] = listed.map(entry => parseEntry(entry, origin));
        }
        namedEntries = named.map((entry, index) => parseEntry(entry, `address ${index + 1}`));
        if (named.length > 0) {
            checkEntries([...listed, ...named], 'the list of brokers');
        }
    } catch (/** @type {any} */ error) {
        throw new UsageError(error.message);
    }
    const mustBeAnnounced = hasPort ? namedEntries : [];
    const dnsEntry = mustBeAnnounced.find(({ isDns }) => isDns);

    if (dnsEntry) {
        throw new UsageError(
            `With --port, each argument must be one broker. Pass ${dnsEntry.shown} to --brokers`,
        );
    }
    if (named.length > 0 && !hasPort) {
        lists['the arguments'] = namedEntries;
    }
    const byText = new Map(
        Object.values(lists)
            .flat()
            .map(entry => [entry.shown, entry]),
    );
    const list = { entries: [...byText.values()], origin: Object.keys(lists).join(' and ') };

    return byText.size > 0
        ? { list, listens: hasPort, mustBeAnnounced }
        : { listens: true, mustBeAnnounced };
}

/** Returns `REDIS_CLUSTER` if a service with the same environment would use it. */
function listVariable(
    /** @type {Variables} */ { DISABLE_CLUSTER_MANAGER: flag, REDIS_CLUSTER: text = '' },
) {
    const isUsed = readFlag(flag, text.trim() !== '');

    if (isUsed === undefined) {
        throw new UsageError('DISABLE_CLUSTER_MANAGER must be 1 or 0');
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
        password: file === undefined ? env.REDIS_PASSWORD : readPassword(file),
        tls: readTls(tls, env),
    };
}

/** `--tls` overrides IMQ_REDIS_TLS. */
function readTls(/** @type {boolean | undefined} */ isForced, /** @type {Variables} */ env) {
    try {
        return readVariables(isForced ? { ...env, IMQ_REDIS_TLS: '1' } : env);
    } catch (/** @type {any} */ error) {
        throw new UsageError(error.message);
    }
}

function readPassword(/** @type {string} */ file) {
    try {
        return loadBinding().readPasswordFile(file);
    } catch (/** @type {any} */ error) {
        throw new UsageError(`--password-file: ${error.message}`);
    }
}

module.exports = {
    UsageError,
    endpoint,
    endpoints,
    integer,
    queueName,
    readAccess,
    readSources,
    withoutValues,
};
