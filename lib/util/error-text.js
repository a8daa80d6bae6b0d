'use strict';

// Turns whatever user code throws into one line of text, for the log or a dead letter's reason.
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
/** A reason stays in Redis, so its stack traces share one limit. */
const MAX_STORED_STACK_LENGTH = 4000;

const UNKNOWN_ERROR = 'unknown error (cannot convert it to a string)';

/** Describes an error and its causes, without stack traces. Never throws. */
function errorText(/** @type {unknown} */ error) {
    return describeChain(error, summaryOf);
}

/** Like `errorText`, with a stack trace for each. */
function errorDetails(/** @type {unknown} */ error) {
    return describeChain(error, detailsOf);
}

/**
 * Returns the `error` of a dead letter's reason, as JSON. It has nothing that `errorDetails` leaves
 * out. Its `stack` ends with the causes. Never throws.
 */
function errorJson(/** @type {unknown} */ error) {
    try {
        const stack = describeChain(error, (part, isCause) =>
            isCause ? detailsOf(part, true) : framesOf(part),
        );
        const fields = {
            ...fieldsOf(error),
            stack: stack.replace(/^; /, '').slice(0, MAX_STORED_STACK_LENGTH),
        };

        // Other JSON parsers reject half of a surrogate pair.
        return JSON.stringify(fields, (name, text) =>
            name ? text?.toWellFormed() || undefined : text,
        );
    } catch {
        return JSON.stringify({ message: UNKNOWN_ERROR });
    }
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
            texts.push(UNKNOWN_ERROR);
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

function detailsOf(/** @type {unknown} */ error, /** @type {boolean} */ isCause) {
    return `${summaryOf(error, isCause)} ${framesOf(error)}`.trimEnd();
}

function summaryOf(/** @type {unknown} */ error, /** @type {boolean} */ isCause) {
    const { code, message, name } = fieldsOf(error, isCause);
    const text = [name, message].filter(Boolean).join(': ');

    return code && !text.includes(code) ? `${text} (${code})` : text;
}

/**
 * Picks the parts of an error that are safe to show. The name and the message share one limit.
 *
 * @returns {{ name?: string, code?: string, message: string }}
 */
function fieldsOf(/** @type {any} */ error, isCause = false) {
    if (!hasMessage(error) && !Error.isError(error)) {
        // Show a thrown object's own values, but only the class of one that's attached as a cause.
        const options = { breakLength: Infinity, customInspect: false, depth: isCause ? -1 : 0 };
        const text = typeof error === 'string' ? error : inspect(error, options);

        return { message: oneLine(text, MAX_SUMMARY_LENGTH) };
    }
    const { code, message } = /** @type {any} */ (error);
    const text = typeof message === 'string' ? message : '';
    const name = typeof error.name === 'string' ? oneLine(error.name) : '';

    return {
        name,
        code: ['number', 'string'].includes(typeof code) ? oneLine(String(code)) : undefined,
        message: oneLine(text, MAX_SUMMARY_LENGTH - (name && `${name}: `).length),
    };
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

module.exports = { errorDetails, errorJson, errorText };
