// @ts-check
'use strict';

// Does for older versions of @imqueue/core what newer ones do themselves. The methods of a queue
// show its version. This is what each version does:
//
// | core        | a broker's announcements stop        | a broker announces `down` |
// | ----------- | ------------------------------------ | ------------------------- |
// | up to 3.6   | removes it                           | ends its queue            |
// | 3.7         | asks it once, keeps it if it answers | ends its queue            |
// | 3.8, 3.9    | asks it again and again              | ends its queue            |
// | next        | the same                             | reads it while it answers |
//
// Core 2.x has more faults: see core-2.js.

const { once } = require('node:events');

const { errorText } = require('../logger.js');
const { sleep, withTimeout } = require('../time.js');
const {
    ENDING_LIMIT_MS,
    answers,
    cut,
    followConnections,
    whenEnded,
} = require('../queue-connections.js');
const { replaceMethod } = require('../replace-method.js');
const { endpointOf } = require('../server.js');
const { callAndProtect, keepMessages, protectQueue } = require('./core-2.js');

/** A silent broker is asked at most this often. */
const MIN_ASK_PERIOD_MS = 1000;

/** Changes the calls of one cluster, so that an older core behaves like the next one. */
class Guard {
    #isDetached = false;
    #report;
    /** Resolves when the queues of all leaving brokers have ended. */
    #leavingEnded = Promise.resolve();
    /** The queues that messages may go to. */
    #queues = new Set();
    /** By endpoint: ends the work for a silent or leaving broker. */
    #watches = new Map();

    /** @param {import('../logger.js').Report} report - writes to the log */
    constructor(report) {
        this.#report = report;
    }

    /** Calls `add`, which gives the cluster a broker, and protects the queue that the cluster makes. */
    add(endpoint, add) {
        if (this.#endWatch(endpoint)) {
            // The queue of a leaving broker starts to end in the next turn. Wait for that.
            return sleep(0)
                .then(() => whenEnded(endpoint))
                .then(() => (this.#isDetached ? undefined : this.add(endpoint, add)));
        }
        return callAndProtect(add, queue => this.protect(queue, endpoint));
    }

    protect(queue, endpoint) {
        protectQueue(queue, this.#queues, error =>
            this.#report(
                'warn',
                'queueFailed',
                `the queue of ${endpoint} failed: ${errorText(error)}`,
            ),
        );
    }

    /**
     * Calls `remove`, which takes a broker from the cluster. An older core drops the broker at
     * once. So this first asks a silent broker, and goes on reading from a leaving one.
     *
     * @param {object} broker
     * @param {object} broker.record
     * @param {object} [broker.queue] - if the cluster shows one
     * @param {{ lapsed: boolean, leaving: boolean }} [broker.removal] - why, unless the broker is gone
     * @param {() => boolean} [broker.isMember] - whether the cluster still has it
     * @param {() => unknown} remove
     */
    remove({ record, queue, removal, isMember }, remove) {
        const endpoint = endpointOf(record);
        const removeNow = () => {
            keepMessages(queue);
            return remove();
        };

        this.#endWatch(endpoint);
        if (!queue || !removal) {
            return removeNow();
        }
        const tryToRemove = async () => {
            try {
                await removeNow();
            } catch (error) {
                const message = `remove() of a cluster failed for ${endpoint}`;
                this.#report(
                    'error',
                    'removeFailed',
                    `${message}: ${errorText(error, { stack: true })}`,
                );
            }
        };
        const watch = new AbortController();
        const period = Math.max(record.timeout, MIN_ASK_PERIOD_MS);
        const step = removal.lapsed
            ? this.#askWhileSilent(queue, period, isMember, watch.signal, tryToRemove)
            : this.#readWhileLeaving(queue, watch, tryToRemove);

        this.#watches.set(endpoint, watch);
        step.finally(() => {
            if (this.#watches.get(endpoint) === watch) {
                this.#watches.delete(endpoint);
            }
        });
        return undefined;
    }

    /** Ends all work. Resolves when the queues of leaving brokers have ended. */
    async detach() {
        this.#isDetached = true;
        [...this.#watches.keys()].forEach(endpoint => this.#endWatch(endpoint));
        await withTimeout(ENDING_LIMIT_MS, this.#leavingEnded);
    }

    async #askWhileSilent(queue, period, isMember, signal, remove) {
        // Only queues of core 3.7 and newer have this method.
        const coreAsks = typeof queue.drain === 'function';

        do {
            if (coreAsks) {
                remove();
            } else if (!(await answers(queue)) && !signal.aborted) {
                cut(queue);
                remove();
            }
            await sleep(period);
        } while (!signal.aborted && isMember());
    }

    /** If the core ends the queue of a leaving broker, delays this while the broker answers. */
    async #readWhileLeaving(queue, watch, remove) {
        const isOver = once(watch.signal, 'abort');
        let coreEndsIt = false;
        const putBack = ['drain', 'destroy'].map(method =>
            replaceMethod(queue, method, end => (...args) => {
                const ended = isOver.then(() => end(...args));

                coreEndsIt = true;
                this.#leavingEnded = Promise.allSettled([this.#leavingEnded, ended]).then(() => {});
                return ended;
            }),
        );

        this.#queues.delete(queue);
        remove();
        putBack.forEach(restore => restore());
        if (coreEndsIt) {
            const unfollow = followConnections(queue, () => watch.abort());

            while (!watch.signal.aborted && (await answers(queue))) {
                await sleep(MIN_ASK_PERIOD_MS);
            }
            unfollow();
            watch.abort();
        }
    }

    #endWatch(endpoint) {
        this.#watches.get(endpoint)?.abort();
        return this.#watches.delete(endpoint);
    }
}

exports.Guard = Guard;
