'use strict';

// Lets a manager without a `logger` use its first queue's.
//
// That logger may be asynchronous, and then loses its last lines when the process exits. Those are
// the ones that report lost messages, so we repeat them on the console.

const { isExiting, watchProcessExit } = require('./native/process-exit.js');
const { after } = require('./util/time.js');

/**
 * How long we assume that a logger needs to write a line. We can't tell that an exit is coming when
 * a script calls `process.exit()` right after `destroy()`, so we keep each error for this long.
 */
const WRITE_TIME_MS = 1000;

/** The errors that may not be written yet. Throttling limits them. @type {Set<{ line: string }>} */
const recentErrors = new Set();
/** Set while there are recent errors. @type {ReturnType<typeof watchProcessExit> | undefined} */
let exitHook;

/**
 * Sends a manager's log to a queue's logger, or to the console if that couldn't take every level.
 *
 * @param {import('./util/logger.js').ThrottledLogger} managerLogger
 * @param {any} queue - core's inner queue
 * @returns {(() => void) | undefined} a function to call when the manager is destroyed
 */
function useQueueLogger(managerLogger, queue) {
    const logger = queue.options?.logger;
    const isUsable = ['info', 'warn', 'error'].every(name => typeof logger?.[name] === 'function');

    if (isUsable && logger !== console) {
        managerLogger.use(logger, repeatOnExit);
    } else {
        managerLogger.use(console);
    }
    // If the service handles signals alone, it may end the process without our seeing an exit.
    return queue.options?.handleSignals === false ? printErrors : undefined;
}

/** @type {import('./util/logger.js').OnLine} */
function repeatOnExit(level, line) {
    if (level !== 'info' && isExiting()) {
        console[level](line);
    } else if (level === 'error') {
        const error = { line };

        if (recentErrors.add(error).size === 1) {
            exitHook = watchProcessExit({ flush: printErrors, onException() {} });
            // If the event loop runs out of work instead, the logger has finished.
            process.on('beforeExit', forgetErrors);
        }
        after(WRITE_TIME_MS, () => {
            if (recentErrors.delete(error) && recentErrors.size === 0) {
                forgetErrors();
            }
        });
    }
}

function printErrors() {
    recentErrors.forEach(({ line }) => console.error(line));
    forgetErrors();
}

function forgetErrors() {
    recentErrors.clear();
    exitHook?.remove();
    process.off('beforeExit', forgetErrors);
}

exports.useQueueLogger = useQueueLogger;
