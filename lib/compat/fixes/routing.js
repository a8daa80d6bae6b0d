// @ts-check
'use strict';

// Fault:    core picks brokers in turn, also those that are full, slow or hung. A message that a
//           broker refuses is dropped.
// Versions: all.
// Fix:      core makes the packet, and `lib/routing/` decides where it goes.

const { now } = require('../../time.js');
const { QueueAdapter } = require('../adapter.js');

/** @import { Message } from '../../routing/types.js' */

/** One `send` for each cluster: all its queues make the same packets. @type {WeakMap<object, Function>} */
const sends = new WeakMap();

function apply(/** @type {QueueAdapter} */ { cluster, queue }) {
    if (!sends.has(cluster)) {
        // Only `send` sees our writer. The real one is shared with other clusters.
        const writer = new RoutingWriter(cluster.transport.sender);

        sends.set(cluster, queue.send.bind(Object.create(queue, { writer: { value: writer } })));
    }
    Object.defineProperty(queue, 'send', {
        configurable: true,
        value: sends.get(cluster),
        writable: true,
    });
    // Queues have `drain` from core 3.7. Before that, `available` matters only to `send`.
    if ('drain' in queue) {
        Object.defineProperty(queue, 'available', { configurable: true, get: isAvailable });
    }
}

/**
 * From core 3.9, this decides which broker gets an event.
 *
 * @this {import('../adapter.js').Queue}
 */
function isAvailable() {
    const adapter = QueueAdapter.of(this);

    // As in core, a queue without a writer connects with its first message.
    return (
        adapter?.cluster.transport.router.balancer.isHealthy(adapter, now()) ||
        (!this.writer && !adapter?.isLeaving)
    );
}

/** The three commands of core's `send`. */
class RoutingWriter {
    #sender;
    /** A delayed message between its ZADD and its SET. */
    #scheduled = { score: 0, key: '', packet: '' };

    constructor(/** @type {import('../transport.js').RedisTransport['sender']} */ sender) {
        this.#sender = sender;
    }

    /** @type {(key: string, packet: string, callback: Message['callback']) => void} */
    lpush(key, packet, callback) {
        this.#sender.send({ callback, key, packet }, now());
    }

    /** @type {(key: string, score: number, packet: string, callback: Message['callback']) => void} */
    zadd(key, score, packet, callback) {
        this.#scheduled = { score, key: key.replace(/:delayed$/, ''), packet };
        // Core calls `set` from here. Both go to the same broker.
        callback(null);
    }

    /** @type {(timerKey: string, ...rest: any[]) => Promise<void>} */
    async set(timerKey, ...rest) {
        const { score, key, packet } = this.#scheduled;
        const delay = { dueAt: now() + score - Date.now(), score, timerKey };

        this.#sender.send({ callback: rest.at(-1), delay, key, packet }, now());
    }
}

/** What core's `send` needs of a writer, and ours does not have. */
function unsupported(/** @type {import('../adapter.js').Queue} */ { send }) {
    const names = [...String(send).matchAll(/\bwriter\s*\??\.(\w+)/g)].map(([, name]) => name);

    return names
        .filter(name => !(name in RoutingWriter.prototype))
        .map(name => `send() without writer.${name}`);
}

module.exports = { apply, needs: ['send', 'writer'], unsupported };
