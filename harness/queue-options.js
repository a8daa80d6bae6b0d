'use strict';

// The setups that the benchmarks compare. They all use a fixed list of brokers.

const { RustUDPClusterManager } = require('../index.js');
const { silentLogger } = require('./helpers.js');

/**
 * The fastest options of core and rpc that keep all of their features. Older versions ignore them.
 * `readBatchSize` has no effect with `safeDelivery`.
 */
const TUNED = { echoRequest: false, readBatchSize: 64, watcherPresence: 'key' };

/** `manager` holds the options for our manager. If it's omitted, core delivers the messages. */
const SUBJECTS = {
    'core alone': {},
    'core alone, tuned': { queue: TUNED },
    'core alone, with `safeDelivery`': { safeDelivery: true },
    'this package': { manager: {} },
    'this package, tuned': { manager: {}, queue: TUNED },
    'this package, with `atLeastOnce`': {
        manager: { atLeastOnce: true },
    },
};

/**
 * Returns the options for a service or client, with a new manager each time.
 *
 * @param {{ manager?: object, queue?: object, safeDelivery?: boolean }} subject
 * @param {{ host: string, port: number }[]} brokers
 */
function queueOptions({ manager, queue, safeDelivery = false }, brokers) {
    if (!manager) {
        return {
            ...queue,
            cluster: brokers.map(({ host, port }) => ({ host, port })),
            logger: silentLogger,
            safeDelivery,
        };
    }
    const addresses = brokers.map(({ host, port }) => `${host}:${port}`);
    const clusterManagers = [
        new RustUDPClusterManager({ ...manager, brokers: addresses, logger: silentLogger }),
    ];

    return { ...queue, clusterManagers, logger: silentLogger, safeDelivery };
}

module.exports = { SUBJECTS, TUNED, queueOptions };
