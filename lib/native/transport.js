// @ts-check
'use strict';

const { AsyncResource } = require('node:async_hooks');
// Not the global one: fake timers in a service's tests would stop it.
const { setImmediate } = require('node:timers');

const { callUser, oneLine } = require('../logger.js');
const { watchProcessEnd } = require('../process-end.js');
const { Dispatcher } = require('./dispatcher.js');

/** @import { Consumer, TransportSink } from './types.js' */
/** @import { Server } from '../server.js' */
/** @import { SendError } from '../../index.js' */
/** @typedef {import('../../binding.js').Transport} Native */
/** @typedef {keyof typeof HANDLER_OUTCOMES} HandlerOutcome */
/** @typedef {{ resolve(value: any): void, reject(error: Error): void }} Resolvers */

/**
 * @typedef {object} Owner
 * @property {(server: Server) => Pick<import('../../binding.js').BrokerOptions, 'asksForLogin' | 'login' | 'usesTls'>} accessTo
 * @property {(broker: import('../../index.js').CredentialsQuery) => Promise<import('../../binding.js').LoginOptions | string>} askForLogin - never rejects
 * @property {import('../discovery.js').Discovery} discovery
 * @property {import('../logger.js').ThrottledLogger} logger
 * @property {(endpoint: string, isOpen: boolean, cause: import('../../index.js').CircuitCause) => void} onCircuit
 * @property {(error: SendError, count: number, firstTicket: number) => void} onFailed
 * @property {(code: string) => void} onNotice - the transport has a line for the log
 * @property {() => void} onUnused - it is about to close
 */

/** Handlers run in this context, so that they join the trace of no earlier caller. */
const ROOT_CONTEXT = new AsyncResource('RustUDPClusterManager');

// It still works, and Jest no longer lists it as an open handle.
ROOT_CONTEXT.emitDestroy();

/** Its queues have flushed by then, so this is only for the ends of leases. */
const CLOSE_TIMEOUT_MS = 5000;

/** A line of the transport may contain any text of a broker. */
const MAX_LINE_LENGTH = 400;

const PROBLEMS = {
    ERR_NO_BROKER: 'no broker took',
    ERR_OUTCOME_UNKNOWN: 'a broker did not confirm',
};

/** The enum `HandlerOutcome` of the addon. A number crosses faster than a text. */
const HANDLER_OUTCOMES = { finished: 0, replyRefused: 1, undecodable: 2 };

let lastTicket = 0;

/** Messages and requests are numbered in their order, over all transports. */
function nextTicket() {
    return ++lastTicket;
}

/** One native transport: the connections of a manager's queues that have the same login. */
class Transport {
    #bridge;
    /** By id. @type {Map<number, Consumer>} */
    #consumers = new Map();
    #dispatcher;
    /** By ticket. @type {Map<number, (error: SendError) => void>} */
    #errorHandlers = new Map();
    #exitHook;
    #holds = 0;
    #isScheduled = false;
    #openQueues = 0;
    #owner;
    /** By the id of a message whose handler runs. @type {Map<number, () => void>} */
    #timeoutHandlers = new Map();
    /** The requests and the sends that wait, by id. @type {Map<number, Resolvers>} */
    #waiting = new Map();
    /** What the source has said, by endpoint. @type {Map<string, { presence: string, server: Server }>} */
    brokers = new Map();

