// @ts-check
'use strict';

const { randomUUID } = require('node:crypto');

const validate = require('./validate.js');
const { callUser, withCode } = require('./logger.js');
const { encode, isReplyQueue } = require('./packet.js');
const { destroyAtSignal } = require('./process-end.js');
const { Reader } = require('./reader.js');
const { RunningMessages } = require('./running-messages.js');
const { isPromise, now, sleep, toMs } = require('./time.js');

/** @import { Consumer, CoreQueue } from './native/types.js' */
/** @import { Transport } from './native/transport.js' */

/** The defaults of the newest core, in ms. */
const LEASE_TTL_MS = 300_000;
const PUBLISH_SETTLE_MS = 7000;
const SHUTDOWN_MS = 1000;
const SWEEP_INTERVAL_MS = 5000;
const MIN_SWEEP_INTERVAL_MS = 100;

/** The default of the manager's option `handlerTimeout`, as in RabbitMQ. */
const HANDLER_TIMEOUT_MS = 30 * 60_000;

/** For so long, a new queue counts as available while it connects. */
const CONNECT_MS = 2000;
/** After a call on a queue that is not open, its connections wait so long for the next one. */
const LINGER_MS = 1000;
const SHUTDOWN_POLL_MS = 10;

/** Of queues and their consumers. The transport itself is 0. */
let lastId = 0;

/** The nine public methods of a queue of core, on a transport. docs/compatibility.md says what differs. */
class Queue {
    /** The consumers that are still closing. @type {Set<Promise<unknown>>} */
    #closing = new Set();
    #id = ++lastId;
    #imq;
    /** Whether this is the queue of an rpc client. */
    #isReplyQueue;
    #key;
    /** The last count of `queueLength()` for which a broker has replied. */
    #lastLength = 0;
    /** From the first start or subscription until `destroy()`. @type {{ at: number, close(): Promise<void>, transport: Transport } | undefined} */
    #open;
    #pool;
    /** @type {{ consumer: Reader, ready: Promise<unknown> } | undefined} */
    #reader;
    #running = new RunningMessages();
    /** @type {'new' | 'started' | 'stopped' | 'destroyed'} */
    #state = 'new';
    /** @type {{ channel: string, consumer: Consumer, handlers: Function[], ready: Promise<unknown> } | undefined} */
    #subscription;
    /** The calls on a queue that is not open, whose messages may be unconfirmed. */
    #unflushedUses = 0;

    /**
     * @param {CoreQueue} imq - has the name, the options and the listeners
     * @param {import('./transport-pool.js').TransportPool} pool
     */
    constructor(imq, pool) {
        this.#imq = imq;
        this.#isReplyQueue = isReplyQueue(imq.name);
        this.#key = this.#keyOf(imq.name);
        this.#pool = pool;
        this.#watchListeners();
    }

