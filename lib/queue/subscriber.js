// @ts-check
'use strict';

const { isPromise } = require('../util/time.js');
const { inEmptyContext } = require('../util/user-code.js');
const { parseJson } = require('./packet.js');

/** @import { Receiver, ReportError } from '../native/types.js' */

/**
 * Gives the events of one channel to the handlers of a queue, from `subscribe()` until
 * `unsubscribe()` or `destroy()`.
 *
 * @implements {Receiver}
 */
class Subscriber {
    #reportError;
    /** @type {Function[]} */
    handlers = [];

    /**
     * @param {number} id - the id of this receiver in the transport
     * @param {string} channel - the name of the channel, without the prefix
     * @param {ReportError} reportError
     */
    constructor(id, channel, reportError) {
        this.id = id;
        this.channel = channel;
        this.#reportError = reportError;
    }

    /** @type {Receiver['onError']} */
    onError(error, step) {
        this.#reportError(error, step);
    }

    /** Calls each handler with an event. A handler that fails does not stop the other handlers. */
    receive(/** @type {string} */ payload) {
        for (const handler of [...this.handlers]) {
            try {
                // Each handler gets an object of its own, since a handler may change that object.
                const result = inEmptyContext(() => handler(parseJson(payload)));

                if (isPromise(result)) {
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
            message: `an event on "${this.channel}" was not handled`,
        });
}

exports.Subscriber = Subscriber;
