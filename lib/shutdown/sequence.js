'use strict';

// The order of a shutdown, for both `manager.shutdown()` (manager.js) and a signal (signals.js).
// By the time it begins, the queues have stopped reading everything but replies.

const { after, MAX_TIMER_MS } = require('../util/time.js');

/**
 * @typedef {object} ShutdownQueue - what a shutdown needs from each queue (../queue/index.js)
 * @property {number} runningCount - how many calls, jobs and events it's handling
 * @property {() => void} updateReader - makes it notice that it must stop reading
 * @property {() => Promise<unknown>} finishHandlers - waits for the handlers that are running now
 * @property {() => Promise<unknown> | undefined} closeSubscriber
 * @property {import('../transport/pool.js').TransportPool} pool
 * @property {() => Promise<void>} destroy
 */

/** @typedef {Set<ShutdownQueue>} Queues - handlers may add to these along the way */

/** @type {(queues: Queues, action: (queue: ShutdownQueue) => unknown) => Promise<unknown>} */
const forAll = (queues, action) => Promise.all([...queues].map(action));

/** @type {(queues: Queues) => Promise<unknown>} */
const finishHandlers = queues => forAll(queues, queue => queue.finishHandlers());

/** @type {(queues: Queues) => Promise<unknown>} */
const destroyAll = queues => forAll(queues, queue => queue.destroy());

/** @type {(queues: Queues) => Set<ShutdownQueue['pool']>} */
const poolsOf = queues => new Set([...queues].map(queue => queue.pool));

/** @type {((queues: Queues) => Promise<unknown>)[]} */
const STEPS = [
    // A handler may be waiting for an event, so subscriptions last until it has finished.
    finishHandlers,
    queues => forAll(queues, queue => queue.closeSubscriber()),
    // These are for the events that arrived meanwhile.
    finishHandlers,
    queues => Promise.all([...poolsOf(queues)].map(pool => pool.finishSending())),
];

/**
 * Lets the queues finish their work, and then destroys them. Once `deadline` aborts, it skips
 * straight to destroying them, which has time limits of its own.
 *
 * @type {(queues: Queues, deadline?: AbortSignal) => Promise<void>}
 */
async function shutDown(queues, deadline) {
    // Neither a promise nor a signal's timer keeps the process alive.
    const release = after(MAX_TIMER_MS, () => {}, { ref: true });

    for (const step of STEPS) {
        if (!deadline?.aborted) {
            await unlessAborted(step(queues), deadline);
        }
    }
    release();
    await destroyAll(queues);
}

/**
 * Waits for some work, or until the signal aborts.
 *
 * @type {(work: Promise<unknown>, signal?: AbortSignal) => Promise<void>}
 */
async function unlessAborted(work, signal) {
    const { promise: aborted, resolve } = Promise.withResolvers();

    signal?.addEventListener('abort', resolve);
    await Promise.race([work, signal?.aborted || aborted]).finally(() =>
        signal?.removeEventListener('abort', resolve),
    );
}

module.exports = { destroyAll, finishHandlers, poolsOf, shutDown, unlessAborted };
