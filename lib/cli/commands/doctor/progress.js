'use strict';

// Tells a queue whose consumers are busy from one where no handler finishes. A finished handler
// frees a slot, and its consumer then takes some broker's oldest message.

const { createHash } = require('node:crypto');
const { setTimeout: sleep } = require('node:timers/promises');

const { Connection } = require('../../fleet/connection.js');
const { warning } = require('../../fleet/problems.js');

/** @typedef {import('../../fleet/broker.js').ObservedBroker} ObservedBroker */
/** @typedef {import('./checks.js').Outcome} Outcome */

const WATCH_MS = 5000;

/**
 * Watches the queues that have a consumer at its limit. Long jobs look just like a deadlock, so
 * this only ever warns.
 *
 * @param {import('./checks.js').Facts} facts
 * @returns {AsyncGenerator<Outcome>}
 */
async function* checkProgress({ observer: { fleet }, settings, snapshot }) {
    const keys = new Map(fleet.queues.map(key => [fleet.nameOf(key), key]));
    const busy = snapshot.problems
        .filter(({ code }) => code === 'concurrencyLimit')
        .flatMap(({ subject = '' }) => keys.get(subject) ?? []);
    const watches = [...fleet.brokers.values()]
        .filter(({ reading, state }) => busy.length > 0 && reading.pingMs && state !== 'lost')
        .map(broker =>
            watch(broker, busy, settings.access).catch(({ message }) => {
                throw new Error(`${broker.address} ${message}`);
            }),
        );

    try {
        const brokers = await Promise.all(watches);

        for (const key of busy) {
            const moves = brokers.flatMap(hasMoved => hasMoved.get(key) ?? []);

            if (moves.length > 0 && !moves.includes(true)) {
                const message = `has waiting messages, and no handler finished in ${WATCH_MS / 1000} seconds`;

                yield warning('noProgress', message, fleet.nameOf(key));
            }
        }
    } catch (error) {
        yield `cannot tell whether handlers finish: ${/** @type {Error} */ (error).message}`;
    }
}

/**
 * @param {ObservedBroker} broker
 * @param {string[]} keys
 * @param {import('../../options.js').Settings['access']} access
 * @returns {Promise<Map<string, boolean>>} for each queue that has messages on this broker, whether
 *     the oldest one was taken
 */
async function watch({ endpoint }, keys, access) {
    const connection = await Connection.open(endpoint, access);
    const { execute } = connection;
    // Messages can be large, so only one is in memory at a time.
    const readOldest = async (/** @type {string[]} */ queues) => {
        const digests = new Map();

        for (const key of queues) {
            // A consumer at its limit leaves due messages where they are.
            const packet =
                (await execute('LINDEX', key, -1)) ??
                (await execute('ZRANGEBYSCORE', `${key}:delayed`, 0, Date.now(), 'LIMIT', 0, 1))[0];

            digests.set(key, packet && createHash('sha256').update(packet).digest('hex'));
        }
        return digests;
    };

    try {
        const before = await readOldest(keys);
        const waiting = keys.filter(key => before.get(key));

        await sleep(WATCH_MS);
        const after = await readOldest(waiting);

        return new Map(waiting.map(key => [key, after.get(key) !== before.get(key)]));
    } finally {
        connection.close();
    }
}

exports.checkProgress = checkProgress;
