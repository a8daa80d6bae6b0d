'use strict';

// A command that can't print still finishes its work, but doesn't report success. A closed pipe
// isn't a failure: it only means that a reader such as `head` has seen enough.

const { fstatSync, writeFileSync } = require('node:fs');

const { stderr, stdout } = process;

let hasFailed = false;

/** Keeps write errors from ending the process, and says so once if stdout fails. */
function handleWriteErrors() {
    if (stdout.fd && fstatSync(stdout.fd).isFile()) {
        // oxlint-disable-next-line no-underscore-dangle -- how a stream implements its writes
        stdout._write = writeWhole;
    }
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
 * If a file only has room for part of a chunk, Node.js's stdout drops the rest without an error.
 * `writeFileSync` keeps writing, so it gets one.
 *
 * @type {import('node:stream').Writable['_write']}
 */
function writeWhole(chunk, _encoding, done) {
    try {
        writeFileSync(stdout.fd, chunk);
    } catch (error) {
        return done(/** @type {Error} */ (error));
    }
    done();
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
