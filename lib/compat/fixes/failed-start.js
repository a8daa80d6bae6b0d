// @ts-check
'use strict';

// Fault:    one broker that is down or hung makes `start()` and `subscribe()` of the whole
//           cluster fail or hang. If it joins later, an unhandled rejection ends the process.
// Versions: all. From 3.5.2, the process survives.
// Fix:      the error is logged, and the call returns. Connecting goes on in the background.

const { withTimeout } = require('../../time.js');
const { wrap } = require('../wrap.js');

/** How long `start()` and `subscribe()` wait for one broker. */
const START_TIMEOUT_MS = 2000;

function apply(/** @type {import('../adapter.js').QueueAdapter} */ adapter) {
    const { queue } = adapter;
    /** Ends the wait of each running call. @type {Set<(value?: unknown) => void>} */
    const waiting = new Set();

    for (const method of ['start', 'subscribe']) {
        wrap(queue, method, call => async (...args) => {
            let giveUp = () => {};
            const called = new Promise((resolve, reject) => {
                giveUp = () => resolve(undefined);
                call(...args).then(resolve, reject);
            });

            waiting.add(giveUp);
            try {
                await withTimeout(adapter.isRemoved ? 0 : START_TIMEOUT_MS, called);
            } catch (error) {
                // A wrong argument of the application.
                if (/** @type {Error} */ (error).name === 'TypeError') {
                    throw error;
                }
                adapter.report(error);
            } finally {
                waiting.delete(giveUp);
            }
            return queue;
        });
    }
    wrap(queue, 'destroy', destroy => (...args) => {
        waiting.forEach(giveUp => giveUp());
        return destroy(...args);
    });
}

module.exports = { apply, needs: ['destroy', 'start', 'subscribe'] };
