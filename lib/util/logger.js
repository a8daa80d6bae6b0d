// @ts-check
'use strict';

// Writes to the service's log, and sanitizes text from brokers and errors.

const { channel } = require('node:diagnostics_channel');
// Not the global ones: fake timers in tests would stop them, and in jsdom they return numbers.
const { clearTimeout, setTimeout } = require('node:timers');

const { inEmptyContext } = require('./user-code.js');

/** @import { LogCode } from './codes.js' */
/** @typedef {'info' | 'warn' | 'error'} Level */
/** @typedef {import('../../index.js').Logger} Logger */
/** @typedef {(level: Level, code: LogCode, message: string) => void} Report - writes to the log */

/** Programs can subscribe to this channel to get each line as a `Notice` (see index.d.ts). */
const notices = channel('imqueue-udp-cluster:notice');

/**
 * How long further lines with the same code and subject are held back. An outage can fail thousands
 * of messages a second, and must not flood the log.
 */
const THROTTLE_MS = 60_000;

/**
 * How many subjects of one code are throttled separately. Further ones share a line, since forged
 * heartbeats can invent any number of brokers.
 */
const MAX_SUBJECTS = 10;

/** By default, a text that comes from a broker is cut to so many characters. */
const MAX_TEXT_LENGTH = 200;

/**
 * Managers with equal options log the same line at almost the same moment. Within so many seconds,
 * only the first manager writes that line.
 */
const DUPLICATE_WINDOW_S = 1;

/**
 * For each logger: its recent lines, each with its time and the `ThrottledLogger` that wrote it.
 *
 * @type {WeakMap<Logger, Map<string, { at: number, writer: ThrottledLogger }>>}
 */
const recentLines = new WeakMap();

/** For each logger: the codes that `onceInProcess` has written. @type {WeakMap<Logger, Set<LogCode>>} */
const codesWrittenOnce = new WeakMap();

/**
 * @typedef {object} Held - the lines with one code and subject that are held back in this minute
 * @property {LogCode} code
 * @property {number} count - how many lines are held back
 * @property {number} messages - how many messages of queues those lines were about
 * @property {Level} level - the level of the newest line
 * @property {string} message - the text of the newest line
 * @property {NodeJS.Timeout} timer - ends the minute
 */

/**
 * Writes to the option `logger` of a manager or an announcer. Each warning and error ends with its
 * code in brackets. `write` logs at once, `report` at most once a minute, and `once` only once.
 */
class ThrottledLogger {
    #logger;
    #prefix;
    /** @type {Map<string, Held>} */
    #held = new Map();
    /** The code and the subject of each line that `once` has written. @type {Set<string>} */
    #written = new Set();

    /**
     * @param {Logger} logger
     * @param {string} prefix - starts every line
     */
    constructor(logger, prefix) {
        this.#logger = logger;
        this.#prefix = prefix;
    }

    /**
     * Writes a line now.
     *
     * @param {Level} level
     * @param {LogCode} code
     * @param {string} message
     */
    write(level, code, message) {
        const line = `${this.#prefix}: ${message}`;

        if (this.#isDuplicate(line)) {
            return;
        }
        inEmptyContext(() => notices.publish({ level, code, message: line }));
        try {
            inEmptyContext(() =>
                this.#logger[level](level === 'info' ? line : withCode(line, code)),
            );
        } catch {
            // An error of the logger must not stop the manager.
        }
    }

