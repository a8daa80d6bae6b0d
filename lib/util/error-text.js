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
    return describeChain(error, (part, isCause) =>
        `${summaryOf(part, isCause)} ${framesOf(part)}`.trimEnd(),
    );
}

/** @type {(error: unknown, describe: (part: unknown, isCause: boolean) => string) => string} */
function describeChain(error, describe) {
    const chain = new Set([error]);
    const texts = [];

    // This loop also visits the causes that it adds, and the set prevents cycles.
    for (const part of chain) {
        try {
            texts.push(describe(part, texts.length > 0));
            causesOf(part).forEach(cause => chain.size <= MAX_CAUSES && chain.add(cause));
        } catch {
            texts.push('unknown error (cannot convert it to a string)');
        }
    }
    return texts.join('; caused by ');
}

/**
 * Besides `cause`, this finds the errors inside an `AggregateError`, such as Node.js's for a refused
 * connection, and a `SuppressedError`. Those may have no useful message themselves.
 */
function causesOf(/** @type {any} */ value) {
    const { cause, error, errors, suppressed } = Object(value);
    const inner = [
        error,
        suppressed,
        ...(Array.isArray(errors) ? errors.slice(0, MAX_CAUSES) : []),
    ];

    // Other libraries use these names for data, such as the values that failed validation.
    return [cause, ...inner.filter(hasMessage)].filter(part => part !== undefined);
}

/** This also accepts plain objects, which is what rpc rejects with. */
function hasMessage(/** @type {any} */ value) {
    return typeof value?.message === 'string';
}

function summaryOf(/** @type {any} */ error, /** @type {boolean} */ isCause) {
    if (!hasMessage(error)) {
        // Show a thrown object's own values, but only the class of one that's attached as a cause.
        const options = { breakLength: Infinity, customInspect: false, depth: isCause ? -1 : 0 };

        return oneLine(
            typeof error === 'string' ? error : inspect(error, options),
            MAX_SUMMARY_LENGTH,
        );
    }
    const { code, message, name } = error;
    const text = [name, message].filter(part => part && typeof part === 'string').join(': ');
    const hasCode = ['number', 'string'].includes(typeof code) && !text.includes(code);

    return oneLine(text, MAX_SUMMARY_LENGTH) + (hasCode ? ` (${oneLine(String(code))})` : '');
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
