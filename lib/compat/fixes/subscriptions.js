// @ts-check
'use strict';

// Fault:    a broker that is starting during `subscribe()` gets the handler twice, so each event
//           arrives twice. A broker that joins later gets only the last handler.
// Versions: up to 3.5.1. Nothing shows the version, and the fix does no harm to newer ones.
// Fix:      each queue gets each handler of its cluster once.

const { wrap } = require('../wrap.js');

/** The handlers of each cluster. @type {WeakMap<object, Set<unknown>>} */
const handlersByCluster = new WeakMap();

function apply(/** @type {import('../adapter.js').QueueAdapter} */ adapter) {
    const { cluster, queue } = adapter;
    const handlers = handlersByCluster.get(cluster) ?? new Set();
    /** By handler. @type {Map<unknown, Promise<unknown>>} */
    const subscribed = new Map();

    handlersByCluster.set(cluster, handlers);
    wrap(queue, 'subscribe', subscribe => async (channel, handler) => {
        if (!channel || (queue.subscriptionName ?? channel) !== channel) {
            // Core rejects this.
            await subscribe(channel, handler);
            return;
        }
        if (
            handler !== [...handlers].at(-1) &&
            !cluster.adapters.some(one => one.queue.subscription)
        ) {
            // Core repeats the last handler. So we missed a call while the cluster had no broker.
            handlers.clear();
        }
        for (const one of handlers.add(handler)) {
            if (!subscribed.has(one)) {
                // Core 3.x doubles a handler that comes while the first one is connecting.
                const [first] = subscribed.values();
                const isCurrent = () => subscribed.values().next().value === first;

                subscribed.set(
                    one,
                    first?.then(() => isCurrent() && subscribe(channel, one)) ??
                        subscribe(channel, one),
                );
            }
        }
        await Promise.all(subscribed.values());
    });
    wrap(queue, 'unsubscribe', unsubscribe => () => {
        subscribed.clear();
        if (!adapter.isClosing) {
            handlers.clear();
        }
        return unsubscribe();
    });
}

module.exports = { apply, needs: ['subscribe', 'unsubscribe'] };