    /**
     * @param {import('./bridge.js').NativeBridge} bridge - of its own, so that its events wake nobody else
     * @param {import('../../binding.js').TransportOptions} options
     * @param {Owner} owner
     */
    constructor(bridge, options, owner) {
        this.#bridge = bridge;
        this.#owner = owner;
        this.native = bridge.add(this, (binding, native) => new binding.Transport(native, options));
        this.#dispatcher = new Dispatcher(this.native);
        this.#exitHook = watchProcessEnd({
            flush: (limit, isError) => {
                this.native.shutDownNow(limit, isError);
                while (this.#takeEvents()) {
                    // The transport has ended, so no more are added.
                }
                // The lines that are held back count the messages that are lost.
                owner.logger.flush();
            },
            onException: () => this.native.uncaughtException(),
        });
    }

    get hasOpenQueues() {
        return this.#openQueues > 0;
    }

    /**
     * Keeps it open until the result is called. After the last hold, that resolves when it has closed.
     *
     * @param {{ isQueue?: boolean }} [options] - an open queue also keeps the process running, as its sockets do in core
     */
    hold({ isQueue = false } = {}) {
        this.#holds += 1;
        this.#openQueues += Number(isQueue);
        this.#updateRef();
        return async () => {
            this.#holds -= 1;
            this.#openQueues -= Number(isQueue);
            this.#updateRef();
            if (this.#holds === 0) {
                this.#owner.onUnused();
                await this.request(id => this.native.shutDown(id, CLOSE_TIMEOUT_MS));
                this.#exitHook.remove();
                this.native.close();
                this.#bridge.remove(this);
            }
        };
    }

    /** @type {(server: Server, presence: Parameters<Native['setBroker']>[1]) => void} */
    setBroker(server, presence) {
        this.brokers.set(server.endpoint, { presence, server });
        const { host, port, serverName } = server;
        const listener = this.#owner.discovery.listenerOf(server.endpoint);

        this.native.setBroker(
            { host, port, serverName, ...this.#owner.accessTo(server) },
            presence,
            listener,
        );
        this.#updateRef();
    }

    /**
     * @param {number} sender - the id of a queue
     * @param {{ answers?: number, callTimeout?: number, delay: number, id: string, key: string, packet: string }} message
     * @param {(error: SendError) => void} [onError]
     * @returns {Promise<void> | undefined} if the message has to wait: it settles before its first write
     */
    send(sender, { answers, callTimeout, delay, id, key, packet }, onError) {
        const ticket = nextTicket();
        const needsId = delay > 0 || callTimeout !== undefined;
        const waits = this.native.send(
            sender,
            ticket,
            Boolean(onError),
            key,
            packet,
            delay,
            needsId ? id : undefined,
            answers,
            callTimeout,
        );

        if (onError) {
            this.#errorHandlers.set(ticket, onError);
        }
        const accepted = waits ? this.#wait(ticket) : undefined;

        this.#scheduleEndOfTurn();
        this.#exitHook.flushIfExiting();
        return accepted;
    }

    /**
     * @param {number} message - the id of a message whose handler runs
     * @param {() => void} handler - is called if that handler exceeds `handlerTimeout`
     */
    onTimeout(message, handler) {
        this.#timeoutHandlers.set(message, handler);
    }

    /**
     * @param {number} message - its id
     * @param {HandlerOutcome} outcome
     * @param {boolean} isUrgent - whether the message has a lease or a slot
     */
    handlerEnded(message, outcome, isUrgent) {
        this.#timeoutHandlers.delete(message);
        this.native.handlerEnded(message, HANDLER_OUTCOMES[outcome], isUrgent);
        if (isUrgent) {
            this.#scheduleEndOfTurn();
        }
    }

    /**
     * @param {(id: number) => void} call - starts a request of the native transport
     * @returns {Promise<number>}
     */
    request(call) {
        const id = nextTicket();

        call(id);
        return this.#wait(id);
    }

    /**
     * A request that keeps the transport open.
     *
     * @param {(id: number) => void} call
     */
    heldRequest(call) {
        const letGo = this.hold();

        return this.request(call).finally(letGo);
    }

    /** @type {(consumer: Consumer, call: (id: number) => void) => Promise<unknown>} */
    openConsumer(consumer, call) {
        this.#consumers.set(consumer.id, consumer);
        return this.request(call);
    }

    async closeConsumer(/** @type {Consumer} */ consumer) {
        await this.request(id => this.native.closeConsumer(id, consumer.id));
        this.#consumers.delete(consumer.id);
    }

    /** The bridge calls this. Returns whether more events are left. */
    fetchEvents() {
        return ROOT_CONTEXT.runInAsyncScope(this.#takeEvents);
    }

    /** @type {() => boolean} */
    #takeEvents = () => this.native.takeEvents(this.#sink);

    /** Tells the transport when this turn of the event loop has sent all its messages. */
    #scheduleEndOfTurn() {
        // While a batch is dispatched, the end of that batch ends the turn. So its replies are written together.
        if (!this.#isScheduled && this.#dispatcher.isIdle) {
            this.#isScheduled = true;
            ROOT_CONTEXT.runInAsyncScope(setImmediate, undefined, this.#endTurn);
        }
    }

    #endTurn = () => {
        this.#isScheduled = false;
        this.native.endTurn();
    };

    #wait(/** @type {number} */ id) {
        return new Promise((resolve, reject) => {
            this.#waiting.set(id, { reject, resolve });
            this.#updateRef();
        });
    }

    #endWait(/** @type {number} */ id) {
        const resolvers = this.#waiting.get(id);

        this.#waiting.delete(id);
        this.#updateRef();
        return resolvers;
    }

    #updateRef() {
        // A list may have no broker yet, and its queues still keep the process running.
        const hasWork =
            this.hasOpenQueues && (this.brokers.size > 0 || this.#owner.discovery.hasList);

        if (this.#waiting.size > 0 || hasWork) {
            this.#bridge.ref(this);
        } else {
            this.#bridge.unref(this);
        }
    }

    /** @type {TransportSink} */
    #sink = {
        onMessages: (consumer, batch, endpoint, packets) =>
            this.#dispatcher.add(this.#consumers.get(consumer), batch, endpoint, packets),
        onPublished: (consumer, payload) => this.#consumers.get(consumer)?.receive(payload, '', 0),
        onTimedOut: message => {
            this.#timeoutHandlers.get(message)?.();
            this.#timeoutHandlers.delete(message);
        },
        onAccepted: ticket => this.#endWait(ticket)?.resolve(undefined),
        onConfirmed: tickets => tickets.forEach(ticket => this.#errorHandlers.delete(ticket)),
        onFailed: (tickets, firstTicket, count, code, target, cause) => {
            const what = count > 1 ? `${count} messages` : 'a message';
            const error = sendError(code, `${what} for ${target}`, cause);

            this.#owner.onFailed(error, count, firstTicket);
            // rpc sends its replies without an error handler.
            this.#owner.logger.report('error', 'sendFailed', error.message, code, count);
            tickets.forEach(ticket =>
                this.#fail(ticket, sendError(code, `a message for ${target}`, cause)),
            );
        },
        onDone: (request, result) => this.#endWait(request)?.resolve(result),
        onRequestFailed: (request, code, cause) =>
            this.#endWait(request)?.reject(sendError(code, 'an event', cause)),
        onLost: endpoint => {
            const server = this.#owner.discovery.get(endpoint);

            // The transport tries such a broker again by itself.
            if (server) {
                this.brokers.set(endpoint, { presence: 'up', server });
            } else {
                this.brokers.delete(endpoint);
                this.#updateRef();
            }
        },
        onCircuit: (endpoint, isOpen, reason, message) =>
            this.#owner.onCircuit(endpoint, isOpen, { message: oneLine(message), reason }),
        onCredentialsWanted: async (id, host, port, serverName) =>
            this.native.provideCredentials(
                id,
                await this.#owner.askForLogin({ host, port, serverName }),
            ),
        onConsumerFailed: (consumer, step, message) => {
            this.#owner.logger.report('warn', 'queueFailed', oneLine(message), step);
            this.#consumers.get(consumer)?.onError(new Error(oneLine(message)), step);
        },
        onLog: (level, code, subject, message, count) => {
            this.#owner.onNotice(code);
            this.#owner.logger.report(
                level,
                code,
                oneLine(message, MAX_LINE_LENGTH),
                subject,
                count,
            );
        },
    };

    /** Each sender gets one error: by its handler, or else as a rejection. */
    #fail(/** @type {number} */ ticket, /** @type {SendError} */ error) {
        const onError = this.#errorHandlers.get(ticket);
        const waiting = this.#endWait(ticket);

        this.#errorHandlers.delete(ticket);
        if (onError) {
            waiting?.resolve(undefined);
            callUser(onError, error);
        } else {
            waiting?.reject(error);
        }
    }
}

/** @type {(code: SendError['code'], what: string, cause: string) => SendError} */
function sendError(code, what, cause) {
    const error = new Error(`${PROBLEMS[code]} ${what}: ${oneLine(cause, MAX_LINE_LENGTH)}`);

    return Object.assign(error, { cause: new Error(oneLine(cause, MAX_LINE_LENGTH)), code });
}

module.exports = { Transport, nextTicket };
