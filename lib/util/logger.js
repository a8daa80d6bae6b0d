'use strict';

// Writes to the service's log, and sanitizes text from brokers.

const { channel } = require('node:diagnostics_channel');
// Imported because fake timers would replace the globals, and jsdom's versions return numbers.
const { clearTimeout, setTimeout } = require('node:timers');

const { inEmptyContext } = require('./user-code.js');

/** @import { LogCode } from './codes.js' */
/** @typedef {'info' | 'warn' | 'error'} Level */
/** @typedef {import('../../index.js').Logger} Logger */
/** @typedef {(level: Level, code: LogCode, message: string) => void} Report - writes to the log */
/** @typedef {(level: Level, line: string) => void} OnLine */

/** Publishes each log record as a `LogRecord` (see index.d.ts). */
const logChannel = channel('imqueue-udp-cluster:log');

/**
 * How long to suppress repeats with the same code and subject. An outage can fail thousands of
 * messages per second, which would flood the log.
 */
const THROTTLE_MS = 60_000;

/**
 * How many subjects are throttled separately for each code. The rest share one entry, since forged
 * heartbeats can invent any number of brokers.
 */
const MAX_SUBJECTS = 10;

/** The default length limit for strings from a broker. */
const MAX_TEXT_LENGTH = 200;

/**
 * Managers with the same options log the same line at almost the same time. Within this window,
 * only the first copy is written.
 */
const DUPLICATE_WINDOW_S = 1;

/**
 * Each logger's recent lines, along with when they were written and by which `ThrottledLogger`.
 *
 * @type {WeakMap<Logger, Map<string, { at: number, writer: ThrottledLogger }>>}
 */
const recentLines = new WeakMap();

/**
 * The codes that `onceInProcess` has written to each logger.
 *
 * @type {WeakMap<Logger, Set<LogCode>>}
 */
const codesWrittenOnce = new WeakMap();

/**
 * @typedef {object} Suppressed - the suppressed lines for one code and subject
 * @property {LogCode} code
 * @property {number} count - how many lines were suppressed
 * @property {number} messages - how many queue messages they referred to
 * @property {Level} level - the latest line's level
 * @property {string} message - the latest line's text
 * @property {NodeJS.Timeout} timer - fires when the throttle window closes
 */

/**
 * Wraps the `logger` option of a manager or announcer, and appends the code in brackets to warnings
 * and errors. `write` logs immediately, `report` at most once a minute, and `once` only the first
 * time.
 */
class ThrottledLogger {
    #logger;
    /** @type {OnLine | undefined} */
    #onLine;
    #prefix;
    /** @type {Map<string, Suppressed>} */
    #suppressed = new Map();
    /** The code and subject of every line written by `once`. @type {Set<string>} */
    #written = new Set();

    /**
     * @param {Logger} logger
     * @param {string} prefix - prepended to every line
     */
    constructor(logger, prefix) {
        this.#logger = logger;
        this.#prefix = prefix;
    }

    /**
     * Writes to another logger from now on.
     *
     * @param {Logger} logger
     * @param {OnLine} [onLine] - also gets each line, just before the logger does
     */
    use(logger, onLine) {
        this.#logger = logger;
        this.#onLine = onLine;
    }

    /**
     * Writes a line without throttling.
     *
     * @param {Level} level
     * @param {LogCode} code
     * @param {string} message
     */
    write(level, code, message) {
        // Any line may quote a name that came from the network, such as a caller's.
        const line = oneLine(`${this.#prefix}: ${message}`, Infinity);

        if (this.#isDuplicate(line)) {
            return;
        }
        inEmptyContext(() => logChannel.publish({ level, code, message: line }));
        try {
            inEmptyContext(() => {
                const text = level === 'info' ? line : withCode(line, code);

                this.#onLine?.(level, text);
                this.#logger[level](text);
            });
        } catch {
            // A broken logger mustn't take the manager down.
        }
    }

    /**
     * Writes a line, unless one with the same code and subject was written in the last minute. When
     * the minute is up, a summary shows the latest suppressed line and counts the rest.
     *
     * @param {Level} level
     * @param {LogCode} code
     * @param {string} message
     * @param {string} [subject] - what the line is about, such as a broker. Up to `MAX_SUBJECTS`
     *     subjects are throttled separately
     * @param {number} [messages] - how many queue messages the line refers to. The summary shows
     *     the total
     */
    report(level, code, message, subject = '', messages = 0) {
        const hasOwnLine = this.#suppressed.has(`${code} ${subject}`) || this.#hasRoomFor(code);
        const key = `${code} ${hasOwnLine ? subject : '*'}`;
        const suppressed = this.#suppressed.get(key);

        if (suppressed) {
            Object.assign(suppressed, {
                count: suppressed.count + 1,
                level,
                message,
                messages: suppressed.messages + messages,
            });
            return;
        }
        const timer = setTimeout(() => this.#closeWindow(key, subject), THROTTLE_MS).unref();
        this.#suppressed.set(key, { code, count: 0, level, message, messages: 0, timer });
        this.write(level, code, message);
    }

    /**
     * Writes a line only the first time its code and subject come up.
     *
     * @type {ThrottledLogger['report']}
     */
    once(level, code, message, subject = '') {
        if (!this.#written.has(code + subject)) {
            this.#written.add(code + subject);
            this.write(level, code, message);
        }
    }

    /** Like `once`, but across all managers that share this logger. @type {Report} */
    onceInProcess(level, code, message) {
        const codes = codesWrittenOnce.get(this.#logger) ?? new Set();

        if (!codes.has(code)) {
            codesWrittenOnce.set(this.#logger, codes.add(code));
            this.write(level, code, message);
        }
    }

    /**
     * Writes any pending summaries and resets the throttling. Call this before the manager is
     * destroyed or the process exits.
     */
    flush() {
        for (const suppressed of this.#suppressed.values()) {
            clearTimeout(suppressed.timer);
            if (suppressed.count > 0) {
                this.write(suppressed.level, suppressed.code, summary(suppressed));
            }
        }
        this.#suppressed.clear();
    }

    /** Records a line, and checks whether another manager just wrote it to the same logger. */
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
        return (
            [...this.#suppressed.values()].filter(suppressed => suppressed.code === code).length <
            MAX_SUBJECTS
        );
    }

    #closeWindow(/** @type {string} */ key, /** @type {string} */ subject) {
        const suppressed = this.#suppressed.get(key);

        this.#suppressed.delete(key);
        if (suppressed && suppressed.count > 0) {
            this.report(suppressed.level, suppressed.code, summary(suppressed), subject);
        }
    }
}

/** Appends the code, which users can look up in docs/troubleshooting.md. */
function withCode(/** @type {string} */ line, /** @type {LogCode} */ code) {
    return `${line} [${code}]`;
}

/** Summarizes the suppressed lines as one. */
function summary(/** @type {Suppressed} */ { count, message, messages }) {
    const total = messages > 0 ? `: ${messages} messages in total` : '';

    return count > 1
        ? `${message} (and ${count - 1} more like it within a minute${total})`
        : message;
}

/**
 * Makes a string from a broker safe to log. It's truncated, and control characters are replaced so
 * that they can't affect the terminal or forge a line.
 */
function oneLine(/** @type {string} */ text, maxLength = MAX_TEXT_LENGTH) {
    return text.replace(/[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]+/gu, ' ').slice(0, maxLength);
}

exports.ThrottledLogger = ThrottledLogger;
exports.oneLine = oneLine;
exports.withCode = withCode;
