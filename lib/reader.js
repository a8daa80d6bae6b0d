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

/** @typedef {{ id: number, isAnswered: boolean }} Leased - `id` is the transport's */

/**
 * @typedef {object} Host - the queue of a reader
 * @property {CoreQueue} imq
 * @property {string} key
 * @property {boolean} dropsDuplicates
 * @property {boolean} isLimited - whether `concurrency` applies
 * @property {{ count: number }} running - the messages of the queue whose handlers have not ended
 * @property {Map<unknown, Leased>} leased - those that have a lease, by the id in the packet
 * @property {() => boolean} isDestroyed
 * @property {(error: unknown, step: string, problem?: string) => void} report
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
        const { isDestroyed, isLimited, leased, running } = this.#host;
        const envelope = this.#decode(packet, endpoint);
        const release = (/** @type {boolean} */ isDone) =>
            (this.hasLeases || isLimited) && this.#transport.release(id, isDone);

        if (!envelope || this.#isDuplicate(envelope.id, packet, endpoint)) {
            release(true);
            return;
        }
        const lease = this.hasLeases && { id, isAnswered: false };
        const name = envelope.id ?? id;
        const letGo = lease && this.#transport.hold();

        if (lease) {
            leased.set(name, lease);
        }
        const handled = this.#handle(envelope);
        const end = () => {
            running.count -= 1;
            // From 3.5.2, core refuses a reply after `destroy()`. Another process has to run that call again.
            release(!handled || !lease || !isDestroyed() || lease.isAnswered);
            if (letGo) {
                letGo();
            }
            // A duplicate may have taken its place.
            if (leased.get(name) === lease) {
                leased.delete(name);
            }
        };

        running.count += 1;
        if (handled) {
            handled.then(end, error => {
                this.#failed(error);
                end();
            });
        } else {
            end();
        }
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

    /** @type {(id: unknown, packet: string, endpoint: string) => boolean} */
    #isDuplicate(id, packet, endpoint) {
        if (!this.#host.dropsDuplicates || typeof id !== 'string') {
            return false;
        }
        const name = `${this.#host.key} ${id}`;
        const source = recent.get(name) ?? older.get(name);

        if (!source && recent.set(name, endpoint).size >= RECENT_MESSAGES) {
            [older, recent] = [recent, new Map()];
        }
        // A message that is repeated on purpose ends with a space, unless a stock sweeper has returned it.
        return (
            source !== undefined &&
            !packet.endsWith(' ') &&
            !(source === endpoint && this.hasLeases)
        );
    }
}

/** After a reply has failed, its request may come again from any broker. That is no duplicate. */
function forgetHandled() {
    [older, recent] = [new Map(), new Map()];
}

module.exports = { Reader, forgetHandled };
