// @ts-check
'use strict';

const { channel } = require('node:diagnostics_channel');
// Not the global ones: fake timers in tests would stop them, and in jsdom they return numbers.
const { clearTimeout, setTimeout } = require('node:timers');

/** @typedef {'info' | 'warn' | 'error'} Level */
/** @typedef {import('../index.js').Logger} Logger */
/** @typedef {(level: Level, code: string, message: string) => void} Report - writes to the log */

/** Gets each line with its code. Documented in index.d.ts. */
const notices = channel('imqueue-udp-cluster:notice');

/** How long further lines with the same code are held back. */
const THROTTLE_MS = 60_000;

/** A text of a broker is cut to this length. */
const MAX_TEXT = 200;

/** Managers with equal options log the same lines. Within this time, only the first one does. */
const ECHO_S = 1;

/**
 * The lines that were just written to each logger, when and by whom.
 *
 * @type {WeakMap<Logger, Map<string, { at: number, writer: ThrottledLogger }>>}
 */
const recentLines = new WeakMap();

/**
 * @typedef {object} Held - what was held back since the last line with a code
 * @property {string} code
 * @property {number} count - of the lines
 * @property {number} messages - how many messages those lines were about
 * @property {Level} level - of the newest one
 * @property {string} message - of the newest one
 * @property {NodeJS.Timeout} timer - ends the minute
 */

/** Writes to the logger of a user. `report` writes at most one line a minute for each code. */
class ThrottledLogger {
    #logger;
    #prefix;
    /** @type {Map<string, Held>} */
    #held = new Map();
    /** The codes that `once` has written. @type {Set<string>} */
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
     * @param {string} code - says what kind of line it is, for programs
     * @param {string} message
     */
    write(level, code, message) {
        const line = `${this.#prefix}: ${message}`;

        if (this.#isEcho(line)) {
            return;
        }
        notices.publish({ level, code, message: line });
        try {
            this.#logger[level](level === 'info' ? line : withCode(line, code));
        } catch {
            // An error of the logger must not stop the manager.
        }
    }

    /**
     * Writes a line, or holds it back if there was one with this code within the last minute.
     *
     * @param {Level} level
     * @param {string} code - from a fixed set, since each one is remembered
     * @param {string} message
     * @param {string} [subject] - lines about different subjects do not hold each other back
     * @param {number} [messages] - how many messages the line is about. The line for the minute has their sum
     */
    report(level, code, message, subject = '', messages = 0) {
        const key = `${code} ${subject}`;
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

    /** Writes what is held back, and forgets every code. */
    flush() {
        for (const held of this.#held.values()) {
            clearTimeout(held.timer);
            if (held.count > 0) {
                this.write(held.level, held.code, summary(held));
            }
        }
        this.#held.clear();
    }

    #isEcho(/** @type {string} */ line) {
        const now = process.uptime();
        const lines = recentLines.get(this.#logger) ?? new Map();

        for (const [old, { at }] of lines) {
            if (now - at >= ECHO_S) {
                lines.delete(old);
            }
        }
        const writer = lines.get(line)?.writer;
        if (!writer) {
            recentLines.set(this.#logger, lines.set(line, { at: now, writer: this }));
        }
        return writer !== undefined && writer !== this;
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
function withCode(/** @type {string} */ line, /** @type {string} */ code) {
    return `${line} [${code}]`;
}

function summary(/** @type {Held} */ { count, message, messages }) {
    const total = messages > 0 ? `: ${messages} messages in all` : '';

    return count > 1
        ? `${message} (and ${count - 1} more like it within a minute${total})`
        : message;
}

/** A text of a broker for one line. Control characters could change the terminal, or forge a line. */
function oneLine(/** @type {string} */ text, maxLength = MAX_TEXT) {
    return text.replace(/\p{Cc}+/gu, ' ').slice(0, maxLength);
}

/**
 * An error as text for the log. Also handles values that cannot be converted to a string.
 *
 * @param {any} error
 * @param {{ stack?: boolean }} [options] - with the stack, where there is one
 */
function errorText(error, { stack = false } = {}) {
    try {
        return stack && error?.stack ? String(error.stack) : oneLine(String(error));
    } catch {
        return 'unknown error (it cannot be shown as text)';
    }
}

/**
 * Calls code of the user. If it throws, that becomes an uncaught exception, but only after our own work.
 *
 * @template {unknown[]} Arguments
 * @param {(...args: Arguments) => unknown} call
 * @param {Arguments} args
 */
function callUser(call, ...args) {
    try {
        call(...args);
    } catch (error) {
        process.nextTick(() => {
            throw error;
        });
    }
}

module.exports = { ThrottledLogger, callUser, errorText, oneLine, withCode };
