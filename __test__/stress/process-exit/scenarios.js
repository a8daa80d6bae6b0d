'use strict';

/**
 * The expected end of each scenario in program.js. If only a worker ends, the main thread goes on,
 * and ends with its own exit code.
 */
const SCENARIOS = {
    'process.exit': { code: 7, signal: null },
    'process.exit beside workers': { code: 7, signal: null },
    'uncaught exception': { code: 1, signal: null, stderr: /^Error: on purpose$/m },
    SIGTERM: { code: null, signal: 'SIGTERM', kill: true },
    'SIGTERM with a handler': { code: 3, signal: null, kill: true },
    'worker.terminate()': { code: 4, signal: null },
    'process.exit of a worker': { code: 4, signal: null },
    'natural end of a worker': { code: 4, signal: null },
    'exception of a worker': { code: 4, signal: null },
};

exports.SCENARIOS = SCENARIOS;
