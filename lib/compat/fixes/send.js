// @ts-check
'use strict';

// Fault:    core sends to brokers that it is not connected to, and these messages are lost. After
//           `destroy()`, the reply of a running handler starts the queue again, which then takes
//           messages and drops them.
// Versions: 2.x always; 3.x if no broker is connected.
// Fix:      a message goes to a connected broker, or waits for one. A late reply opens only a writer.

const { randomUUID } = require('node:crypto');

const { after, now, sleep } = require('../../time.js');
const { isReplyQueue } = require('../adapter.js');
const { wrap } = require('../wrap.js');

/** @typedef {import('../adapter.js').QueueAdapter} QueueAdapter */
/** @typedef {[to: string, message: unknown, delay?: number, onError?: (error: Error) => void]} Arguments */

/** How long a message waits for a broker. Core 3.x has the same variable and default. */
const SEND_TIMEOUT_MS = Number(process.env.IMQ_SEND_INIT_TIMEOUT) || 30_000;
const POLL_MS = 5;
/** How long the first call of a new client waits until it reads all brokers. */
const CLIENT_CONNECT_MS = 250;
/** Redis usually exits right after its `down`. If it still runs after this time, it is better than no broker. */
const LEAVING_GRACE_MS = 3000;
/** How long the writer of a late reply stays open. */
const LINGER_MS = 1000;

/** @type {WeakMap<object, Sender>} */
const senders = new WeakMap();

function apply(/** @type {QueueAdapter} */ adapter) {
    const { cluster, queue } = adapter;
    const sender = senders.get(cluster) ?? new Sender(cluster, queue.send);

    senders.set(cluster, sender);
    wrap(
        queue,
        'send',
        () =>
            (...args) =>
                sender.send(adapter, /** @type {Arguments} */ (args)),
    );
    wrap(
        queue,
        'destroy',
        destroy =>
            (...args) =>
                destroy(...args).finally(() => adapter.isRemoved || sender.destroyed.add(adapter)),
    );
    if (cluster.startsItself) {
        // Core does not know of that start. The queue gets its listeners first.
        Promise.resolve().then(() => adapter.isClosing || adapter.needsWriter || start(adapter));
    }
}

/** Sends the messages of one cluster. */
class Sender {
    #cluster;
    #cancelLinger = () => {};
    #isNew = true;
    #route;
    /** Oldest first. @type {Set<{ adapter: QueueAdapter, args: Arguments, deadline: number, resolve(id: unknown): void }>} */
    #waiting = new Set();
    /** The queues that the application has destroyed. @type {Set<QueueAdapter>} */
    destroyed = new Set();

    /**
     * @param {import('../adapter.js').Cluster} cluster
     * @param {(...args: Arguments) => Promise<string>} route - the `send` of routing.js
     */
    constructor(cluster, route) {
        this.#route = route;
        this.#cluster = cluster;
        after(CLIENT_CONNECT_MS, () => (this.#isNew = false));
    }

    /**
     * @param {QueueAdapter} adapter - the choice of core
     * @param {Arguments} args
     */
    send(adapter, args) {
        if (this.#waiting.size === 0 && this.#prepare(adapter)) {
            return this.#route(...args);
        }
        return new Promise(resolve => {
            // The caller may change its object while we wait.
            args[1] = JSON.parse(JSON.stringify(args[1]) ?? 'null');
            this.#waiting.add({ adapter, args, deadline: now() + SEND_TIMEOUT_MS, resolve });
            if (this.#waiting.size === 1) {
                this.#flush();
            }
        });
    }

    async #flush() {
        for (const message of this.#waiting) {
            const { adapter, args, deadline, resolve } = message;
            let isReady;

            while (
                !(isReady = this.#prepare(adapter)) &&
                now() < deadline &&
                !this.#cluster.isDetached
            ) {
                await sleep(POLL_MS, { ref: true });
            }
            this.#waiting.delete(message);
            if (isReady) {
                resolve(this.#route(...args));
            } else {
                this.#fail(adapter, args, resolve);
            }
        }
    }

    /** Core's `cleanup` would delete a reply that reaches a broker before the reader of its client. */
    #isClientConnecting(/** @type {QueueAdapter} */ { queue }) {
        return (
            this.#isNew &&
            !this.#cluster.isDetached &&
            isReplyQueue(queue.name) &&
            this.#cluster.adapters.some(one => one.queue.reader?.status.startsWith('connect'))
        );
    }

    /** Opens what is missing. Returns whether the router has a broker now. */
    #prepare(/** @type {QueueAdapter} */ preferred) {
        const { adapters, isDetached } = this.#cluster;

        if (this.#isClientConnecting(preferred)) {
            return false;
        }
        if (isDetached) {
            this.#linger();
        }
        if (preferred.needsWriter && adapters[0]?.isAvailable) {
            return true;
        }
        adapters.forEach(connect);
        return adapters.some(
            one =>
                isDetached ||
                (one.isConnected && now() - (one.leavingSince ?? -Infinity) > LEAVING_GRACE_MS),
        );
    }

    /** After `destroy()`, the writers stay open for as long as late replies come. */
    #linger() {
        const destroyed = [...this.destroyed];

        destroyed.forEach(adapter => adapter.joinCluster());
        this.#cancelLinger();
        this.#cancelLinger = after(LINGER_MS, () =>
            destroyed.forEach(one => one.isClosing && one.queue.destroyWriter()),
        );
    }

    /**
     * @param {QueueAdapter} adapter
     * @param {Arguments} args
     * @param {(id: unknown) => void} resolve
     */
    #fail(adapter, [to, , , onError], resolve) {
        const { lastFailure = 'no broker is connected', transport } = this.#cluster;
        const error = transport.sendError(to, 'ERR_NO_BROKER', new Error(lastFailure));

        if (onError || isReplyQueue(to)) {
            // A service of rpc 1.x would crash if the `send()` of its reply rejected.
            resolve(randomUUID());
            process.nextTick(() => onError?.(error));
        } else if ('available' in adapter.queue) {
            resolve(Promise.reject(error));
        } else {
            rejectThroughCore(resolve, error);
        }
    }
}

/** A queue that was never started does that with its first message, as in core. */
function connect(/** @type {QueueAdapter} */ adapter) {
    const { cluster, queue } = adapter;

    if (adapter.isClosing) {
        return;
    }
    if (!queue.writer && !adapter.needsWriter && (cluster.startsItself ??= true)) {
        start(adapter);
    }
    adapter.openWriter();
}

function start(/** @type {QueueAdapter} */ adapter) {
    adapter.queue.start().catch((/** @type {unknown} */ error) => adapter.report(error));
}

/**
 * Core 2.x passes on only the *value* of a send that has waited for its first broker. A rejection
 * would be unhandled, and the caller would wait for ever. So the value itself becomes a thenable
 * that rejects, once our promise is fulfilled with it.
 *
 * @param {(value: unknown) => void} resolve
 * @param {Error} error
 */
function rejectThroughCore(resolve, error) {
    const value = {};

    resolve(value);
    // oxlint-disable-next-line unicorn/no-thenable -- see above
    value.then = (/** @type {unknown} */ _, /** @type {Function} */ reject) => reject(error);
}

module.exports = { apply, needs: ['destroyWriter', 'send', 'start'] };