    /** Core 3.x prefers a server that is available. That matters beside a fixed list or another manager. */
    get available() {
        const open = this.#open;
        const isConnecting = !open || now() - open.at < CONNECT_MS;

        return open?.transport.native.isAvailable() || (isConnecting && this.#pool.hasBrokers);
    }

    async start() {
        if (!this.#imq.name) {
            throw new TypeError(
                validate.mismatch(
                    'the name of a queue',
                    'a string that is not empty',
                    this.#imq.name,
                ),
            );
        }
        const transport = this.#begin();

        await (this.#reader?.ready ?? transport.request(id => transport.native.connect(id)));
        return this.#imq;
    }

    async stop() {
        this.#state = this.#state === 'destroyed' ? 'destroyed' : 'stopped';
        this.#updateReader();
        await Promise.all(this.#closing);
        return this.#imq;
    }

    async destroy() {
        const open = this.#open;

        this.#state = 'destroyed';
        this.#updateReader();
        this.#endSubscription();
        this.#open = undefined;
        if (open) {
            const { transport } = open;
            const closed = Promise.all(this.#closing)
                .then(() => this.#flush(transport))
                .then(open.close);

            this.#track(closed);
        }
        await Promise.all(this.#closing);
    }

    /**
     * @param {string} to
     * @param {any} message
     * @param {number} [delay] - in ms
     * @param {(error: Error) => void} [onError]
     */
    async send(to, message, delay, onError) {
        const id = randomUUID();
        const request = this.#running.requestOf(message);
        const outgoing = {
            answers: request?.id,
            callTimeout: this.#callTimeoutOf(message),
            delay: readDelay(delay),
            id,
            key: this.#keyOf(to),
            packet: encode({ id, message, from: this.#imq.name }, this.#imq.options),
        };

        // A stock service, or one with a higher limit, can still read it.
        if (outgoing.packet.length > this.#pool.maxMessageBytes) {
            const problem = `a message for ${outgoing.key} has more than "maxMessageBytes". A reader with the same limit cannot read it`;

            this.#pool.logger.report('warn', 'messageTooLarge', problem, 'send', 1);
        }
        // As in core, the first message starts a queue.
        if (this.#state === 'new') {
            this.#begin();
        }
        if (request) {
            request.isAnswered = true;
        }
        const accepted = this.#use(transport =>
            transport.send(this.#id, outgoing, typeof onError === 'function' ? onError : undefined),
        );

        if (accepted) {
            await accepted;
        }
        return id;
    }

    /**
     * @param {unknown} data
     * @param {string} [to] - the channel
     */
    async publish(data, to) {
        const { publishFanOut, publishSettleTime } = this.#imq.options;
        const [channel, payload] = [this.#keyOf(to || this.#imq.name), JSON.stringify(data) ?? ''];
        const settleTime = toMs(
            publishSettleTime ?? (process.env.IMQ_PUBLISH_SETTLE_TIME || undefined),
            PUBLISH_SETTLE_MS,
        );

        try {
            await this.#request((native, id) =>
                native.publish(id, channel, payload, Boolean(publishFanOut), settleTime),
            );
        } catch (error) {
            const { code, message } = /** @type {import('../index.js').SendError} */ (error);

            this.#pool.failures.events += 1;
            // Few services guard `publish()`, and in core it does not reject because a broker hangs.
            if (code !== 'ERR_OUTCOME_UNKNOWN') {
                throw error;
            }
            this.#pool.logger.report('error', 'publishFailed', `${channel}: ${message}`, '', 1);
            this.#report(error, 'OnPublish');
        }
    }

    /**
     * @param {string} channel
     * @param {Function} handler
     */
    async subscribe(channel, handler) {
        if (!channel) {
            throw new TypeError(
                validate.mismatch('the channel', 'a string that is not empty', channel),
            );
        }
        const subscription = (this.#subscription ??= this.#newSubscription(channel));

        if (subscription.channel !== channel) {
            throw new TypeError(
                `cannot subscribe to "${channel}": this queue has subscribed to "${subscription.channel}"`,
            );
        }
        if (typeof handler === 'function') {
            subscription.handlers.push(handler);
        }
        this.#updateReader();
        await subscription.ready;
    }

    async unsubscribe() {
        await this.#endSubscription();
    }

    async clear() {
        await this.#request((native, id) => native.clear(id, this.#key));
        return this.#imq;
    }

    /**
     * Counts what the brokers that reply have. If none does, the length is unknown. To say 0 would make an
     * autoscaler scale in, and to reject would crash the metrics server of rpc.
     */
    async queueLength() {
        try {
            this.#lastLength = await this.#request((native, id) =>
                native.queueLength(id, this.#key),
            );
            return this.#lastLength;
        } catch {
            const guess = Math.max(this.#lastLength, 1);

            this.#pool.logger.report(
                'warn',
                'lengthUnknown',
                `no broker replies, so queueLength() of ${this.#key} says ${guess}: its last result, but at least 1`,
            );
            return guess;
        }
    }

    #keyOf(/** @type {string} */ name) {
        return `${this.#imq.options.prefix}:${name}`;
    }

    /**
     * @param {any} message
     * @returns {number | undefined} in ms, or 0 for no limit. `undefined` if the transport need not know that
     *     the message is an rpc request
     */
    #callTimeoutOf(message) {
        const { name, options } = this.#imq;

        if (!this.#isReplyQueue || message?.from !== name || typeof message.method !== 'string') {
            return undefined;
        }
        const timeout = toMs(options.callTimeout, 0);

        return timeout > 0 || this.#pool.redelivers ? timeout : undefined;
    }

    #begin() {
        const transport = this.#connect();

        this.#state = 'started';
        this.#updateReader();
        return transport;
    }

    #connect() {
        if (!this.#open) {
            const { options } = this.#imq;
            const transport = this.#pool.get(this.#key, options);
            const letGo = transport.hold({ isQueue: true });
            const ignoreSignals =
                options.handleSignals === false
                    ? undefined
                    : destroyAtSignal(() => this.#endAtSignal());

            this.#open = { at: now(), close: () => letGo().then(ignoreSignals), transport };
        }
        return this.#open.transport;
    }

    /**
     * Also works before `start()`, and for the reply of a handler that outlives `destroy()`.
     *
     * @template T
     * @param {(transport: Transport) => T} call
     */
    #use(call) {
        if (this.#open) {
            return call(this.#open.transport);
        }
        const transport = this.#pool.get(this.#key, this.#imq.options);
        const result = call(transport);

        if (++this.#unflushedUses === 1) {
            this.#linger(transport);
        }
        return result;
    }

    /** Keeps the transport and the process for the messages of a queue that is not open. */
    async #linger(/** @type {Transport} */ transport) {
        const letGo = transport.hold();

        while (this.#unflushedUses > 0) {
            const uses = this.#unflushedUses;

            await this.#flush(transport);
            this.#unflushedUses -= uses;
        }
        sleep(LINGER_MS).then(letGo);
    }

    #flush(/** @type {Transport} */ transport) {
        return transport.request(id => transport.native.closeSender(id, this.#id));
    }

    /** @param {(native: Transport['native'], id: number) => void} call */
    #request(call) {
        return this.#use(transport => transport.heldRequest(id => call(transport.native, id)));
    }

    /**
     * As core 2.x does, it gives running handlers some time. After `destroy()`, newer cores would refuse their replies.
     *
     * @returns {Promise<boolean>} whether all its last messages were confirmed
     */
    async #endAtSignal() {
        const failedBefore = this.#pool.failures.messages;
        const deadline = now() + toMs(process.env.IMQ_SHUTDOWN_TIMEOUT || undefined, SHUTDOWN_MS);
        const stopped = this.stop();

        while (this.#running.count > 0 && now() < deadline) {
            await sleep(SHUTDOWN_POLL_MS, { ref: true });
        }
        await Promise.all([stopped, this.destroy()]);
        // The transport has closed, so its exit hook no longer writes the lines that are held back.
        this.#pool.logger.flush();
        return this.#pool.failures.messages === failedBefore;
    }

    /** A queue is read only while it is started and has a listener. */
    #updateReader() {
        const transport = this.#open?.transport;
        const isWanted = this.#state === 'started' && this.#imq.listenerCount('message') > 0;

        if (this.#state === 'started' || (this.#state === 'new' && this.#subscription)) {
            this.#pool.started.add(this);
        } else {
            this.#pool.started.delete(this);
        }
        if (transport && isWanted && !this.#reader) {
            this.#reader = this.#newReader(transport);
        } else if (transport && !isWanted && this.#reader) {
            this.#reader.consumer.isClosed = true;
            this.#track(transport.closeConsumer(this.#reader.consumer));
            this.#reader = undefined;
        }
    }

    #newReader(/** @type {Transport} */ transport) {
        const { cleanup, cleanupFilter, prefix, safeDelivery, safeDeliveryTtl, watcherCheckDelay } =
            this.#imq.options;
        const leaseTtl = toMs(safeDeliveryTtl, LEASE_TTL_MS);
        const options = {
            cleanupFilter: cleanup ? String(cleanupFilter || '*') : undefined,
            concurrency: this.#pool.concurrency,
            handlerTimeout: this.#pool.handlerTimeout ?? Math.max(HANDLER_TIMEOUT_MS, leaseTtl),
            leaseTtl: safeDelivery ? leaseTtl : undefined,
            prefix: String(prefix),
            sweepInterval: Math.max(
                toMs(watcherCheckDelay, 0) || SWEEP_INTERVAL_MS,
                MIN_SWEEP_INTERVAL_MS,
            ),
        };
        const consumer = new Reader(++lastId, transport, {
            imq: this.#imq,
            isDestroyed: () => this.#state === 'destroyed',
            isLimited: options.concurrency !== undefined,
            isReplyQueue: this.#isReplyQueue,
            maxMessageBytes: this.#pool.maxMessageBytes,
            redelivers: this.#pool.redelivers,
            running: this.#running,
            report: (error, step, problem) => this.#report(error, step, problem),
        });

        return {
            consumer,
            ready: transport.openConsumer(consumer, id =>
                transport.native.read(id, consumer.id, this.#key, options),
            ),
        };
    }

    /** `removeAllListeners()` also removes these two, so they are added again after each change. */
    #watchListeners = () => {
        for (const event of ['newListener', 'removeListener']) {
            if (!this.#imq.listeners(event).includes(this.#onListenerChange)) {
                this.#imq.on(event, this.#onListenerChange);
            }
        }
        this.#updateReader();
    };

    #onListenerChange = () => {
        Promise.resolve().then(this.#watchListeners);
    };

    #newSubscription(/** @type {string} */ channel) {
        const transport = this.#connect();
        /** @type {Function[]} */
        const handlers = [];
        const failed = (/** @type {unknown} */ error) =>
            this.#report(error, 'OnSubscribe', {
                code: 'eventHandlerFailed',
                message: `an event of "${channel}" was not handled`,
            });
        /** @type {Consumer} */
        const consumer = {
            id: ++lastId,
            onError: (error, step) => this.#report(error, step),
            receive: payload => {
                for (const handler of [...handlers]) {
                    try {
                        // Each handler may change its object.
                        const result = handler(JSON.parse(payload));

                        if (isPromise(result)) {
                            result.then(undefined, failed);
                        }
                    } catch (error) {
                        failed(error);
                    }
                }
            },
        };
        const ready = transport.openConsumer(consumer, id =>
            transport.native.subscribe(id, consumer.id, this.#key, this.#keyOf(channel)),
        );

        return { channel, consumer, handlers, ready };
    }

