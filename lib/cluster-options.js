// @ts-check
'use strict';

const { parseEntry, readBrokerList } = require('./broker-entry.js');
const { DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS } = require('./options.js');
const { readFlag } = require('./validate.js');

/** @typedef {Record<string, string | undefined>} Variables */
/** @typedef {Partial<import('../index.js').RustUDPClusterManagerOptions>} Options */

/**
 * Makes the `clusterOptions` of index.d.ts.
 *
 * @template Manager
 * @param {new (options?: Options) => Manager} ClusterManager
 * @returns {(env?: Variables, options?: Options) => { clusterManagers: Manager[] }}
 */
function createClusterOptions(ClusterManager) {
    return function clusterOptions(env = process.env, options) {
        const isDisabled = readSwitch(env);
        const hasList = isDisabled ?? Boolean(env.REDIS_CLUSTER?.trim());
        if (!hasList) {
            return { clusterManagers: [new ClusterManager(options)] };
        }
        const brokers = readCluster(env);
        // Anybody who sends a heartbeat gets the login, without TLS. So a list for managed Redis does not listen unasked.
        const isManaged =
            options?.credentials ||
            brokers.some(entry => parseEntry(entry, 'REDIS_CLUSTER').usesTls);
        // Any other list may only be the fallback of a fleet. So heartbeats count until they are switched off.
        const defaultPort = isManaged ? undefined : DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS.port;
        const port = isDisabled ? undefined : (options?.port ?? defaultPort);

        return { clusterManagers: [new ClusterManager({ ...options, brokers, port })] };
    };
}

/** `undefined` if it is not set. */
function readSwitch(/** @type {Variables} */ { DISABLE_CLUSTER_MANAGER: text }) {
    const isOn = readFlag(text, false);

    if (isOn === undefined) {
        const problem = `is ${JSON.stringify(text)}, which is neither 1/true/yes/on`;
        throw variableError('DISABLE_CLUSTER_MANAGER', `${problem} nor 0/false/no/off`);
    }
    return text?.trim() ? isOn : undefined;
}

/** There is no default. With a wrong one, a service would start, but get no calls. */
function readCluster(/** @type {Variables} */ { REDIS_CLUSTER: text = '' }) {
    if (/^[\s,]*$/.test(text)) {
        const problem = 'is empty. It must list the brokers';
        throw variableError('REDIS_CLUSTER', `${problem}, for example "10.0.0.5:6379,redis:6379"`);
    }
    try {
        return readBrokerList(text, 'REDIS_CLUSTER');
    } catch (error) {
        throw Object.assign(/** @type {Error} */ (error), { code: 'ERR_REDIS_CLUSTER' });
    }
}

function variableError(/** @type {string} */ variable, /** @type {string} */ problem) {
    return Object.assign(new Error(`${variable} ${problem}`), { code: `ERR_${variable}` });
}

exports.createClusterOptions = createClusterOptions;