    /**
     * Writes a line, or holds it back if a line with this code and subject was written within the
     * last minute. At the end of that minute, a summary shows the newest line and counts the
     * others.
     *
     * @param {Level} level
     * @param {LogCode} code
     * @param {string} message
     * @param {string} [subject] - such as a broker. Lines with different subjects are throttled
     *     separately, up to `MAX_SUBJECTS`
     * @param {number} [messages] - how many messages of queues the line is about. The summary has
     *     the sum
     */
    report(level, code, message, subject = '', messages = 0) {
        const hasOwnLine = this.#held.has(`${code} ${subject}`) || this.#hasRoomFor(code);
        const key = `${code} ${hasOwnLine ? subject : '*'}`;
        const held = this.#held.get(key);

        if (held) {
            Object.assign(held, {
                count: held.count + 1,
                level,
                message,
                messages: held.messages + messages,
            });
            return;
        }
        const timer = setTimeout(() => this.#endMinute(key, subject), THROTTLE_MS).unref();
        this.#held.set(key, { code, count: 0, level, message, messages: 0, timer });
        this.write(level, code, message);
    }

    /** Writes a line, unless there ever was one with this code and subject. @type {ThrottledLogger['report']} */
    once(level, code, message, subject = '') {
        if (!this.#written.has(code + subject)) {
            this.#written.add(code + subject);
            this.write(level, code, message);
        }
    }

    /** Like `once`, but counts the lines of all managers that share this logger. @type {Report} */
    onceInProcess(level, code, message) {
        const codes = codesWrittenOnce.get(this.#logger) ?? new Set();

        if (!codes.has(code)) {
            codesWrittenOnce.set(this.#logger, codes.add(code));
            this.write(level, code, message);
        }
    }

    /**
     * Writes the summaries now, and ends all throttling. Call this before the manager or the
     * process ends.
     */
    flush() {
        for (const held of this.#held.values()) {
            clearTimeout(held.timer);
            if (held.count > 0) {
                this.write(held.level, held.code, summary(held));
            }
        }
        this.#held.clear();
    }

    /**
     * Whether another manager has just written this line to the same logger. Also records the line.
     */
    #isDuplicate(/** @type {string} */ line) {
        const now = process.uptime();
        const lines = recentLines.get(this.#logger) ?? new Map();

        for (const [oldLine, { at }] of lines) {
            if (now - at >= DUPLICATE_WINDOW_S) {
                lines.delete(oldLine);
            }
        }
        const writer = lines.get(line)?.writer;
        if (!writer) {
            recentLines.set(this.#logger, lines.set(line, { at: now, writer: this }));
        }
        return writer !== undefined && writer !== this;
    }

    #hasRoomFor(/** @type {LogCode} */ code) {
        return [...this.#held.values()].filter(held => held.code === code).length < MAX_SUBJECTS;
    }

    #endMinute(/** @type {string} */ key, /** @type {string} */ subject) {
        const held = this.#held.get(key);

        this.#held.delete(key);
        if (held && held.count > 0) {
            this.report(held.level, held.code, summary(held), subject);
        }
    }
}

/** Ends a warning or an error with its code, which is a heading in docs/troubleshooting.md. */
function withCode(/** @type {string} */ line, /** @type {LogCode} */ code) {
    return `${line} [${code}]`;
}

/** The line that stands for all lines which were held back. */
function summary(/** @type {Held} */ { count, message, messages }) {
    const total = messages > 0 ? `: ${messages} messages in total` : '';

    return count > 1
        ? `${message} (and ${count - 1} more like it within a minute${total})`
        : message;
}

/**
 * Makes a text from a broker safe for the log: cuts it, and replaces its control characters, which
 * could change the terminal or forge a line.
 */
function oneLine(/** @type {string} */ text, maxLength = MAX_TEXT_LENGTH) {
    return text.replace(/[\p{Cc}\p{Bidi_Control}]+/gu, ' ').slice(0, maxLength);
}

/**
 * An error as text for the log. Also handles values that cannot be converted to a string.
 *
 * @param {any} error
 * @param {{ stack?: boolean }} [options] - whether to show the stack, if the error has one
 */
function errorText(error, { stack = false } = {}) {
    try {
        return stack && error?.stack ? String(error.stack) : oneLine(String(error));
    } catch {
        return 'unknown error (it cannot be shown as text)';
    }
}

module.exports = { ThrottledLogger, errorText, oneLine, withCode };