    #endSubscription() {
        const subscription = this.#subscription;

        this.#subscription = undefined;
        return (
            subscription &&
            this.#open &&
            this.#track(this.#open.transport.closeConsumer(subscription.consumer))
        );
    }

    #track(/** @type {Promise<unknown>} */ closed) {
        this.#closing.add(closed);
        return closed.then(() => this.#closing.delete(closed));
    }

    /**
     * Emits `error` if somebody listens, with the name of the step, as core does.
     *
     * @param {unknown} error
     * @param {string} step
     * @param {{ code: string, message: string }} [problem] - for the logger of the queue, unless the manager has logged it
     */
    #report(error, step, problem) {
        const imq = this.#imq;

        if (problem) {
            const line = withCode(`${imq.name}: ${problem.message}`, problem.code);

            callUser(() => (imq.options.logger ?? console).error(line, error));
        }
        if (imq.listenerCount('error') > 0) {
            callUser(() => imq.emit('error', error, step));
        }
    }
}

/** A message that is due already needs no delay. */
function readDelay(/** @type {unknown} */ delay) {
    const ms = Number(delay || 0);

    if (!(ms <= Number.MAX_SAFE_INTEGER / 2)) {
        throw new RangeError(
            validate.mismatch('the delay', 'a finite number of milliseconds', delay),
        );
    }
    return ms;
}

exports.Queue = Queue;
