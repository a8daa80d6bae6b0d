// @ts-check
'use strict';

// Fault:    with `cleanup`, the default of rpc, a broker's watcher deletes the reply queues of clients
//           that are not connected to it. A busy client has not connected to a new broker yet.
// Versions: all.
// Fix:      no cleanup in the first minute on a broker.

const { now } = require('../../time.js');
const { wrap } = require('../wrap.js');

const GRACE_PERIOD_MS = 60_000;

function apply(/** @type {import('../adapter.js').QueueAdapter} */ { queue }) {
    const allowedAt = now() + GRACE_PERIOD_MS;

    // Without this method, the other fixes still work.
    if (queue.processCleanup) {
        wrap(
            queue,
            'processCleanup',
            cleanUp =>
                async (...args) =>
                    now() < allowedAt ? queue : cleanUp(...args),
        );
    }
}

module.exports = { apply, needs: [] };
