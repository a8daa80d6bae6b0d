'use strict';

const { randomUUID } = require('node:crypto');

const validate = require('../util/validate.js');
const {
    finishSignaledHandlers,
    hasReceivedSignal,
    watchSignals,
} = require('../shutdown/signals.js');
const { debug } = require('../util/debug.js');
const { errorDetails } = require('../util/error-text.js');
const { withCode } = require('../util/logger.js');
const { callUser } = require('../util/user-code.js');
const { MessageBuilder } = require('./message-builder.js');
const { checkSize, isReplyQueue } = require('./packet.js');
const {
    awaitedResults,
    destroyTimeoutMs,
    flushTimeoutMs,
    keyOf,
    publishSettleMs,
    readerSettings,
    startTimeoutMs,
} = require('./settings.js');
const { PendingCalls } = require('./pending-calls.js');
const { Reader } = require('./reader.js');
const { RunningMessages } = require('./running-messages.js');
const { Subscriber } = require('./subscriber.js');
const { now, sleep, withTimeout } = require('../util/time.js');
const { TransportHandle } = require('../transport/handle.js');

/** @import { CoreQueue, ReportError } from '../native/types.js' */
/** @import { Transport } from '../transport/index.js' */
/** @typedef {'new' | 'started' | 'stopped' | 'destroyed'} State */

/** How often `flush()` checks on jobs that every broker has refused. */
const FLUSH_POLL_MS = 100;

/** The last ID assigned to a queue or receiver. 0 is reserved for the transport itself. */
let lastId = 0;

/**
 * The pool of each queue that has been started and not destroyed, whatever its manager. With core,
 * these would keep open the connection to each broker that the process's queues share.
 *
 * @type {Map<number, import('../transport/pool.js').TransportPool>}
 */
const openQueues = new Map();

/**
 * Implements the public methods of a core queue on top of our transport. placeholder.js swaps
 * them in, and docs/compatibility.md lists the differences.
 *
 * A queue has up to two *receivers*: a `Reader` for messages and a `Subscriber` for events. See
 * ../shutdown/ for how a shutdown or a signal ends them.
 */
class Queue {
    #builder;
    /** The last time that the handle closed, which includes its receivers. @type {unknown} */
    #closed;
    /**
     * Receivers and handles that are still closing. `stop()` and `destroy()` wait for them.
     *
     * @type {Set<Promise<unknown>>}
     */
    #closing = new Set();
    #handle;
    #id = ++lastId;
    #imq;
    /** Whether this is an rpc client's reply queue. */
    #isReplyQueue;
    /** The queue's Redis key, `prefix:name`. */
    #key;
    /** The last queue length that brokers actually reported. */
    #lastLength = 0;
    #pendingCalls;
    #pool;
    /** @type {{ receiver: Reader, ready: Promise<unknown> } | undefined} */
    #reader;
    /** Outlives the reader, since handlers keep running after `stop()`. */
    #running = new RunningMessages();
    /** The promises of its running event handlers. @type {Set<Promise<unknown>>} */
    #runningEvents = new Set();
    /** @type {State} */
    #state = 'new';
    /** @type {{ receiver: Subscriber, ready: Promise<unknown> } | undefined} */
    #subscriber;

