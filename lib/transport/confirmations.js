'use strict';

// Tells `manager.sendAndConfirm()` when a broker has stored its job. This only observes: the job
// takes the same path as any other that has an error handler.

const BYPASSED =
    'the job cannot be confirmed, though it may still arrive. A stub or wrapper on send() must ' +
    'pass on all four arguments, including the same error handler, and return the result. The ' +
    'queue must use RustUDPClusterManager, without core\'s "cluster" option';

/**
 * A waiter is stored on its error handler, since that's the only value of ours that core's `send()`
 * passes on to the transport. A `WeakMap` would cause long garbage collection pauses under load.
 */
const WAITER = Symbol('waiter');

/**
 * Waits for one call of `send()` to resolve, and for its jobs to be confirmed. There's normally one
 * job, but a stub or wrapper on `send()` can send none, or several.
 */
class Waiter {
    /** The jobs that have reached a transport. @type {string[]} */
    #ids = [];
    /** One step for `send()` itself, plus one for each unconfirmed job. */
    #remainingSteps = 1;
    /** @type {(id: string) => void} */
    #resolve = () => {};
    /** @type {string | undefined} */
    #result;
    /** The error handler for `send()`, which rejects `promise`. @type {(error: unknown) => void} */
    onError = () => {};
    /** Resolves with the job's ID. @type {Promise<string>} */
    promise = new Promise((resolve, reject) => {
        this.#resolve = resolve;
        this.onError = Object.assign(reject, { [WAITER]: this });
    });

    /** Returns the waiter that an error handler belongs to, if any. */
    static of(/** @type {Function & { [WAITER]?: Waiter } | undefined} */ onError) {
        // A user's handler can be a mock that throws for unknown properties.
        const waiter = onError && Object.hasOwn(onError, WAITER) ? onError[WAITER] : undefined;

        // A proxy or copy of our handler has the property too, but may not pass errors on.
        return waiter?.onError === onError ? waiter : undefined;
    }

    addJob(/** @type {string} */ id) {
        this.#ids.push(id);
        this.#remainingSteps += 1;
    }

    /** Takes the result of `send()`. If it's an ID, that tells us which job is the caller's. */
    watch(/** @type {unknown} */ sent) {
        Promise.resolve(sent).then(value => {
            this.#result =
                typeof value === 'string' ? this.#ids.find(id => id === value) : this.#ids[0];
            this.finishStep();
        }, this.onError);
    }

    finishStep() {
        if (--this.#remainingSteps > 0) {
            return;
        }
        if (this.#result) {
            this.#resolve(this.#result);
        } else {
            this.onError(new TypeError(BYPASSED));
        }
    }
}

exports.Waiter = Waiter;
