// @ts-check
'use strict';

const { decode } = require('./packet.js');
const { isPromise } = require('./time.js');

/** @import { Consumer, CoreQueue } from './native/types.js' */

/** With more running handlers, each read takes one message, as in core. */
const MAX_RUNNING = 256;

/** With `redeliver`, a process remembers at least so many messages, to drop their duplicates. */
const RECENT_MESSAGES = 50_000;

/** The broker that each message came from. When `recent` is full, it becomes `older`. @type {Map<string, string>} */
let recent = new Map();
let older = new Map();

/**
 * @typedef {object} Host - the queue of a reader
 * @property {CoreQueue} imq
 * @property {string} key
 * @property {boolean} dropsDuplicates
 * @property {(id: string) => boolean} isDone - whether the lease of a message whose handlers have ended can go
 * @property {(error: unknown, step: string, problem?: string) => void} report
 */

/**
 * Gives the messages of a queue to its listeners, from one start until the next stop.
 *
 * @implements {Consumer}
 */
class Reader {
    #host;
    #running = 0;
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
        return this.#running > MAX_RUNNING;
    }

    /** @type {Consumer['onError']} */
    onError(error, step) {
        this.#host.report(error, step);
    }

    /** @type {Consumer['receive']} */
    receive(packet, endpoint, batch, index) {
        const envelope = this.#decode(packet, endpoint);
        const handled =
            envelope && !this.#isDuplicate(envelope.id, endpoint) && this.#handle(envelope);

        if (!handled) {
            if (this.hasLeases) {
                this.#transport.release(batch, index, true);
            }
            return;
        }
        const letGo = this.hasLeases && this.#transport.hold();
        const end = () => {
            this.#running -= 1;
            if (letGo) {
                this.#transport.release(batch, index, this.#host.isDone(envelope.id));
                letGo();
            }
        };

        this.#running += 1;
        handled.then(end, error => {
            this.#failed(error);
            end();
        });
    }

    #decode(/** @type {string} */ packet, /** @type {string} */ endpoint) {
        try {
            return decode(packet);
        } catch (error) {
            this.#host.report(
                error,
                'OnMessage',
                `a packet from ${endpoint} cannot be decoded, and is dropped`,
            );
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
        this.#host.report(error, 'OnMessage', 'a message handler has failed');
    }

    #isDuplicate(/** @type {unknown} */ id, /** @type {string} */ endpoint) {
        if (!this.#host.dropsDuplicates || typeof id !== 'string') {
            return false;
        }
        const name = `${this.#host.key} ${id}`;
        const source = recent.get(name) ?? older.get(name);

        if (!source && recent.set(name, endpoint).size >= RECENT_MESSAGES) {
            [older, recent] = [recent, new Map()];
        }
        // When a lease expires, its broker repeats the message on purpose.
        return source !== undefined && !(source === endpoint && this.hasLeases);
    }
}

exports.Reader = Reader;
