// @ts-check
'use strict';

// The exported function `clusterOptions`, which sets a manager up from environment variables.

const { parseEntry, readBrokerList } = require('./discovery/broker-entry.js');
const { DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS } = require('./options.js');
const { readFlag } = require('./util/validate.js');
const { withErrorCode } = require('./util/codes.js');

/** @typedef {Record<string, string | undefined>} Variables */
/** @typedef {Partial<import('../index.js').RustUDPClusterManagerOptions>} Options */

/**
 * Creates the function `clusterOptions` for a manager class. index.d.ts documents that function.
 *
 * @template Manager
 * @param {new (options?: Options) => Manager} ClusterManager
 * @returns {(env?: Variables, options?: Options) => { clusterManagers: Manager[] }}
 */
function createClusterOptions(ClusterManager) {
    return function clusterOptions(env = process.env, options) {
        const isDisabled = readDisableFlag(env);
        const hasList = isDisabled ?? Boolean(env.REDIS_CLUSTER?.trim());
        if (!hasList) {
            return { clusterManagers: [new ClusterManager(options)] };
        }
        const brokers = readRedisCluster(env);
        // Anybody who sends a heartbeat could get the login, and without TLS. So with a list for a
        // managed Redis, the manager listens for heartbeats only if `options` has a port.
        const isManaged =
            options?.credentials ||
            brokers.some(entry => parseEntry(entry, 'REDIS_CLUSTER').usesTls);
        // Any other list may be just the fallback for a fleet that sends heartbeats. So the manager
        // also listens, unless DISABLE_CLUSTER_MANAGER is on.
        const defaultPort = isManaged ? undefined : DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS.port;
        const port = isDisabled ? undefined : (options?.port ?? defaultPort);

        return { clusterManagers: [new ClusterManager({ ...options, brokers, port })] };
    };
}

/** Whether DISABLE_CLUSTER_MANAGER is on. `undefined` if that variable is missing or empty. */
function readDisableFlag(/** @type {Variables} */ { DISABLE_CLUSTER_MANAGER: text }) {
    const isOn = readFlag(text, false);

    if (isOn === undefined) {
        const problem = `is ${JSON.stringify(text)}, which is neither 1/true/yes/on`;
        throw variableError('DISABLE_CLUSTER_MANAGER', `${problem} nor 0/false/no/off`);
    }
    return text?.trim() ? isOn : undefined;
}

/**
 * The entries of REDIS_CLUSTER. The variable has no default: with a wrong broker, a service would
 * start, but would get no calls.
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

/** @type {(variable: 'DISABLE_CLUSTER_MANAGER' | 'REDIS_CLUSTER', problem: string) => Error} */
function variableError(variable, problem) {
    return withErrorCode(new Error(`${variable} ${problem}`), `ERR_${variable}`);
}

exports.createClusterOptions = createClusterOptions;
