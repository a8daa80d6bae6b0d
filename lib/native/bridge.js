// @ts-check
'use strict';

// Not the global one: fake timers in tests would stop it.
const { setImmediate } = require('node:timers');

/** @typedef {import('./load.js').Binding} Binding */
/** @typedef {import('../../binding.js').Environment} Environment */
/** @typedef {{ fetchEvents(): boolean }} User */

/**
 * Connects the native thread with the event loop of this JavaScript thread.
 *
 * Native code calls `#wake` when it has events. Then each user (a manager, an announcer or a transport) fetches
 * its own. The native side exists only while there are users.
 */
class NativeBridge {
    #loadBinding;
    /** @type {Environment | undefined} */
    #native;
    /** @type {Set<User>} */
    #users = new Set();
    /** The users that keep the process running. */
    #holders = new Set();
    #isContinuing = false;
    #wakeups = 0;

    /** @param {() => Binding} loadBinding - returns the native binding, or throws */
    constructor(loadBinding) {
        this.#loadBinding = loadBinding;
    }

    /** A bridge with wakeups of its own. */
    fork() {
        return new NativeBridge(this.#loadBinding);
    }

    /** @throws {Error} when there is no binding */
    load() {
        this.#loadBinding();
    }

    /** How often native code called JavaScript. */
    get wakeups() {
        return this.#wakeups;
    }

    /**
     * Starts a native object. From now on, its user fetches the events.
     *
     * @template T
     * @param {User} user - fetches events, and returns whether there are more
     * @param {(binding: Binding, native: Environment) => T} start - makes the native object
     * @returns {T} what `start` returned
     * @throws {RangeError} when native code refuses an argument; then nothing has changed
     * @throws {Error} when there is no binding, or the object cannot be started; likewise
     */
    add(user, start) {
        const binding = this.#loadBinding();
        this.#native ??= new binding.Environment(() => this.#wake());

        try {
            const started = start(binding, this.#native);
            this.#users.add(user);
            return started;
        } catch (error) {
            throw translate(error);
        } finally {
            this.#closeIfUnused();
        }
    }

    /** Call it when a user has closed its native object. */
    remove(/** @type {User} */ user) {
        this.unref(user);
        this.#users.delete(user);
        this.#closeIfUnused();
    }

    /** Keeps the process running for as long as this user is there. */
    ref(/** @type {User | undefined} */ user) {
        if (user && this.#users.has(user) && !this.#holders.has(user)) {
            this.#holders.add(user);
            if (this.#holders.size === 1) {
                this.#native?.refer();
            }
        }
    }

    /** Lets the process end although this user is there. */
    unref(/** @type {User | undefined} */ user) {
        if (this.#holders.delete(user) && this.#holders.size === 0) {
            this.#native?.unrefer();
        }
    }

    #closeIfUnused() {
        if (this.#users.size === 0) {
            this.#native?.close();
            this.#native = undefined;
        }
    }

    #wake() {
        this.#wakeups += 1;
        // Node.js would run a stream of wakeups without a pause for timers and sockets.
        if (!this.#isContinuing) {
            this.#fetchEvents();
        }
    }

    /** Each user fetches some events, and more in the next turn. So no user waits for another. */
    #fetchEvents() {
        let more = false;
        for (const user of [...this.#users]) {
            try {
                more = user.fetchEvents() || more;
            } catch (error) {
                // The other users go on now, and this one in the next turn.
                more = true;
                process.nextTick(() => {
                    throw error;
                });
            }
        }
        if (more && !this.#isContinuing) {
            this.#isContinuing = true;
            setImmediate(() => {
                this.#isContinuing = false;
                this.#fetchEvents();
            });
        }
    }
}

/** A native error may not be an `instanceof Error` in Jest or `vm`. So make a new one. */
function translate(/** @type {any} */ error) {
    const Type = error.code === 'InvalidArg' ? RangeError : Error;
    return new Type(error.message, { cause: error });
}

exports.NativeBridge = NativeBridge;
