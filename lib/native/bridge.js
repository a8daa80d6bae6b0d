'use strict';

// Imported so that fake timers in the user's tests can't replace it.
const { setImmediate } = require('node:timers');

/** @typedef {import('./load.js').Binding} Binding */
/** @typedef {import('../../binding.js').Environment} Environment */

/**
 * @typedef {object} Wrapper
 * @property {(isWakeup: boolean) => boolean} fetchNotifications - returns whether to call it again
 *     in the next turn
 */

/**
 * Connects native threads to this thread's event loop.
 *
 * A *wrapper* is the JavaScript side of a native heartbeat listener, announcer or transport. Native
 * code calls `#wake` when it has notifications, and each wrapper then fetches its own. The native
 * `Environment` only exists while there are wrappers.
 */
class NativeBridge {
    #loadBinding;
    /** @type {Environment | undefined} */
    #environment;
    /** @type {Set<Wrapper>} */
    #wrappers = new Set();
    /** The wrappers that are keeping the process alive. */
    #referencedWrappers = new Set();
    #isFetchScheduled = false;
    #wakeups = 0;

    /** @param {() => Binding} loadBinding - returns the native binding, or throws */
    constructor(loadBinding) {
        this.#loadBinding = loadBinding;
    }

    /** Creates a bridge with the same binding but independent wakeups. */
    fork() {
        return new NativeBridge(this.#loadBinding);
    }

    /**
     * Loads the binding eagerly.
     *
     * @throws {Error} if the binding cannot be loaded
     */
    load() {
        this.#loadBinding();
    }

    /** How many times native code has woken the event loop. */
    get wakeups() {
        return this.#wakeups;
    }

    /**
     * Starts a native object and registers its wrapper for notifications. If this throws, the
     * bridge is left unchanged.
     *
     * @template T
     * @param {Wrapper} wrapper
     * @param {(binding: Binding, environment: Environment) => T} start - creates the native object
     * @returns {T} the result of `start`
     * @throws {RangeError} if native code rejects an argument
     * @throws {Error} if the binding cannot be loaded, or the object cannot be started
     */
    add(wrapper, start) {
        const binding = this.#loadBinding();
        this.#environment ??= new binding.Environment(() => this.#wake());

        try {
            const started = start(binding, this.#environment);
            this.#wrappers.add(wrapper);
            return started;
        } catch (error) {
            throw toLocalError(error);
        } finally {
            this.#closeIfUnused();
        }
    }

    /** Call this after a wrapper has closed its native object. */
    remove(/** @type {Wrapper} */ wrapper) {
        this.unref(wrapper);
        this.#wrappers.delete(wrapper);
        this.#closeIfUnused();
    }

    /** Keeps the process alive until this wrapper is removed or passed to `unref`. */
    ref(/** @type {Wrapper | undefined} */ wrapper) {
        if (wrapper && this.#wrappers.has(wrapper) && !this.#referencedWrappers.has(wrapper)) {
            this.#referencedWrappers.add(wrapper);
            if (this.#referencedWrappers.size === 1) {
                this.#environment?.refer();
            }
        }
    }

    /** Stops this wrapper from keeping the process alive. */
    unref(/** @type {Wrapper | undefined} */ wrapper) {
        if (this.#referencedWrappers.delete(wrapper) && this.#referencedWrappers.size === 0) {
            this.#environment?.unrefer();
        }
    }

    #closeIfUnused() {
        if (this.#wrappers.size === 0) {
            this.#environment?.close();
            this.#environment = undefined;
        }
    }

    #wake() {
        this.#wakeups += 1;
        // If a fetch is already scheduled, let it do the work. Otherwise, a stream of wakeups could
        // starve timers and sockets.
        if (!this.#isFetchScheduled) {
            this.#fetchNotifications(true);
        }
    }

    /**
     * Lets each wrapper fetch a limited number of notifications. The rest wait for the next event
     * loop turn, so a busy wrapper can't starve the others.
     */
    #fetchNotifications(isWakeup = false) {
        let hasMore = false;
        for (const wrapper of [...this.#wrappers]) {
            try {
                hasMore = wrapper.fetchNotifications(isWakeup) || hasMore;
            } catch (error) {
                // Carry on with the other wrappers, and come back to this one in the next turn.
                hasMore = true;
                process.nextTick(() => {
                    throw error;
                });
            }
        }
        if (hasMore && !this.#isFetchScheduled) {
            this.#isFetchScheduled = true;
            setImmediate(() => {
                this.#isFetchScheduled = false;
                this.#fetchNotifications();
            });
        }
    }
}

/** Recreates a native error, since `instanceof Error` can fail for it in Jest or a `vm` context. */
function toLocalError(/** @type {any} */ error) {
    const Type = error.code === 'InvalidArg' ? RangeError : Error;
    return new Type(error.message, { cause: error });
}

exports.NativeBridge = NativeBridge;
