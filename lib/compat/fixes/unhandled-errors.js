// @ts-check
'use strict';

// Fault:    a queue emits `error` when a read fails. Without a listener, that ends the process.
// Versions: 2.x, which we recognise by the missing `available`.
// Fix:      the error is logged.

const { errorMonitor } = require('node:events');

const { wrap } = require('../wrap.js');

function apply(/** @type {import('../adapter.js').QueueAdapter} */ adapter) {
    const { queue } = adapter;

    // A listener would not do: `destroy()` removes all of them first.
    wrap(queue, 'emit', emit => (event, ...args) => {
        if (event !== 'error' || queue.listenerCount('error') > 0) {
            return emit(event, ...args);
        }
        emit(errorMonitor, ...args);
        adapter.report(args[0]);
        return false;
    });
}

module.exports = { apply, needs: ['emit', 'listenerCount'], onlyCore2: true };
