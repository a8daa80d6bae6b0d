// @ts-check
'use strict';

const { hasReceivedSignal, shutDownAtSignal } = require('../native/process-end.js');
const { now, sleep } = require('../util/time.js');

/** @import { Transport } from '../native/transport.js' */

/**
 * A queue that has just opened counts as available for this time, so that core does not pass it
 * over while its first connection is made.
 */
const CONNECT_GRACE_MS = 2000;

/**
 * After an operation on a queue that is not open, the transport stays open for this time. A series
 * of such operations can then share its connections.
 */
const LINGER_MS = 1000;

/**
 * @typedef {object} HandleOptions
 * @property {import('../native/types.js').CoreQueue} imq - has the login and `handleSignals`
 * @property {string} key - the key of the queue in Redis
 * @property {number} senderId - tells the messages of this queue from those of other queues
 * @property {() => Promise<boolean>} onSignal - shuts the queue down: see process-end.js
 * @property {(signal: string) => void} onSignalIgnored - the process has outlived a signal
 * @property {{ count: number, whenIdle(): Promise<void> }} running - the queue's running handlers
 */

/**
 * The access of one queue to its transport.
 *
 * Queues share a transport, which closes when nothing holds it. A queue is *open*, and holds the
 * transport, from its first start or subscription until `destroy()`. A queue that is not open can
 * still send, as when a handler replies after `destroy()`, which core allows before 3.5.2. The
 * handle then holds the transport just for that operation.
 */
class TransportHandle {
    /** @type {{ openedAt: number, release(): Promise<void>, transport: Transport } | undefined} */
    #open;
    #options;
    #pool;
    /** The operations on the queue while it was not open, which may have unconfirmed messages. */
    #unflushedOperations = 0;

    /**
     * @param {import('./pool.js').TransportPool} pool
     * @param {HandleOptions} options
     */
    constructor(pool, options) {
        this.#options = options;
        this.#pool = pool;
    }

    /** The transport, or `undefined` if the queue is not open. */
    get transport() {
        return this.#open?.transport;
    }

    /** Whether a broker takes writes now, or a first connection to a broker can be expected. */
    get isAvailable() {
        const open = this.#open;
        const isConnecting = () => !open || now() - open.openedAt < CONNECT_GRACE_MS;

        return open?.transport.isAvailable || (isConnecting() && this.#pool.hasBrokers);
    }

    /** Opens the queue, unless it is open. From now on, a signal shuts the queue down. */
    open() {
        if (!this.#open) {
            const transport = this.#pool.get(this.#options.key, this.#options.imq.options);
            const release = this.#hold(transport, 'queue');

            this.#open = { openedAt: now(), release, transport };
        }
        return this.#open.transport;
    }

    /**
     * Waits for the receivers of the queue to close, then for its messages, and then releases the
     * transport. The queue counts as not open at once.
     *
     * @param {Iterable<Promise<unknown>>} closingReceivers
     * @returns {Promise<void> | undefined} `undefined` if the queue was not open
     */
    close(closingReceivers) {
        const open = this.#open;

        this.#open = undefined;
        return (
            open &&
            Promise.all(closingReceivers)
                .then(() => this.#flush(open.transport))
                .then(open.release)
        );
    }

    /**
     * Calls a function with the transport, whether or not the queue is open.
     *
     * @template T
     * @param {(transport: Transport) => T} operation
     */
    use(operation) {
        if (this.#open) {
            return operation(this.#open.transport);
        }
        const transport = this.#pool.get(this.#options.key, this.#options.imq.options);
        const result = operation(transport);

        if (++this.#unflushedOperations === 1) {
            this.#holdUntilFlushed(transport);
        }
        return result;
    }

    /**
     * Makes a request of the native transport, and resolves with its result.
     *
     * @param {(native: Transport['native'], requestId: number) => void} start
     */
    request(start) {
        return this.use(transport =>
            transport.heldRequest(requestId => start(transport.native, requestId)),
        );
    }

    /**
     * Holds the transport, and shuts the queue down at a signal, until the returned function is called.
     * Without a listener, a signal would kill the process with its unsent messages. The same holds for
     * handlers that outlive `destroy()`, as when rpc shuts down and a second signal follows.
     *
     * @type {(transport: Transport, holder: 'queue' | 'request') => () => Promise<void>}
     */
    #hold(transport, holder) {
        const { imq, onSignal, onSignalIgnored, running } = this.#options;
        const releaseTransport = transport.hold(holder);
        // Each hold registers a function of its own, since an earlier hold may still close.
        const ignoreSignals =
            imq.options.handleSignals === false
                ? undefined
                : shutDownAtSignal(() => onSignal(), onSignalIgnored);

        return async () => {
            await releaseTransport();
            if (running.count === 0) {
                ignoreSignals?.();
            } else {
                // A shutdown hook may raise its signal again as soon as these handlers finish. If we
                // stopped listening just then, that signal would be caught but never delivered.
                running.whenIdle().then(() => hasReceivedSignal() || ignoreSignals?.());
            }
        };
    }

    /** Keeps the transport and the process alive for the messages of a queue that is not open. */
    async #holdUntilFlushed(/** @type {Transport} */ transport) {
        const release = this.#hold(transport, 'request');

        while (this.#unflushedOperations > 0) {
            const operations = this.#unflushedOperations;

            await this.#flush(transport);
            this.#unflushedOperations -= operations;
        }
        sleep(LINGER_MS).then(release);
    }

    /**
     * Waits until each message that this queue has sent is confirmed, or has failed. `closeSender`
     * limits the wait of those messages for a broker to `routing.writeTimeout`, and then removes the
     * queue's open calls from the outbox. The queue can send again later.
     */
    #flush(/** @type {Transport} */ transport) {
        return transport.request(requestId =>
            transport.native.closeSender(requestId, this.#options.senderId),
        );
    }
}

exports.TransportHandle = TransportHandle;
