// @ts-check
'use strict';

const { readEndpoint, readFlag } = require('./validate.js');

/** @typedef {Record<string, string | undefined>} Variables */
/** @typedef {{ host: string, port: number }} Endpoint */

/**
 * Makes the `clusterOptions` of index.d.ts.
 *
 * @template Manager, Options
 * @param {new (options?: Options) => Manager} ClusterManager
 * @returns {(env?: Variables, options?: Options) =>
 *     { cluster: Endpoint[] } | { clusterManagers: Manager[] }}
 */
function createClusterOptions(ClusterManager) {
    return function clusterOptions(env = process.env, options) {
        return isDisabled(env)
            ? { cluster: readCluster(env) }
            : { clusterManagers: [new ClusterManager(options)] };
    };
}

function isDisabled(/** @type {Variables} */ { DISABLE_CLUSTER_MANAGER: text }) {
    const disabled = readFlag(text, false);

    if (disabled === undefined) {
        const problem = `is ${JSON.stringify(text)}, which is neither 1/true/yes/on`;
        throw variableError('DISABLE_CLUSTER_MANAGER', `${problem} nor 0/false/no/off`);
    }
    return disabled;
}

/** There is no default. With a wrong one, a service would start, but get no calls. */
function readCluster(/** @type {Variables} */ { REDIS_CLUSTER: text = '' }) {
    const list = text.replace(/[\s,]+$/, '');

    if (list === '') {
        const problem = 'is empty. DISABLE_CLUSTER_MANAGER is on, so it must list the brokers';
        throw variableError('REDIS_CLUSTER', `${problem}, for example "10.0.0.5:6379,redis:6379"`);
    }
    return list.split(',').map(part => {
        const entry = part.trim();
        const endpoint = readEndpoint(entry);
        if (!endpoint) {
            const problem = `has the entry ${JSON.stringify(entry)}, which is not host:port`;
            throw variableError('REDIS_CLUSTER', `${problem} (IPv6 in brackets)`);
        }
        return endpoint;
    });
}

function variableError(/** @type {string} */ variable, /** @type {string} */ problem) {
    return Object.assign(new Error(`${variable} ${problem}`), { code: `ERR_${variable}` });
}

exports.createClusterOptions = createClusterOptions;
