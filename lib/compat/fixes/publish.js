// @ts-check
'use strict';

// Fault:    an event goes to all brokers, and `publish()` fails or hangs if one of them does.
// Versions: up to 3.8. From 3.9, an event goes to one broker that is `available`.
// Fix:      `publish()` succeeds with the first broker that takes the event.

const { wrap } = require('../wrap.js');

/** @typedef {import('../adapter.js').QueueAdapter} QueueAdapter */

/** @typedef {Map<QueueAdapter, () => Promise<void>>} Writes */

/**
 * The event that a cluster is handing to its queues right now. It does that without an `await`.
 *
 * @type {{ cluster: object, data: unknown, result: Promise<void>, writes: Writes } | undefined}
 */
let current;

function apply(/** @type {QueueAdapter} */ adapter) {
    const { cluster, queue } = adapter;

    wrap(queue, 'publish', publish => (data, ...args) => {
        if (current?.cluster !== cluster || current.data !== data || current.writes.has(adapter)) {
            const writes = new Map();

            current = { cluster, data, result: firstSuccess(writes), writes };
        }
        if (adapter.isManaged && !adapter.isClosing) {
            adapter.openWriter();
        }
        // At once, since the caller may change `data`. A leaving broker is only the fallback.
        const written = adapter.isLeaving
            ? undefined
            : cluster.transport.track(adapter, publish(data, ...args));

        current.writes.set(adapter, () => written ?? publish(data, ...args));
        return current.result;
    });
}

async function firstSuccess(/** @type {Writes} */ writes) {
    // By then, the cluster has called all its queues.
    await Promise.resolve();
    current = undefined;
    const all = [...writes];
    const staying = all.filter(([adapter]) => !adapter.isLeaving);

    try {
        await Promise.any((staying.length > 0 ? staying : all).map(([, write]) => write()));
    } catch (/** @type {any} */ error) {
        throw error.errors[0];
    }
}

module.exports = { apply, needs: ['publish'] };
