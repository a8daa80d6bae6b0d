'use strict';

// Node.js exits with 0 when it runs out of work, even if it's still awaiting a promise. So do the
// signal handlers in core and rpc. An exit code alone can't tell a hang from a success.

const { writeSync } = require('node:fs');

/** Awaits `work`, and makes this process or worker fail if it exits before then. */
async function mustFinish(work) {
    const { stack } = new Error('the process exited before it had finished');

    // Setting the code in a listener also overrides `process.exit(0)`.
    function fail(code) {
        if (!code) {
            process.exitCode = 1;
            writeSync(2, `${stack}\n`);
        }
    }

    process.on('exit', fail);
    try {
        return await work;
    } finally {
        process.off('exit', fail);
    }
}

/** Makes this process fail if it runs out of work, as it does when a signal's shutdown hangs. */
function mustExitExplicitly() {
    process.once('beforeExit', () => {
        process.exitCode = 1;
        writeSync(2, 'the process ran out of work before it called process.exit()\n');
    });
}

module.exports = { mustExitExplicitly, mustFinish };
