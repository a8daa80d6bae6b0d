'use strict';

const { setImmediate: nextTurn } = require('node:timers/promises');

/** A clock that stands still during real I/O, so a busy machine can't cause a timeout. */
class VirtualClock {
    #pending = new Set();
    #timers = new Set();
    now = 0;

    /** A replacement for `node:timers`. */
    timers = {
        clearImmediate: immediate => immediate?.cancel(),
        clearInterval: timer => this.#timers.delete(timer),
        clearTimeout: timer => this.#timers.delete(timer),
        setImmediate: callback => {
            this.waitFor(nextTurn()).then(() => callback?.());
            return { cancel: () => (callback = undefined) };
        },
        setInterval: (callback, ms) => this.#schedule(callback, ms, ms),
        setTimeout: (callback, ms) => this.#schedule(callback, ms),
    };

    sleep = ms => new Promise(resolve => this.#schedule(resolve, ms));

    /** Holds the clock until `promise` settles. */
    waitFor(promise) {
        this.#pending.add(promise);
        return promise.finally(() => this.#pending.delete(promise));
    }

    /** Runs the timers for the next `ms`, or until `isDone` returns true. */
    async advance(ms, isDone = () => false) {
        const end = this.now + ms;

        for (await this.#idle(); !isDone(); await this.#idle()) {
            const [timer] = [...this.#timers]
                .filter(({ at }) => at <= end)
                .sort((a, b) => a.at - b.at);

            this.now = Math.max(this.now, timer?.at ?? end);
            if (!timer) {
                return;
            }
            if (timer.interval) {
                timer.at = this.now + timer.interval;
            } else {
                this.#timers.delete(timer);
            }
            timer.callback();
        }
    }

    /** Moves ahead without running any timers, as if the process were blocked. */
    skip(ms) {
        this.now += ms;
    }

    async #idle() {
        do {
            await Promise.allSettled(this.#pending);
            await nextTurn();
        } while (this.#pending.size > 0);
    }

    #schedule(callback, ms, interval) {
        const timer = { at: this.now + ms, callback, interval, unref: () => timer };

        this.#timers.add(timer);
        return timer;
    }
}

exports.VirtualClock = VirtualClock;
