// @ts-check
'use strict';

// Not the global one: fake timers in tests would stop it.
const { setImmediate } = require('node:timers');

/** @typedef {import('./load.js').Binding} Binding */
/** @typedef {import('../../binding.js').Environment} Environment */
/** @typedef {{ fetchEvents(isWakeup: boolean): boolean }} Wrapper - `fetchEvents` returns whether more events are left */

/**
 * Connects the native thread with the event loop of this JavaScript thread.
 *
 * A *wrapper* is the JavaScript object around one native object: a heartbeat listener, an announcer
 * or a transport. Native code calls `#wake` when it has events, and each wrapper then fetches its
 * own events. The native `Environment` exists only while the bridge has wrappers.
 */
class NativeBridge {
    #loadBinding;
    /** @type {Environment | undefined} */
    #environment;
    /** @type {Set<Wrapper>} */
    #wrappers = new Set();
    /** The wrappers that keep the process running. */
    #referencedWrappers = new Set();
    #isFetchScheduled = false;
    #wakeups = 0;

    /** @param {() => Binding} loadBinding - returns the native binding, or throws */
    constructor(loadBinding) {
        this.#loadBinding = loadBinding;
    }

    /** A new bridge on the same binding. Its events do not wake the wrappers of this bridge. */
    fork() {
        return new NativeBridge(this.#loadBinding);
    }

    /**
     * Loads the binding now.
     *
     * @throws {Error} if the binding cannot be loaded
     */
    load() {
        this.#loadBinding();
    }

    /** How often native code called JavaScript. */
    get wakeups() {
        return this.#wakeups;
    }

    /**
     * Starts a native object, whose wrapper fetches events from now on. If this throws, the bridge
     * is unchanged.
     *
     * @template T
     * @param {Wrapper} wrapper
     * @param {(binding: Binding, environment: Environment) => T} start - creates the native object
     * @returns {T} the result of `start`
     * @throws {RangeError} if native code refuses an argument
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

    /** Keeps the process running until this wrapper is removed, or `unref` is called for it. */
    ref(/** @type {Wrapper | undefined} */ wrapper) {
        if (wrapper && this.#wrappers.has(wrapper) && !this.#referencedWrappers.has(wrapper)) {
            this.#referencedWrappers.add(wrapper);
            if (this.#referencedWrappers.size === 1) {
                this.#environment?.refer();
            }
        }
    }

    /** Stops keeping the process running for this wrapper. */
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
        // If a fetch is scheduled, leave the events to that fetch. Otherwise a stream of wakeups
        // would leave no time for timers and sockets.
        if (!this.#isFetchScheduled) {
            this.#fetchEvents(true);
        }
    }

    /**
     * Lets each wrapper fetch a limited number of events. The rest follows in the next turn of the
     * event loop, so a busy wrapper cannot starve another one.
     */
    #fetchEvents(isWakeup = false) {
        let hasMore = false;
        for (const wrapper of [...this.#wrappers]) {
            try {
                hasMore = wrapper.fetchEvents(isWakeup) || hasMore;
            } catch (error) {
                // The other wrappers still get their events now. This wrapper continues in the next
                // turn.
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
                this.#fetchEvents();
            });
        }
    }
}

/** Copies a native error, which may not be an `instanceof Error` in Jest or in a `vm` context. */
function toLocalError(/** @type {any} */ error) {
    const Type = error.code === 'InvalidArg' ? RangeError : Error;
    return new Type(error.message, { cause: error });
}

exports.NativeBridge = NativeBridge;
