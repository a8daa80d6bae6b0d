'use strict';

/** How much unused time a link can make up for, so that late timers don't lower its rate. */
const CREDIT_MS = 500;

/** A bandwidth limit that several sockets share, as the connections of one host do. */
class SharedLink {
    #freeAt = 0;

    /** @param {number} rate - in bytes per second */
    constructor(rate) {
        this.rate = rate;
    }

    /** Pauses a socket until the link has carried the bytes that were just read from it. */
    charge(socket, bytes) {
        const now = performance.now();

        this.#freeAt = Math.max(this.#freeAt, now - CREDIT_MS) + (1000 * bytes) / this.rate;
        if (this.#freeAt > now) {
            socket.pause();
            setTimeout(() => socket.resume(), this.#freeAt - now);
        }
    }
}

exports.SharedLink = SharedLink;
