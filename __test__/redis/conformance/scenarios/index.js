'use strict';

/**
 * @typedef {object} Scenario
 * @property {(world: import('../world.js').World, ...brokers: object[]) => Promise<void>} run
 * @property {number} [brokers] - the initial fleet size; 2 by default
 * @property {string[]} [args] - arguments for each Redis server
 * @property {object} [manager] - manager options
 * @property {Record<string, string>} [env] - environment variables
 * @property {number} [inFlight] - how many messages may be lost with a connection; none by default
 * @property {number} [settleTimeout] - how long to wait for each missing message at the end, in ms
 * @property {boolean} [control] - false if there's no useful comparison with core's manager
 */

/** @type {Record<string, Scenario>} */
exports.SCENARIOS = {
    // These go first because one of them takes a minute.
    ...require('./stock-peers.js'),
    ...require('./outages.js'),
    ...require('./lagging-subscribers.js'),
    ...require('./stalled-reads.js'),
    ...require('./backlogs.js'),
    ...require('./leases.js'),
    ...require('./in-flight-calls.js'),
    ...require('./dead-letters.js'),
    ...require('./stored-data.js'),
    ...require('./failing-handlers.js'),
    ...require('./stuck-handlers.js'),
    ...require('./limits.js'),
    ...require('./oversized-input.js'),
    ...require('./permissions.js'),
    ...require('./services.js'),
    ...require('./connections.js'),
    ...require('./membership.js'),
    ...require('./unusable.js'),
    ...require('./routing.js'),
    ...require('./redelivery.js'),
    ...require('./jobs.js'),
    ...require('./full-outbox.js'),
    ...require('./job-recipes.js'),
    ...require('./with-retries.js'),
    ...require('./send-and-confirm.js'),
    ...require('./bad-keys.js'),
    ...require('./one-queue.js'),
    ...require('./events.js'),
    ...require('./event-copies.js'),
    ...require('./busy-process.js'),
    ...require('./fleet-cost.js'),
    ...require('./flow-control.js'),
    ...require('./pace.js'),
    ...require('./unreturned-work.js'),
    ...require('./interruptions.js'),
    ...require('./lists.js'),
    ...require('./credentials.js'),
    ...require('./renewals.js'),
    ...require('./failover.js'),
    ...require('./idle-senders.js'),
    ...require('./slow-links.js'),
    ...require('./processes.js'),
    ...require('./host-process.js'),
    ...require('./signals.js'),
    ...require('./shutdowns.js'),
    ...require('./short-scripts.js'),
    ...require('./listener-results.js'),
    ...require('./finished-jobs.js'),
    ...require('./late-calls.js'),
    ...require('./core-options.js'),
    ...require('./tls.js'),
    ...require('./security.js'),
    ...require('./other-cores.js'),
};
