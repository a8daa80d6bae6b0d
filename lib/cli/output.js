'use strict';

// A command that can't print still finishes its work, but doesn't report success. A closed pipe
// isn't a failure: it only means that a reader such as `head` has seen enough.

const { stderr, stdout } = process;

let hasFailed = false;

/** Keeps write errors from ending the process, and says so once if stdout fails. */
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

/**
 * Exits once the output is flushed, even if connections are still open. If any output was lost, a
 * `code` of 0 becomes 1.
 */
function exit(/** @type {number} */ code) {
    // Wait a turn, because a failed write doesn't emit `error` right away.
    const finish = () => setImmediate(() => process.exit(code || (hasFailed ? 1 : 0)));

    // Even an empty write can fail, so only use one if there's output to wait for.
    if (stdout.writableLength > 0) {
        stdout.write('', finish);
    } else {
        finish();
    }
}

module.exports = { exit, handleWriteErrors };
