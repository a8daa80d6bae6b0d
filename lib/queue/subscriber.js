'use strict';

const { inEmptyContext } = require('../util/user-code.js');
const { parseJson } = require('./packet.js');

/** @import { Receiver, ReportError } from '../native/types.js' */

/**
 * Passes a channel's events to a queue's handlers, from `subscribe()` until `unsubscribe()` or
 * `destroy()`.
 *
 * @implements {Receiver}
 */
class Subscriber {
    #isAwaited;
    #reportError;
    #running;
    /** @type {Function[]} */
    handlers = [];

    /**
     * @param {number} id - identifies this receiver to the transport
     * @param {string} channel - the channel name, without the prefix
     * @param {ReportError} reportError
     * @param {import('./settings.js').IsAwaited} isAwaited
     * @param {Set<Promise<unknown>>} running - holds each handler's promise while it's pending
     */
    constructor(id, channel, reportError, isAwaited, running) {
        this.id = id;
        this.channel = channel;
        this.#isAwaited = isAwaited;
        this.#reportError = reportError;
        this.#running = running;
    }

    /** @type {Receiver['onError']} */
    onError(error, step) {
        this.#reportError(error, step);
    }

    /** Passes an event to every handler, even if some of them fail. */
    receive(/** @type {string} */ payload) {
        for (const handler of [...this.handlers]) {
            try {
                // Parse the payload for each handler, since they may modify the result.
                const result = inEmptyContext(() => handler(parseJson(payload)));

                if (this.#isAwaited(result)) {
                    this.#waitFor(result);
                }
            } catch (error) {
                this.#onHandlerFailed(error);
            }
        }
    }

    #waitFor(/** @type {Promise<unknown>} */ result) {
        const finish = () => this.#running.delete(finished);
        /** @type {Promise<unknown>} */
        const finished = Promise.resolve(result).then(finish, error => {
            finish();
            this.#onHandlerFailed(error);
        });

        this.#running.add(finished);
    }

    #onHandlerFailed = (/** @type {unknown} */ error) =>
        this.#reportError(error, 'OnSubscribe', {
            code: 'eventHandlerFailed',
            message: `failed to handle an event on "${this.channel}"`,
        });
}

exports.Subscriber = Subscriber;
