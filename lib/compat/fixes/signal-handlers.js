// @ts-check
'use strict';

// Fault:    each queue adds signal handlers and never removes them. So a process keeps one queue
//           for each broker that it has ever had.
// Versions: 2.x, which we recognise by the missing `available`.
// Fix:      `destroy()` removes them.

const { wrap } = require('../wrap.js');

/** @type {NodeJS.Signals[]} */
const SIGNALS = ['SIGTERM', 'SIGINT', 'SIGABRT'];

function apply(/** @type {import('../adapter.js').QueueAdapter} */ { queue }) {
    /** @type {NodeJS.SignalsListener[]} */
    let handlers = [];
    let hadHandlers = queue.signalsInitialized;

    // The queue calls this right after it has added its handlers.
    wrap(queue, 'initWatcher', initWatcher => () => {
        if (queue.signalsInitialized && !hadHandlers) {
            handlers = SIGNALS.flatMap(name => process.listeners(name).slice(-1));
            hadHandlers = true;
        }
        return initWatcher();
    });
    wrap(queue, 'destroy', destroy => async (...args) => {
        await destroy(...args);
        handlers.splice(0).forEach((handler, index) => process.off(SIGNALS[index], handler));
        hadHandlers = queue.signalsInitialized = false;
    });
}

module.exports = {
    apply,
    needs: ['destroy', 'initWatcher', 'signalsInitialized'],
    onlyCore2: true,
};
