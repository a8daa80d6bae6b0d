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
    /** @type {Function[]} */
    handlers = [];

    /**
     * @param {number} id - identifies this receiver to the transport
     * @param {string} channel - the channel name, without the prefix
     * @param {ReportError} reportError
     * @param {import('./settings.js').IsAwaited} isAwaited
     */
    constructor(id, channel, reportError, isAwaited) {
        this.id = id;
        this.channel = channel;
        this.#isAwaited = isAwaited;
        this.#reportError = reportError;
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
                    result.then(undefined, this.#onHandlerFailed);
                }
            } catch (error) {
                this.#onHandlerFailed(error);
            }
        }
    }

    #onHandlerFailed = (/** @type {unknown} */ error) =>
        this.#reportError(error, 'OnSubscribe', {
            code: 'eventHandlerFailed',
            message: `failed to handle an event on "${this.channel}"`,
        });
}

exports.Subscriber = Subscriber;
