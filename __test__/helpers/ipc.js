'use strict';

// For scripts that a test runs as a `Program`: prints events, and answers questions.

const { createInterface } = require('node:readline');

const { monotonicNow } = require('../../scripts/workload/wait.js');

/** Prints an event, with the time. */
function print(event, more) {
    process.stdout.write(`${JSON.stringify({ event, at: monotonicNow(), ...more })}\n`);
}

/**
 * Reads lines from standard input: the name of a function and its arguments. Calls the function,
 * and prints what it returns as the answer. Resolves when standard input ends.
 */
async function serveCommands(functions) {
    for await (const line of createInterface({ input: process.stdin })) {
        const [name, ...args] = line.split(' ');
        print('answer', functions[name](...args));
    }
}

module.exports = { serveCommands, print };
