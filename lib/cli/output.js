'use strict';

// A command that can't print still finishes its work, but doesn't report success. A closed pipe
// isn't a failure: it only means that a reader such as `head` has seen enough.

const { stderr, stdout } = process;

let hasFailed = false;

/** Keeps write errors from ending the process, and reports the first one on stdout. */
function handleWriteErrors() {
    stdout.on('error', (/** @type {NodeJS.ErrnoException} */ error) => {
        if (error.code !== 'EPIPE' && !hasFailed) {
            hasFailed = true;
            console.error(`error: cannot write to stdout: ${error.message}`);
        }
    });
    // With `2>&1`, this stream fails too, and there's nowhere left to say so.
    stderr.on('error', () => {});
}

/** Exits once the output is flushed, even if connections are still open. Lost output turns 0 into 1. */
function exit(/** @type {number} */ code) {
    // A stream only emits `error` after it has run the callbacks of its writes.
    stdout.write('', () => setImmediate(() => process.exit(code || (hasFailed ? 1 : 0))));
}

module.exports = { exit, handleWriteErrors };
