'use strict';

// Turns whatever user code throws into one line of text.
//
// We never hand the error itself to a logger. Some drop it (pino, after a string), and others print
// everything attached to it, which for an HTTP client includes the request's credentials. Staying
// on one line means that a search for a log code or a message's ID finds the whole record.

const { inspect } = require('node:util');

const { oneLine } = require('./logger.js');

// An error can quote a whole message or response, and an outage can fail thousands of handlers.
const MAX_SUMMARY_LENGTH = 1000;
const MAX_STACK_LENGTH = 3000;
const MAX_CAUSES = 4;

/** Describes an error and its causes, without stack traces. Never throws. */
function errorText(/** @type {unknown} */ error) {
    return describeChain(error, summaryOf);
}

/** Like `errorText`, with a stack trace for each. */
function errorDetails(/** @type {unknown} */ error) {
    return describeChain(error, part => `${summaryOf(part)} ${framesOf(part)}`.trimEnd());
}

/** @type {(error: unknown, describe: (error: unknown) => string) => string} */
function describeChain(error, describe) {
    const chain = new Set([error]);
    const texts = [];

    // This loop also visits the causes that it adds, and the set prevents cycles.
    for (const part of chain) {
        try {
            texts.push(describe(part));
            causesOf(part).forEach(cause => chain.size <= MAX_CAUSES && chain.add(cause));
        } catch {
            texts.push('unknown error (cannot convert it to a string)');
        }
    }
    return texts.join('; caused by ');
}

/** An `AggregateError`, such as Node.js's for a refused connection, may have no message itself. */
function causesOf(/** @type {any} */ error) {
    const errors = Array.isArray(error?.errors) ? error.errors.slice(0, MAX_CAUSES) : [];

    // Other libraries use `errors` for data, such as the values that failed validation.
    return [error?.cause, ...errors.filter(hasMessage)].filter(cause => cause !== undefined);
}

/** This also accepts plain objects, which is what rpc rejects with. */
function hasMessage(/** @type {any} */ value) {
    return typeof value?.message === 'string';
}

function summaryOf(/** @type {any} */ error) {
    if (!hasMessage(error)) {
        return oneLine(typeof error === 'string' ? error : show(error), MAX_SUMMARY_LENGTH);
    }
    const { code, message, name } = error;
    const text = [name, message].filter(part => part && typeof part === 'string').join(': ');
    const hasCode = ['number', 'string'].includes(typeof code) && !text.includes(code);

    return oneLine(text, MAX_SUMMARY_LENGTH) + (hasCode ? ` (${oneLine(String(code))})` : '');
}

/** Shows a plain object's own values, but only the class of anything else, such as a socket. */
function show(/** @type {unknown} */ value) {
    const isPlain = ['Array', 'Object', undefined].includes(Object(value).constructor?.name);

    return inspect(value, { breakLength: Infinity, customInspect: false, depth: isPlain ? 0 : -1 });
}

/** Leaves out the start of the stack trace, which repeats the message. */
function framesOf(/** @type {any} */ error) {
    /** @type {string} */
    const stack = typeof error?.stack === 'string' ? error.stack : '';
    const frames = stack
        .split('\n')
        .map(line => line.trim())
        .filter(line => line.startsWith('at '));

    return oneLine(frames.join(' '), MAX_STACK_LENGTH);
}

module.exports = { errorDetails, errorText };
