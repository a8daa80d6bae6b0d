// @ts-check
'use strict';

const { decode } = require('./packet.js');
const { isPromise } = require('./time.js');

/** @import { Consumer, CoreQueue } from './native/types.js' */

/** With more running handlers, each read takes one message, as in core. */
const MAX_RUNNING = 256;

/**
 * @typedef {object} Host - the queue of a reader
 * @property {CoreQueue} imq
 * @property {boolean} redelivers
 * @property {boolean} isReplyQueue - whether it is the queue of an rpc client
 * @property {number} maxMessageBytes
 * @property {boolean} isLimited - whether `concurrency` applies
 * @property {import('./running-messages.js').RunningMessages} running
 * @property {() => boolean} isDestroyed
 * @property {(error: unknown, step: string, problem?: { code: string, message: string }) => void} report
 */

/**
 * Gives the messages of a queue to its listeners, from one start until the next stop.
 *
 * @implements {Consumer}
 */
class Reader {
    #host;
    #transport;
    isClosed = false;

    /**
     * @param {number} id
     * @param {import('./native/transport.js').Transport} transport
     * @param {Host} host
     */
    constructor(id, transport, host) {
        this.id = id;
        this.#host = host;
        this.#transport = transport;
        this.hasLeases = Boolean(host.imq.options.safeDelivery);
    }

    wantsMore() {
        return !this.isClosed && this.#host.imq.listenerCount('message') > 0;
    }

    isBusy() {
        return this.#host.running.count > MAX_RUNNING;
    }

    /** @type {Consumer['onError']} */
    onError(error, step) {
        this.#host.report(error, step);
    }

    /** @type {Consumer['receive']} */
    receive(packet, endpoint, id) {
        const { isDestroyed, running } = this.#host;
        const envelope = this.#decode(packet, endpoint);

        if (!envelope) {
            this.#reportEnd(id, 'undecodable');
            return;
        }
        if (this.#isSecondReply(envelope.message)) {
            this.#reportEnd(id, 'finished');
            return;
        }
        const letGo = this.hasLeases ? this.#transport.hold() : undefined;
        // The reply decides about a lease, and about a later copy of the message. Otherwise nobody asks for it.
        const packetId = this.hasLeases || this.#host.redelivers ? envelope.id : undefined;
        const message = { id, isAnswered: false, isReleased: false, letGo, packetId };

        running.add(message);
        const handled = this.#handle(envelope);
        const end = () => {
            // From 3.5.2, core refuses a reply after `destroy()`, and does not tell us. So the call has to run again.
            const isRefused = this.hasLeases && handled && isDestroyed() && !message.isAnswered;

            this.#reportEnd(id, isRefused ? 'replyRefused' : 'finished');
            running.end(message);
        };

        if (handled) {
            this.#transport.onTimeout(id, () => running.timeOut(message));
            handled.then(end, error => {
                this.#failed(error);
                end();
            });
        } else {
            end();
        }
    }

    /** The first reply also tells the transport that it no longer has to keep the request. */
    #isSecondReply(/** @type {any} */ message) {
        const { isReplyQueue, redelivers } = this.#host;
        const isReply = redelivers && isReplyQueue && typeof message?.to === 'string';

        return isReply && !this.#transport.native.claimReply(message.to);
    }

    /** @type {(id: number, outcome: import('./native/transport.js').HandlerOutcome) => void} */
    #reportEnd(id, outcome) {
        this.#transport.handlerEnded(id, outcome, this.hasLeases || this.#host.isLimited);
    }

    #decode(/** @type {string} */ packet, /** @type {string} */ endpoint) {
        try {
            return decode(packet, this.#host.maxMessageBytes);
        } catch (error) {
            const consequence = this.hasLeases ? '' : ', and is dropped';

            this.#host.report(error, 'OnMessage', {
                code: 'decodeFailed',
                message: `a packet from ${endpoint} cannot be decoded${consequence}`,
            });
            return undefined;
        }
    }

    /**
     * `emit` would hide the promises of the listeners.
     *
     * @param {import('./packet.js').Envelope} envelope
     * @returns {Promise<unknown> | undefined} if a listener still runs
     */
    #handle({ from, id, message }) {
        const { imq } = this.#host;
        const promises = [];

        for (const listener of imq.rawListeners('message')) {
            try {
                const result = listener.call(imq, message, id, from);

                if (isPromise(result)) {
                    promises.push(Promise.resolve(result));
                }
            } catch (error) {
                this.#failed(error);
            }
        }
        return promises.length > 1
            ? Promise.all(promises.map(one => one.catch(error => this.#failed(error))))
            : promises[0];
    }

    #failed(/** @type {unknown} */ error) {
        this.#host.report(error, 'OnMessage', {
            code: 'handlerFailed',
            message: 'a message handler has failed',
        });
    }
}

exports.Reader = Reader;
