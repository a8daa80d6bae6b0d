'use strict';

/**
 * Buffers the addon's notifications until the native call returns.
 *
 * We must not run user code or open an async scope during a call into the addon. If a worker thread
 * exits at that point, Node.js finds its async scopes unbalanced and kills the whole process. The
 * callbacks that we pass to `takeNotifications` therefore only record their arguments.
 */
class DeferredNotifications {
    /** @type {{ args: any[], handler: Function }[]} */
    #notifications = [];
    #next = 0;

    get isEmpty() {
        return this.#notifications.length === 0;
    }

    /**
     * Returns a callback that is safe to pass to the addon. `deliver()` runs the handler later.
     *
     * @template {unknown[]} Arguments
     * @param {(...args: Arguments) => unknown} handler
     * @returns {(...args: Arguments) => void}
     */
    defer(handler) {
        return (...args) => void this.#notifications.push({ args, handler });
    }

    /**
     * Applies `defer` to every method of an object.
     *
     * @template {object} Handlers
     * @param {Handlers} handlers
     * @returns {Handlers}
     */
    deferAll(handlers) {
        const entries = Object.entries(handlers).map(([name, run]) => [name, this.defer(run)]);

        return Object.fromEntries(entries);
    }

    /**
     * Handles the buffered notifications in order. If a handler throws or reenters this method (as
     * `process.exit()` does through our exit hook), the next call picks up where this one left off.
     */
    deliver() {
        while (this.#next < this.#notifications.length) {
            const { args, handler } = this.#notifications[this.#next++];

            handler(...args);
        }
        this.#notifications = [];
        this.#next = 0;
    }
}

exports.DeferredNotifications = DeferredNotifications;
