// @ts-check
'use strict';

const { CONFIG } = require('./config.js');

/** @typedef {import('../../index.js').CircuitCause} Cause */
/** @typedef {(isOpen: boolean, cause: Cause) => void} OnChange - a failed trial is no change */

/**
 * The circuit breaker of one broker (Nygard, "Release It!"). One failure opens it. After a while it
 * is half-open, and the next request decides. The time grows as in Envoy's outlier detection.
 */
class CircuitBreaker {
    #closedAt = -Infinity;
    #onChange;
    #openFor = 0;
    #trialAt = 0;
    /** Why it is not closed. @type {Cause | undefined} */
    cause;

    constructor(/** @type {OnChange} */ onChange) {
        this.#onChange = onChange;
    }

    state(/** @type {number} */ now) {
        if (!this.cause) {
            return 'closed';
        }
        return now < this.#trialAt ? 'open' : 'half-open';
    }

    /** @type {(cause: Cause, now: number) => void} */
    onFailure(cause, now) {
        const state = this.state(now);

        if (state === 'open') {
            return;
        }
        const isFirst = state === 'closed' && now - this.#closedAt > CONFIG.resetAfter;

        this.#openFor = isFirst ? CONFIG.openFor : Math.min(2 * this.#openFor, CONFIG.maxOpenFor);
        this.#trialAt = now + this.#openFor;
        this.cause = cause;
        if (state === 'closed') {
            this.#onChange(true, cause);
        }
    }

    /**
     * A request from before the trial proves nothing.
     * @type {(sentAt: number, now: number) => void}
     */
    onSuccess(sentAt, now) {
        const { cause } = this;

        if (cause && sentAt >= this.#trialAt) {
            this.cause = undefined;
            this.#closedAt = now;
            this.#onChange(false, cause);
        }
    }
}

exports.CircuitBreaker = CircuitBreaker;
