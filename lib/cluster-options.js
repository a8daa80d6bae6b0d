'use strict';

// Implements `clusterOptions()`, which configures a manager from environment variables.

const { parseEntry, readBrokerList } = require('./discovery/broker-entry.js');
const { MANAGER_CHECKS, VARIABLES } = require('./options.js');
const { mismatch, readFlag } = require('./util/validate.js');
const { withErrorCode } = require('./util/codes.js');

/** @typedef {Record<string, string | undefined>} Variables */
/** @typedef {'DISABLE_CLUSTER_MANAGER' | 'IMQ_AT_LEAST_ONCE'} Switch */
/** @typedef {import('../index.js').RustUDPClusterManagerOptions} Options */

/**
 * Creates the `clusterOptions` function for a manager class. It's documented in index.d.ts.
 *
 * @template Manager
 * @param {new (options?: Options) => Manager} ClusterManager
 * @returns {(options?: Options, env?: Variables) => { clusterManagers: [Manager] }}
 */
function createClusterOptions(ClusterManager) {
    return function clusterOptions(given = {}, env = process.env) {
        if (typeof given !== 'object' || Array.isArray(given)) {
            throw new TypeError(mismatch('options', 'an object', given));
        }
        const atLeastOnce = readSwitch(env, 'IMQ_AT_LEAST_ONCE');
        const concurrency = readConcurrency(env);
        const options = {
            ...given,
            atLeastOnce: given?.atLeastOnce ?? atLeastOnce,
            concurrency: given?.concurrency ?? concurrency,
            [VARIABLES]: env,
        };
        const isDisabled = readSwitch(env, 'DISABLE_CLUSTER_MANAGER');
        if (!hasList(env)) {
            return { clusterManagers: [new ClusterManager(options)] };
        }
        const brokers = readRedisCluster(env);
        // With a managed Redis, anyone who sent us a heartbeat could receive the credentials,
        // possibly in plain text. So the list can only mean "just these brokers".
        const isManaged =
            options.credentials ||
            brokers.some(entry => parseEntry(entry, 'REDIS_CLUSTER').usesTls);
        const port = isDisabled ? undefined : options.port;

        // Any other list may also be a leftover, in a fleet that sends heartbeats.
        if (!isDisabled && !isManaged && port === undefined) {
            throw variableError(
                'DISABLE_CLUSTER_MANAGER',
                'must be set along with REDIS_CLUSTER. Set DISABLE_CLUSTER_MANAGER=1 to use only ' +
                    'that list, or DISABLE_CLUSTER_MANAGER=0 to use only heartbeats',
            );
        }
        return { clusterManagers: [new ClusterManager({ ...options, brokers, port })] };
    };
}

/** Whether these variables give the manager a broker list. */
function hasList(/** @type {Variables} */ env) {
    return readSwitch(env, 'DISABLE_CLUSTER_MANAGER') ?? Boolean(env.REDIS_CLUSTER?.trim());
}

/** Reads an on/off variable. Returns `undefined` if it's unset or empty. */
function readSwitch(/** @type {Variables} */ env, /** @type {Switch} */ variable) {
    const text = env[variable];
    const isOn = readFlag(text, false);

    if (isOn === undefined) {
        throw variableError(variable, 'must be 1/true/yes/on or 0/false/no/off');
    }
    return text?.trim() ? isOn : undefined;
}

/** Reads IMQ_CONCURRENCY. Returns `undefined` if it's unset or empty. */
function readConcurrency(/** @type {Variables} */ env) {
    const text = env.IMQ_CONCURRENCY?.trim();

    if (!text) {
        return undefined;
    }
    try {
        MANAGER_CHECKS.concurrency(/^\d+$/.test(text) ? Number(text) : text, 'IMQ_CONCURRENCY');
    } catch (error) {
        throw withErrorCode(/** @type {Error} */ (error), 'ERR_IMQ_CONCURRENCY');
    }
    return Number(text);
}

/**
 * Reads the entries in REDIS_CLUSTER. There's deliberately no default: a service on the wrong
 * broker would start normally but never receive a call.
 */
function readRedisCluster(/** @type {Variables} */ { REDIS_CLUSTER: text = '' }) {
    if (/^[\s,]*$/.test(text)) {
        const problem = 'is empty. It must list the brokers';
        throw variableError('REDIS_CLUSTER', `${problem}, for example "10.0.0.5:6379,redis:6379"`);
    }
    try {
        return readBrokerList(text, 'REDIS_CLUSTER');
    } catch (error) {
        throw withErrorCode(/** @type {Error} */ (error), 'ERR_REDIS_CLUSTER');
    }
}

/** @type {(variable: Switch | 'REDIS_CLUSTER', problem: string) => Error} */
function variableError(variable, problem) {
    return withErrorCode(new Error(`${variable} ${problem}`), `ERR_${variable}`);
}

module.exports = { createClusterOptions, hasList };
