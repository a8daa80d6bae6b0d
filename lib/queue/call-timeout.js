'use strict';

const { toMs } = require('../util/time.js');
const { findScopedCallTimeout } = require('./rpc-scope.js');

/** The longest timeout of any `singleQueue` client so far. Like rpc's queue, it's per process. */
let sharedTimeoutMs = 0;

/**
 * Works out how long an rpc client waits for a reply. If in doubt, it errs on the long side, so that
 * we never give up on a call before its caller.
 *
 * That's the limit of the enclosing `withCallTimeout()`, or else the `callTimeout` in the queue's
 * options. But with rpc's `singleQueue`, all clients send through the first one's queue while keeping
 * their own timeouts, and a request doesn't say which client made it, so we use the longest.
 */
class CallTimeout {
    #logger;
    #options;
    /** @type {import('./rpc-scope.js').ScopedCallTimeout | undefined} */
    #scopedCallTimeout;
    /** Why we couldn't find that function. @type {string | undefined} */
    #problem;

    /**
     * Create one along with each client's queue. Even with `singleQueue`, every client has a queue
     * for events.
     *
     * @param {import('../native/types.js').QueueOptions} options
     * @param {import('../util/logger.js').ThrottledLogger} logger
     */
    constructor(options, logger) {
        this.#logger = logger;
        this.#options = options;
        if (options.singleQueue) {
            sharedTimeoutMs = Math.max(sharedTimeoutMs, toMs(options.callTimeout, 0) || Infinity);
        }
        /** Resolves once we know whether we can see the client's scopes. */
        this.ready = findScopedCallTimeout(found => (this.#scopedCallTimeout = found)).catch(
            error => void (this.#problem = error.message),
        );
    }

    /**
     * Returns a call's timeout in ms, or 0 for no limit. Call this in the caller's async context.
     *
     * @param {{ sentAt?: unknown }} request
     */
    of(request) {
        // Any rpc that has scopes also puts the time in its requests.
        if (!this.#scopedCallTimeout && request.sentAt !== undefined) {
            this.#warn();
            return 0;
        }
        const { callTimeout, singleQueue } = this.#options;
        const timeout =
            this.#scopedCallTimeout?.() ?? (singleQueue ? sharedTimeoutMs : callTimeout);

        return timeout === Infinity ? 0 : toMs(timeout, 0);
    }

    #warn() {
        if (this.#problem !== undefined) {
            this.#logger.onceInProcess(
                'warn',
                'callTimeoutUnknown',
                `cannot reach a client's copy of @imqueue/rpc (${this.#problem}), so its calls ` +
                    'are never skipped, dropped or counted as timeouts, in case they use ' +
                    'withCallTimeout(). Mark @imqueue/rpc as external in your bundler or test runner',
            );
        }
    }
}

exports.CallTimeout = CallTimeout;
