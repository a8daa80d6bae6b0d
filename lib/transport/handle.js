'use strict';

const { now, sleep, withTimeout } = require('../util/time.js');

/** @import { Transport } from './index.js' */
/** @typedef {(closeTimeoutMs?: number) => Promise<void>} Release */
/** @typedef {{ openedAt: number, release: Release, transport: Transport }} Open */

/**
 * How long a newly opened queue counts as available, so that core doesn't skip it while it's still
 * connecting.
 */
const CONNECT_GRACE_MS = 2000;

/**
 * How long the transport stays open after an operation on a closed queue, so that a series of them
 * can reuse its connections.
 */
const LINGER_MS = 1000;

/**
 * How long a transport gets to close after its last queue has run out of time. Core gives its
 * connections as long.
 */
const OVERDUE_CLOSE_TIMEOUT_MS = 1000;

/**
 * @typedef {object} HandleOptions
 * @property {import('../native/types.js').CoreQueue} imq - supplies the credentials
 * @property {string} key - the queue's Redis key
 * @property {number} senderId - identifies this queue's messages to the transport
 * @property {() => void} onHeldChanged - called when `isHeld` may have changed
 */

/**
 * A queue's handle to its transport.
 *
 * Queues share a transport, which closes when nothing holds it. A queue is *open*, and holds the
 * transport, from its first start or subscription until `destroy()`. A closed queue can still send,
 * for example when a handler replies after `destroy()`, which core allowed before 3.5.2. The handle
 * then holds the transport just for that operation.
 */
class TransportHandle {
    /** @type {Open | undefined} */
    #open;
    /** Counts the holds that haven't been released, or whose transport is still closing. */
    #holds = 0;
    #options;
    #pool;
    /** Counts operations made while the queue was closed, whose messages may be unconfirmed. */
    #unflushedOperations = 0;

    /**
     * @param {import('./pool.js').TransportPool} pool
     * @param {HandleOptions} options
     */
    constructor(pool, options) {
        this.#options = options;
        this.#pool = pool;
    }

    /** The transport, or `undefined` if the queue is closed. */
    get transport() {
        return this.#open?.transport;
    }

    /** Whether the queue is open, or may have unsent messages. */
    get isHeld() {
        return this.#holds > 0;
    }

    /** Whether a broker is accepting writes, or we expect to connect to one shortly. */
    get isAvailable() {
        const open = this.#open;
        const isConnecting = () => !open || now() - open.openedAt < CONNECT_GRACE_MS;

        return open?.transport.isAvailable || (isConnecting() && this.#pool.hasBrokers);
    }

    /** Opens the queue if necessary. */
    open() {
        if (!this.#open) {
            const transport = this.#pool.get(this.#options.key, this.#options.imq.options);
            const release = this.#hold(transport, 'queue');

            this.#open = { openedAt: now(), release, transport };
        }
        return this.#open.transport;
    }

    /**
     * Waits for the queue's receivers to close and its messages to be flushed, then releases the
     * transport. The queue counts as closed immediately.
     *
     * @param {Iterable<Promise<unknown>>} closingReceivers
     * @param {number} [timeoutMs] - IMQ_WRITE_FLUSH_TIMEOUT, in place of the transport's own limits
     * @returns {Promise<void> | undefined} `undefined` if the queue wasn't open
     */
    close(closingReceivers, timeoutMs) {
        const open = this.#open;

        if (!open) {
            return undefined;
        }
        this.#open = undefined;
        const receiversClosed = Promise.all(closingReceivers);

        return timeoutMs === undefined
            ? receiversClosed.then(() => this.#flush(open.transport)).then(() => open.release())
            : this.#closeWithin(timeoutMs, open, receiversClosed);
    }

    /**
     * Gives up on the brokers once they've confirmed nothing for `timeoutMs`, and then leaves the
     * transport to close in the background. A limit on the total would cut off a distant broker
     * that core's would not, since we keep less in flight.
     *
     * @type {(timeoutMs: number, open: Open, receiversClosed: Promise<unknown[]>) => Promise<void>}
     */
    async #closeWithin(timeoutMs, { release, transport }, receiversClosed) {
        const [areClosed, unconfirmed] = await Promise.all([
            withTimeout(timeoutMs, receiversClosed),
            this.#flush(transport, timeoutMs),
        ]);

        if (unconfirmed > 0) {
            const line =
                `destroy() stopped waiting for ${unconfirmed} of ${this.#options.imq.name}'s ` +
                `messages after ${timeoutMs} ms (IMQ_WRITE_FLUSH_TIMEOUT), so they may be lost`;

            this.#pool.logger.report('warn', 'destroyTimeout', line);
        }
        if (areClosed && unconfirmed === 0) {
            await withTimeout(timeoutMs, release());
        } else {
            release(OVERDUE_CLOSE_TIMEOUT_MS);
        }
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
     * Sends a request to the native transport and resolves with the result.
     *
     * @param {(native: Transport['native'], requestId: number) => void} start
     */
    request(start) {
        return this.use(transport =>
            transport.heldRequest(requestId => start(transport.native, requestId)),
        );
    }

    /**
     * Holds the transport until the returned function is called.
     *
     * @type {(transport: Transport, holder: 'queue' | 'request') => Release}
     */
    #hold(transport, holder) {
        const release = transport.hold(holder);

        this.#holds += 1;
        this.#options.onHeldChanged();
        return async timeoutMs => {
            await release(timeoutMs);
            this.#holds -= 1;
            this.#options.onHeldChanged();
        };
    }

    /** Keeps the transport and the process alive until a closed queue's messages are flushed. */
    async #holdUntilFlushed(/** @type {Transport} */ transport) {
        const release = this.#hold(transport, 'request');

        while (this.#unflushedOperations > 0) {
            const operations = this.#unflushedOperations;

            await this.#flush(transport);
            this.#unflushedOperations -= operations;
        }
        sleep(LINGER_MS).then(() => release());
    }

    /**
     * Waits for this queue's messages and events to be confirmed or fail. `closeSender` gives
     * them `graceMs` or `routing.writeTimeout` to find a broker, whichever is longer, then removes
     * the queue's in-flight calls from the outbox. The queue can still send afterward.
     */
    #flush(/** @type {Transport} */ transport, graceMs = 0) {
        return transport.request(requestId =>
            transport.native.closeSender(requestId, this.#options.senderId, graceMs),
        );
    }
}

exports.TransportHandle = TransportHandle;
