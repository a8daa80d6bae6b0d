'use strict';

// Reads why messages became dead letters, and groups them by error. See "Dead letters" in
// docs/protocol.md. Reasons are optional, and anyone who can send a message can write one.

const { hash } = require('node:crypto');

const { oneLine } = require('../../util/logger.js');
const { DEAD_SUFFIX, REASONS_SUFFIX } = require('./keys.js');

/** @import { BrokerError, Connection } from './connection.js' */
/** @import { Reason } from './types.js' */

/** @typedef {{ error: string, count: number }} ErrorCount - `error` is a `reasonText` */

/** What to say for each cause, ahead of any error. */
const CAUSES = new Map([
    ['error', ''],
    ['crash', 'The process crashed'],
    ['timeout', 'The handler timed out'],
    ['badPacket', 'Bad packet'],
    ['replyFailed', 'No broker took the reply'],
]);

/** About how many reasons `commonErrors` reads. */
const SAMPLE_SIZE = 100;

/** These are above what a service writes, so they only affect a value that something else wrote. */
const [MAX_REASON_LENGTH, MAX_FIELD_LENGTH] = [64_000, 4000];

/** Keeps a `reasonText` short enough for a table or a banner. */
const MAX_TEXT_LENGTH = 200;

const WORD = /[\w*-]+/g;

/**
 * Finds the errors of one queue's dead letters on one broker, from a sample that doesn't change
 * until they do. It sends three read-only commands, and reads no packets.
 *
 * @param {Pick<Connection, 'execute'>} connection
 * @param {string} key - the queue's key, such as `imq:Jobs`
 * @returns {Promise<{ errors: ErrorCount[], sampled: number }>} the most common first. Their counts
 *     add up to `sampled`, which is 0 if there are no reasons or Redis won't show them
 * @throws {BrokerError} only if the connection fails
 */
async function commonErrors({ execute }, key) {
    const [letters = 0, reasons = 0, [, pairs] = ['0', []]] = await Promise.all([
        execute('LLEN', key + DEAD_SUFFIX),
        execute('HLEN', key + REASONS_SUFFIX),
        execute('HSCAN', key + REASONS_SUFFIX, 0, 'COUNT', SAMPLE_SIZE),
    ]).catch(ifRejected([]));
    // Otherwise, some belong to dead letters that are gone, and no sweep has removed them yet.
    const sample = /** @type {string[]} */ (reasons <= letters ? pairs : [])
        .filter((_, at) => at % 2 === 1)
        .flatMap(value => parseReason(value) ?? []);

    return {
        errors: groupErrors(sample.map(reason => ({ error: reasonText(reason), count: 1 }))),
        sampled: sample.length,
    };
}

/**
 * Looks up each dead letter's reason.
 *
 * @param {Pick<Connection, 'execute'>} connection
 * @param {string} key - the queue's key
 * @param {Buffer[]} packets - at least one
 * @returns {Promise<(Reason | undefined)[]>}
 */
async function readReasons({ execute }, key, packets) {
    const fields = packets.map(packet => hash('sha1', packet));
    const values = await execute('HMGET', key + REASONS_SUFFIX, ...fields).catch(ifRejected([]));

    return fields.map((_, at) => parseReason(values[at]));
}

/**
 * Adds up the counts of equal errors, such as those from several brokers. Errors that only differ
 * in words with digits, such as IDs, are one group, which shows `*` for those words.
 *
 * @param {Iterable<ErrorCount>} counts
 * @returns {ErrorCount[]} the most common first
 */
function groupErrors(counts) {
    /** @type {Map<string, ErrorCount>} */
    const groups = new Map();

    for (const { error, count } of counts) {
        const pattern = error.replace(WORD, word => (/\d/.test(word) ? '*' : word));
        const group = groups.get(pattern) ?? { error, count: 0 };
        const words = error.match(WORD) ?? [];

        group.error = group.error.replace(WORD, word => (word === words.shift() ? word : '*'));
        group.count += count;
        groups.set(pattern, group);
    }
    return [...groups.values()].sort((a, b) => b.count - a.count || (a.error < b.error ? -1 : 1));
}

/** Sums up a reason in one short line, such as `Error: mail is down (EMAIL)`. */
function reasonText(/** @type {Reason} */ { cause, error: { name, code, message } = {} }) {
    // The JSON parser quotes the packet, which the dashboard must not show.
    const detail = cause === 'badPacket' && name === 'SyntaxError' ? undefined : message;
    const text = [CAUSES.get(cause) ?? cause, name, detail].filter(Boolean).join(': ');
    const whole = code && !text.includes(code) ? `${text} (${code})`.trimStart() : text;

    return whole.length > MAX_TEXT_LENGTH
        ? `${whole.slice(0, MAX_TEXT_LENGTH - 1).toWellFormed()}…`
        : whole || 'An error without a message';
}

/** @returns {Reason | undefined} `undefined` if the value is missing or malformed */
function parseReason(/** @type {unknown} */ value) {
    const text = (/** @type {unknown} */ field) =>
        typeof field === 'string' ? oneLine(field, MAX_FIELD_LENGTH).toWellFormed() : undefined;
    const number = (/** @type {any} */ field) =>
        Number.isInteger(field) && new Date(field).getTime() >= 0 ? field : undefined;

    if (typeof value !== 'string' || value.length > MAX_REASON_LENGTH) {
        return undefined;
    }
    try {
        const { attempts, cause, error, process, time } = JSON.parse(value);

        return typeof cause === 'string'
            ? {
                  cause: oneLine(cause),
                  error: error
                      ? {
                            name: text(error.name),
                            code: text(error.code),
                            message: text(error.message),
                            stack: text(error.stack),
                        }
                      : undefined,
                  attempts: number(attempts),
                  time: number(time),
                  process: text(process),
              }
            : undefined;
    } catch {
        return undefined;
    }
}

/**
 * Returns a `catch` handler that falls back to `value` if Redis replied with an error.
 *
 * @type {(value: any) => (fault: BrokerError) => any}
 */
function ifRejected(value) {
    return fault => (fault.isReply ? value : Promise.reject(fault));
}

module.exports = { commonErrors, groupErrors, ifRejected, readReasons, reasonText };
