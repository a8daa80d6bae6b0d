'use strict';

const { clone } = require('../util/clone.js');
const { oneLine } = require('../util/logger.js');
const { HandlerStats } = require('./handler-stats.js');

/** @import { BrokerStats } from '../../index.js' */
/** @import { Transport } from './index.js' */

/** Defaults for a closed queue that no transport reports on anymore. */
const IDLE_QUEUE = {
    deadLetters: 0,
    duplicates: 0,
    lostLeases: 0,
    oldestRunningMs: 0,
    retries: 0,
    running: 0,
    timeouts: 0,
};

/** The part of `manager.stats()` that comes from a pool's transports and their queues. */
class PoolCounters {
    /** Counters carried over from closed transports, so that `stats()` still includes them. */
    #closedStats = { outbox: { evicted: 0, redelivered: 0, refused: 0 }, queues: {} };
    /** Exposed as `stats().failures`. */
    failures = { interruptedSubscriptions: 0, events: 0, messages: 0, tooLarge: 0 };
    handlerStats = new HandlerStats();

    /**
     * Counts the failures that a transport only reports through its log.
     *
     * @param {import('../util/codes.js').LogCode} code
     * @param {number} count - how many messages the record covers
     */
    countLog(code, count) {
        this.failures.events += code === 'publishFailed' ? count : 0;
        this.failures.interruptedSubscriptions += Number(code === 'subscriptionInterrupted');
        this.failures.tooLarge += code === 'messageTooLarge' ? count : 0;
    }

    /**
     * Totals the statistics across the closed transports and these open ones. Many of the names
     * come from Rust, so they're checked by __test__/redis/stats.spec.js, not the compiler.
     *
     * @param {Iterable<Transport>} transports
     * @returns {{
     *     brokers: Record<string, BrokerStats>,
     *     failures: PoolCounters['failures'],
     *     outbox: Record<'bytes' | 'evicted' | 'messages' | 'redelivered' | 'refused', number>,
     *     queues: Record<string, typeof IDLE_QUEUE & ReturnType<HandlerStats['snapshot']>>,
     * }}
     */
    snapshot(transports) {
        const { outbox, queues } = clone(this.#closedStats);
        const stats = { brokers: {}, outbox: { bytes: 0, messages: 0, ...outbox }, queues };

        for (const transport of transports) {
            addStats(transport, stats, this.handlerStats);
        }
        for (const name of new Set([...Object.keys(queues), ...this.handlerStats.names])) {
            const counts = ownEntry(queues, name);

            Object.assign(counts, {
                ...IDLE_QUEUE,
                ...counts,
                ...this.handlerStats.snapshot(name),
            });
        }
        return { ...stats, failures: { ...this.failures } };
    }

    /** Saves a closing transport's counters. Gauges such as `running` are reset to 0. */
    keep(/** @type {Transport} */ transport) {
        const { outbox, queues } = addStats(
            transport,
            { brokers: {}, ...this.#closedStats },
            this.handlerStats,
        );
        const closed = Object.entries(queues).map(([name, counts]) => [
            name,
            { ...counts, oldestRunningMs: 0, running: 0 },
        ]);

        this.#closedStats = {
            outbox: {
                evicted: outbox.evicted,
                redelivered: outbox.redelivered,
                refused: outbox.refused,
            },
            queues: Object.fromEntries(
                closed.filter(([, counts]) => Object.values(counts).some(Boolean)),
            ),
        };
    }
}

/**
 * Adds one transport's statistics to `stats`. Numbers are summed, except for the oldest handler's
 * age. A broker is only shown as ready, or its circuit as closed, if every transport agrees.
 *
 * @param {Transport} transport
 * @param {Record<'brokers' | 'outbox' | 'queues', Record<string, any>>} stats
 * @param {HandlerStats} handlerStats - decides which queues are counted together
 */
function addStats(transport, stats, handlerStats) {
    transport.native.stats((group, subject, name, value) => {
        const entry = group === 'queues' ? handlerStats.nameOf(subject) : subject;
        const values = group === 'outbox' ? stats.outbox : ownEntry(stats[group], entry);

        if (name === 'oldestRunningMs') {
            values[name] = Math.max(values[name] ?? 0, Number(value));
        } else if (typeof value === 'number') {
            values[name] = (values[name] ?? 0) + value;
        } else if (!['closed', 'ready'].includes(value) || !values[name]) {
            values[name] = oneLine(value);
        }
    });
    return stats;
}

/**
 * Returns `object[key]`, creating it if it's missing. Plain assignment isn't safe here, since a
 * queue could be named `constructor` or `__proto__`.
 */
function ownEntry(/** @type {Record<string, any>} */ object, /** @type {string} */ key) {
    if (!Object.hasOwn(object, key)) {
        Object.defineProperty(object, key, {
            configurable: true,
            enumerable: true,
            value: {},
            writable: true,
        });
    }
    return object[key];
}

exports.PoolCounters = PoolCounters;
