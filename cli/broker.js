// @ts-check
'use strict';

/**
 * - `up`: announces itself
 * - `silent`: its announcements stopped, but it answers. Services still use it
 * - `leaving`: announced that it leaves, and still answers. Services send it nothing more
 * - `lost`: does not answer. Services do not use it
 *
 * @typedef {'up' | 'silent' | 'leaving' | 'lost'} State
 *
 * @typedef {{ waiting: number, delayed: number }} Queue - numbers of messages
 */

/**
 * What a broker answers. What is not known is missing.
 *
 * @typedef {object} Answer
 * @property {string} [problem] - why it did not answer
 * @property {number} [ping] - how long it took to answer, in ms
 * @property {number} [sent] - how many messages it got since it started
 * @property {Map<string, Queue>} [queues]
 */

/** A broker is silent after this many intervals without an announcement, plus `TOLERANCE_MS`. */
const SILENT_INTERVALS = 2;
const TOLERANCE_MS = 500;

/** The interval of a broker that does not announce one. */
const USUAL_INTERVAL_MS = 1000;

/** If a broker restarts more often, each time within `SOON_MS`, several programs announce it. */
const MAX_RESTARTS = 2;
const SOON_MS = 10_000;

/** The time of one announcement can differ by some ms each time it is read. */
const JITTER_MS = 50;

/** How many announcements are used to measure the interval. */
const MEASURED = 10;

/** One broker, by its address: it stays the same through restarts. */
class Broker {
    name = '';
    /** @type {State | undefined} */
    state;
    /** Since when it has this state. */
    since = 0;
    /** The announced interval, in ms. */
    interval = 0;
    /** Why it left the fleet, if it did. @type {import('../index.js').RemovalReason | undefined} */
    removed;
    /** @type {Answer} */
    answer = {};
    /** How many messages it gets in a second. @type {number | undefined} */
    rate;
    #askedAt = 0;
    #joinedAt = 0;
    /** How often it has restarted, each time soon after the last one. */
    #restarts = 0;
    /** The times of its last announcements, the latest last. @type {number[]} */
    #heard = [];

    constructor(/** @type {string} */ address) {
        this.address = address;
    }

    /** What is wrong with it, if anything. */
    get problem() {
        if (this.state === 'lost' && this.removed === 'leaving') {
            return 'left on purpose';
        }
        return this.isContested ? 'several programs announce it' : this.answer.problem;
    }

    /** Whether services can use it. */
    get isUsable() {
        return (this.state === 'up' || this.state === 'silent') && !this.problem;
    }

    /** Whether its id changes all the time, since several programs announce it. */
    get isContested() {
        return this.#restarts > MAX_RESTARTS;
    }

    /** The measured interval, in ms. */
    get measured() {
        const gaps = this.#heard.length - 1;
        return gaps > 0 ? (this.#heard[gaps] - this.#heard[0]) / gaps : undefined;
    }

    /** How many messages wait in it. */
    get waiting() {
        const { queues } = this.answer;
        return queues && [...queues.values()].reduce((sum, { waiting }) => sum + waiting, 0);
    }

    /**
     * @param {number} now
     * @param {{ name: string, timeout: number }} server
     * @param {boolean} isRestart
     */
    joined(now, { name, timeout }, isRestart) {
        this.#restarts = isRestart ? this.#restarts + 1 : 0;
        this.#joinedAt = now;
        this.name = name;
        this.interval = timeout;
        this.removed = undefined;
        this.#heard = [now];
    }

    heard(/** @type {number} */ at) {
        const last = this.#heard[this.#heard.length - 1];
        if (at > last + JITTER_MS) {
            this.#heard = [...this.#heard, at].slice(-MEASURED);
        }
        if (at > this.#joinedAt + SOON_MS) {
            this.#restarts = 0;
        }
    }

    answered(/** @type {number} */ now, /** @type {Answer} */ answer) {
        const before = this.answer.sent ?? NaN;
        const sent = (answer.sent ?? NaN) - before;
        // When Redis restarts, the counter starts at 0.
        this.rate = sent >= 0 ? (1000 * sent) / (now - this.#askedAt) : undefined;
        this.answer = answer;
        this.#askedAt = now;
    }

    /** @returns {State} */
    stateAt(/** @type {number} */ now) {
        const { answer, removed } = this;
        const silence = now - this.#heard[this.#heard.length - 1];
        const limit = SILENT_INTERVALS * (this.interval || USUAL_INTERVAL_MS) + TOLERANCE_MS;
        // Before its first answer, and without @imqueue/core, only announcements count.
        const answers = answer.ping === undefined ? !answer.problem && !removed : true;

        if (!removed && silence <= limit) {
            return 'up';
        }
        if (!answers || removed === 'replaced' || removed === 'unauthenticated') {
            return 'lost';
        }
        return removed === 'leaving' ? 'leaving' : 'silent';
    }
}

exports.Broker = Broker;
