// @ts-check
'use strict';

// Fault:    a start fails if the broker refuses the election of a watcher: if it is full, a replica,
//           or forbids CLIENT LIST. Its messages could still be read.
// Versions: all.
// Fix:      the error is logged. The periodic check of the watcher tries again.

const { wrap } = require('../wrap.js');

function apply(/** @type {import('../adapter.js').QueueAdapter} */ adapter) {
    wrap(adapter.queue, 'initWatcher', elect => async () => {
        try {
            await elect();
        } catch (error) {
            adapter.report(error);
        }
    });
}

module.exports = { apply, needs: ['initWatcher'] };
