// @ts-check
'use strict';

/**
 * Runs a few tasks at a time, in order. Asking 50 large brokers at once would take hundreds of
 * megabytes, and block the event loop until their commands time out.
 */
class Turns {
    #free;
    /** @type {((value: void) => void)[]} */
    #waiting = [];

    constructor(/** @type {number} */ atOnce) {
        this.#free = atOnce;
    }

    /** @type {<T>(task: () => Promise<T>) => Promise<T>} */
    take = async task => {
        if (--this.#free < 0) {
            await new Promise(resolve => this.#waiting.push(resolve));
        }
        try {
            return await task();
        } finally {
            this.#free += 1;
            this.#waiting.shift()?.();
        }
    };
}

exports.Turns = Turns;
