// @ts-check
'use strict';

// Fault:    a queue emits `error` when a read fails. Without a listener, that ends the process.
// Versions: 2.x, which we recognise by the missing `available`.
// Fix:      the error is logged.

const { wrap } = require('../wrap.js');

function apply(/** @type {import('../adapter.js').QueueAdapter} */ { queue }) {
    // A permanent listener would not do: `destroy()` removes all of them first.
    wrap(queue, 'emitError', emitError => (...args) => {
        if (queue.listenerCount('error') === 0) {
            // Core logs the error after it has emitted it.
            queue.once('error', () => {});
        }
        emitError(...args);
    });
}

module.exports = { apply, needs: ['emitError'], onlyCore2: true };
