// @ts-check
'use strict';

/**
 * Holds the events that the addon reports until the native call has returned.
 *
 * No user code may run, and no async scope may open, while we are inside a call to the addon. If a
 * worker thread exits at that point, Node.js finds its async scopes unbalanced and kills the whole
 * process. The callbacks that we pass to `takeEvents` therefore only record their arguments.
 */
class DeferredEvents {
    /** @type {{ args: any[], handler: Function }[]} */
    #events = [];
    #next = 0;

    /**
     * Returns a callback that is safe to pass to the addon. `deliver()` runs the handler later.
     *
     * @template {unknown[]} Arguments
     * @param {(...args: Arguments) => unknown} handler
     * @returns {(...args: Arguments) => void}
     */
    defer(handler) {
        return (...args) => void this.#events.push({ args, handler });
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
     * Handles the recorded events in order. If a handler throws, or calls this method again (as
     * `process.exit()` does through our exit hook), the next call resumes with the following event.
     */
    deliver() {
        while (this.#next < this.#events.length) {
            const { args, handler } = this.#events[this.#next++];

            handler(...args);
        }
        this.#events = [];
        this.#next = 0;
    }
}

exports.DeferredEvents = DeferredEvents;