    /**
     * @param {CoreQueue} imq - core's queue, which holds the name, options and listeners
     * @param {import('../transport/pool.js').TransportPool} pool
     */
    constructor(imq, pool) {
        this.#imq = imq;
        this.#isReplyQueue = isReplyQueue(imq.name);
        this.#key = keyOf(imq, imq.name);
        this.#pendingCalls = new PendingCalls(pool.callStats);
        this.#pool = pool;
        this.#handle = new TransportHandle(pool, {
            imq,
            key: this.#key,
            onHeldChanged: this.#updateSignalWatch,
            senderId: this.#id,
        });
        this.#builder = new MessageBuilder(imq, pool, this.#handle);
        this.#watchListeners();
        pool.shutdown.queues.add(this);
    }

    get pool() {
        return this.#pool;
    }

    /** How many calls, jobs and events are being handled. */
    get runningCount() {
        return this.#running.count + this.#runningEvents.size;
    }

    /** Whether it would be reading, if it weren't for a signal. */
    get isStoppedBySignal() {
        return this.#isSignaled && !this.#isReplyQueue && this.#wantsMessages;
    }

    get #handlesSignals() {
        return this.#imq.options.handleSignals !== false;
    }

    get #isSignaled() {
        return hasReceivedSignal() && this.#handlesSignals;
    }

    get #wantsMessages() {
        return this.#state === 'started' && this.#imq.listenerCount('message') > 0;
    }

    /** Whether opening the queue would only keep the process alive after its shutdown. */
    get #isTooLate() {
        return this.#pool.shutdown.isClosing && !this.#isReplyQueue;
    }

    /**
     * Core 3.x checks this when it picks a server to send through. It only matters if the `cluster`
     * option or another manager has added servers alongside our placeholder.
     */
    get available() {
        return this.#handle.isAvailable;
    }

    /** Connects to the brokers, and starts reading if the queue has a `message` listener. */
    async start() {
        if (!this.#imq.name) {
            throw new TypeError(
                validate.mismatch('the queue name', 'a non-empty string', this.#imq.name),
            );
        }
        if (this.#isTooLate) {
            return this.#imq;
        }
        const transport = this.#openAndStart();
        const limitMs = startTimeoutMs(this.#pool.settings);
        const connect = () => transport.request(requestId => transport.native.connect(requestId));
        // A script may exit right after it has sent, and then there's little time to find a broker.
        const firstBroker = this.#pool.firstBroker(limitMs);

        await (firstBroker
            ? withTimeout(limitMs, firstBroker.then(connect))
            : (this.#reader?.ready ?? connect()));
        await this.#builder.ready;
        return this.#imq;
    }

    /**
     * Stops reading and requeues any messages that were read but not started. It doesn't wait for
     * running handlers, which keep their leases and can still reply.
     */
    async stop() {
        if (this.#state !== 'destroyed') {
            this.#setState('stopped');
        }
        this.updateReader();
        await Promise.all(this.#closing);
        return this.#imq;
    }

    /**
     * Stops reading, unsubscribes, and waits for its messages and events to be confirmed or fail. Like
     * `stop()`, it doesn't wait for running handlers. One that has a lease holds the transport open
     * itself (see `Reader.receive`). IMQ_WRITE_FLUSH_TIMEOUT limits the wait, if it's set.
     */
    async destroy() {
        this.#setState('destroyed');
        openQueues.delete(this.#id);
        this.updateReader();
        this.closeSubscriber();
        const closed = this.#handle.close(this.#closing, destroyTimeoutMs());

        if (closed) {
            this.#closed = this.#trackClosing(closed);
        }
        await this.#closed;
        this.finishHandlers().then(() => {
            if (!this.#handle.transport) {
                this.#pool.shutdown.queues.delete(this);
            }
        });
    }

    /** Waits until no call or job is running, and for the event handlers that are running now. */
    finishHandlers() {
        return Promise.all([this.#running.whenIdle(), ...this.#runningEvents]);
    }

    /**
     * Hands a message to the transport. For a job, it resolves once that has left the process, but
     * doesn't wait for a broker to confirm it.
     *
     * @param {string} to - the destination queue's name
     * @param {any} message
     * @param {number} [delay] - in ms
     * @param {(error: Error) => void} [onError] - called if no broker confirms the message
     * @returns {Promise<string>} the message ID. Rejects if the message is too large or can't be
     *     encoded, unless it's an rpc reply
     */
    async send(to, message, delay, onError) {
        const errorHandler = typeof onError === 'function' ? onError : undefined;
        const id = randomUUID();

        if (this.#builder.isCall(message)) {
            return this.#sendCall(id, to, message, delay, errorHandler);
        }
        const job = this.#running.rescheduledBy(message, keyOf(this.#imq, to));
        // Only the transport that read a job can tie its lease to the new copy.
        const isRescheduled =
            job && job.transport === (this.#handle.transport ?? this.#pool.find(this.#imq.options));
        // A running message keeps its lease until its reply or rescheduled copy is confirmed.
        const answered = isRescheduled ? job : this.#running.requestOf(message, to);
        const outgoing = this.#builder.build(id, to, message, delay, answered?.id);

        if (answered) {
            answered.isAnswered = true;
            answered.isRescheduled ||= Boolean(isRescheduled);
        }
        const accepted = this.#submit(outgoing, errorHandler);

        // Its lease waits for the copy anyway. If its listener did too, it could yet time out.
        if (isRescheduled && job.hasReturnedDelay) {
            accepted?.catch(() => {});
            return id;
        }
        // Awaiting would keep the message and its packet on the heap for as long as an outage lasts.
        return accepted ? accepted.then(() => id) : id;
    }

    /**
     * Sends an rpc request, and counts its outcome.
     *
     * @type {(id: string, to: string, message: unknown, delay?: number,
     *     onError?: (error: Error) => void) => Promise<string>}
     */
    async #sendCall(id, to, message, delay, onError) {
        const calls = this.#pendingCalls;
        const onFailed = (/** @type {Error} */ error) => {
            calls.finish(id, 'failed');
            return onError?.(error);
        };

        calls.add(id, to);
        try {
            const outgoing = this.#builder.build(id, to, message, delay);
            const accepted = this.#submit(outgoing, onError && onFailed);

            // The transport has its own copy, and the wait can be long.
            outgoing.packet = '';
            // Always await, so that a long loop of calls doesn't start our timers before rpc's.
            await accepted;
            if (outgoing.callTimeout) {
                calls.startTimer(id, outgoing.callTimeout + Math.max(outgoing.delay, 0));
            }
            return id;
        } catch (error) {
            calls.finish(id, 'failed');
            throw error;
        }
    }

    /**
     * @type {(outgoing: ReturnType<MessageBuilder['build']>, onError?: (error: Error) => void) =>
     *     Promise<void> | undefined}
     */
    #submit(outgoing, onError) {
        // As in core, sending a message starts the queue.
        if (this.#state === 'new') {
            this.#openAndStart();
        }
        return this.#handle.use(transport => transport.send(this.#id, outgoing, onError));
    }

    /**
     * Waits for every message that the manager's queues have sent to be confirmed or fail.
     *
     * @param {number} [timeout] - in ms
     * @returns {Promise<boolean>} false if time runs out
     */
    async flush(timeout) {
        const deadline = now() + flushTimeoutMs(timeout);
        const timeLeft = () => Math.max(deadline - now(), 0);

        // The pool answers early, with a count, if jobs are waiting for a broker to accept them.
        do {
            if ((await withTimeout(timeLeft(), this.#pool.flush(timeLeft()))) === 0) {
                return true;
            }
            await sleep(Math.min(FLUSH_POLL_MS, timeLeft()), { ref: true });
        } while (timeLeft() > 0);
        return false;
    }

    /**
     * Publishes an event.
     *
     * @param {unknown} data
     * @param {string} [to] - the channel. Defaults to this queue's name
     */
    async publish(data, to) {
        const fansOut = Boolean(this.#imq.options.publishFanOut);
        const channel = keyOf(this.#imq, to || this.#imq.name);
        const payload = JSON.stringify(data) ?? '';
        const settleMs = publishSettleMs(this.#imq.options);

        try {
            checkSize(payload, this.#pool.settings.maxMessageBytes);
        } catch (error) {
            this.#pool.counters.failures.tooLarge += 1;
            throw error;
        }
        const published = this.#handle.use(transport => {
            transport.hasSent = true;
            return transport.heldRequest(requestId =>
                transport.native.publish(requestId, channel, payload, fansOut, settleMs, this.#id),
            );
        });

        return this.#awaitEvent(channel, published);
    }

    /**
     * Separate from `publish()`, so that the wait doesn't keep the payload on the heap.
     *
     * @type {(channel: string, published: Promise<unknown>) => Promise<void>}
     */
    async #awaitEvent(channel, published) {
        try {
            await published;
        } catch (error) {
            const { code, message } = /** @type {import('../../index.js').SendError} */ (error);

            debug('an event on %s failed: %s', channel, message);
            this.#pool.counters.failures.events += 1;
            // Core's `publish()` doesn't reject when a broker is unresponsive, so few services
            // catch rejections. We report an unknown outcome instead of throwing it.
            if (code !== 'ERR_OUTCOME_UNKNOWN') {
                throw error;
            }
            this.#pool.logger.report(
                'error',
                'publishFailed',
                `${channel}: ${message}`,
                message,
                1,
            );
            this.#reportError(error, 'OnPublish');
        }
    }

    /**
     * Adds a handler for a channel's events. A queue can only subscribe to one channel at a time.
     *
     * @param {string} channel
     * @param {Function} handler
     */
    async subscribe(channel, handler) {
        if (!channel) {
            throw new TypeError(validate.mismatch('the channel', 'a non-empty string', channel));
        }
        if (this.#isTooLate) {
            return;
        }
        this.#subscriber ??= this.#openSubscriber(channel);
        const { receiver, ready } = this.#subscriber;

        if (receiver.channel !== channel) {
            throw new TypeError(
                `cannot subscribe to "${channel}": this queue is already subscribed to ` +
                    `"${receiver.channel}"`,
            );
        }
        if (typeof handler === 'function') {
            receiver.handlers.push(handler);
        }
        this.updateReader();
        const { firstDiscovery } = this.#pool;

        await Promise.all([ready, firstDiscovery]);
        // Events can arrive through any broker, so also wait for the ones we've just discovered.
        if (firstDiscovery && this.#subscriber?.receiver === receiver) {
            await this.#handle.request((native, requestId) =>
                native.awaitReceiver(requestId, receiver.id),
            );
        }
    }

    async unsubscribe() {
        const closed = this.closeSubscriber();

        this.updateReader();
        await closed;
        // After a signal, rpc calls this and then `destroy()`, which would cut off the running calls.
        if (this.#isSignaled) {
            await finishSignaledHandlers();
        }
    }

    async clear() {
        await this.#requestAfterDiscovery((native, requestId) =>
            native.clear(requestId, this.#key),
        );
        return this.#imq;
    }

    /**
     * Counts the waiting messages on every broker that responds. If none do, it returns the last
     * known length, with a minimum of 1. Returning 0 would make an autoscaler scale in, and
     * rejecting would crash rpc's metrics server.
     */
    async queueLength() {
        try {
            this.#lastLength = await this.#requestAfterDiscovery((native, requestId) =>
                native.queueLength(requestId, this.#key),
            );
            return this.#lastLength;
        } catch {
            const guess = Math.max(this.#lastLength, 1);

            this.#pool.logger.report(
                'warn',
                'lengthUnknown',
                `no broker is responding, so queueLength() for ${this.#key} returns ${guess} ` +
                    '(its last result, with a minimum of 1)',
            );
            return guess;
        }
    }

    /**
     * Without a listener, a signal would kill the process along with its unsent messages and running
     * handlers. Those can outlive `destroy()`.
     */
    #updateSignalWatch = () => {
        const { isHeld } = this.#handle;

        if (this.#handlesSignals) {
            watchSignals(this, isHeld || this.runningCount > 0);
            if (!isHeld && this.runningCount > 0) {
                // A hook may raise its signal again as soon as these finish. If we stopped
                // listening just then, it would be caught but never delivered.
                this.finishHandlers().then(() => hasReceivedSignal() || this.#updateSignalWatch());
            }
        }
    };

    /**
     * Sends a request that needs the whole fleet, once initial discovery has finished.
     *
     * @type {TransportHandle['request']}
     */
    async #requestAfterDiscovery(start) {
        const { firstDiscovery } = this.#pool;

        // Only await if we have to, so that the request stays in order with sent messages.
        if (firstDiscovery) {
            await firstDiscovery;
        }
        return this.#handle.request(start);
    }

    warnIfStillStarted(/** @type {string} */ signal) {
        if (this.isStoppedBySignal && !this.#pool.shutdown.hasBegun) {
            const line =
                `${this.#imq.name} stopped taking messages after ${signal}, but the process is ` +
                'still running. Another listener is handling that signal and needs to exit';

            this.#pool.logger.report('warn', 'signalIgnored', line);
        }
    }

    #setState(/** @type {State} */ state) {
        if (state !== this.#state) {
            debug('queue %s: %s, with %d running handlers', this.#key, state, this.#running.count);
        }
        this.#state = state;
    }

    /** A destroyed queue can be opened again. */
    #open() {
        this.#pool.shutdown.queues.add(this);
        return this.#handle.open();
    }

    #openAndStart() {
        const transport = this.#open();

        this.#setState('started');
        openQueues.set(this.#id, this.#pool);
        this.updateReader();
        return transport;
    }

    /**
     * Opens or closes the reader, so that we only read while the queue is started and has a
     * `message` listener. After a signal or during a shutdown, only replies are read. Also updates
     * whether the queue counts toward `manager.isReady`.
     */
    updateReader() {
        const { transport } = this.#handle;
        const isEnding = this.#pool.shutdown.hasBegun || this.#isSignaled;
        const shouldRead = this.#wantsMessages && (this.#isReplyQueue || !isEnding);

        if (this.#state === 'started' || (this.#state === 'new' && this.#subscriber)) {
            this.#pool.startedQueues.add(this);
        } else {
            this.#pool.startedQueues.delete(this);
        }
        if (transport && shouldRead && !this.#reader) {
            this.#reader = this.#openReader(transport);
        } else if (transport && !shouldRead && this.#reader) {
            debug('queue %s: stopped reading', this.#key);
            this.#reader.receiver.isClosed = true;
            this.#trackClosing(transport.closeReceiver(this.#reader.receiver));
            this.#reader = undefined;
        }
    }

    #openReader(/** @type {Transport} */ transport) {
        const { counters, settings: managerSettings } = this.#pool;
        const skipLateCalls = managerSettings.skipLateCalls && !this.#isReplyQueue;
        const settings = readerSettings(this.#imq, { ...managerSettings, skipLateCalls });
        const receiver = new Reader(++lastId, transport, {
            hasConcurrencyLimit: settings.concurrency !== undefined,
            hasLeases: settings.leaseTtl !== undefined,
            handlerTimeout: settings.handlerTimeout,
            hasOpenQueue: endpoint => openQueues.values().some(pool => pool.hasBroker(endpoint)),
            imq: this.#imq,
            isAtLeastOnce: managerSettings.atLeastOnce,
            isAwaited: awaitedResults(
                managerSettings,
                this.#imq.name,
                settings.leaseTtl !== undefined,
            ),
            isDestroyed: () => this.#state === 'destroyed',
            key: this.#key,
            logger: this.#pool.logger,
            maxMessageBytes: managerSettings.maxMessageBytes,
            pendingCalls: this.#pendingCalls,
            readBatchSize: settings.readBatchSize,
            reportError: this.#reportError,
            running: this.#running,
            send: (to, message) => this.send(to, message),
            skipLateCalls,
            counters: this.#isReplyQueue ? undefined : counters.handlerStats.of(this.#imq.name),
        });

        debug('queue %s: started reading with %j', this.#key, settings);
        const ready = transport.openReceiver(receiver, requestId =>
            transport.native.read(requestId, receiver.id, this.#key, {
                ...settings,
                sender: this.#id,
            }),
        );

        return { receiver, ready };
    }

    /**
     * Watches for `message` listeners being added or removed. `removeAllListeners()` removes our
     * two listeners as well, so we restore them after every change.
     */
    #watchListeners = () => {
        for (const event of ['newListener', 'removeListener']) {
            if (!this.#imq.listeners(event).includes(this.#onListenerChange)) {
                this.#imq.on(event, this.#onListenerChange);
            }
        }
        this.updateReader();
    };

    /** Node.js emits `newListener` before adding the listener, so we have to defer the check. */
    #onListenerChange = () => {
        Promise.resolve().then(this.#watchListeners);
    };

    #openSubscriber(/** @type {string} */ channel) {
        const transport = this.#open();
        const receiver = new Subscriber(
            ++lastId,
            channel,
            this.#reportError,
            awaitedResults(this.#pool.settings, this.#imq.name),
            this.#runningEvents,
        );

        debug('queue %s: subscribing to %s', this.#key, channel);
        const ready = transport.openReceiver(receiver, requestId =>
            transport.native.subscribe(
                requestId,
                receiver.id,
                this.#key,
                keyOf(this.#imq, channel),
            ),
        );

        return { receiver, ready };
    }

    closeSubscriber() {
        const receiver = this.#subscriber?.receiver;
        const { transport } = this.#handle;

        this.#subscriber = undefined;
        if (!receiver || !transport) {
            return undefined;
        }
        debug('queue %s: unsubscribing from %s', this.#key, receiver.channel);
        return this.#trackClosing(transport.closeReceiver(receiver));
    }

    #trackClosing(/** @type {Promise<unknown>} */ closed) {
        this.#closing.add(closed);
        return closed.then(() => this.#closing.delete(closed));
    }

    /** @type {ReportError} */
    #reportError = (error, step, logLine) => {
        const imq = this.#imq;

        if (logLine) {
            const line = `${imq.name}: ${logLine.message}: ${errorDetails(error)}`;

            callUser(() => (imq.options.logger ?? console).error(withCode(line, logLine.code)));
        }
        if (imq.listenerCount('error') > 0) {
            callUser(() => imq.emit('error', error, step));
        }
    };
}

exports.Queue = Queue;
