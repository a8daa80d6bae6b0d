'use strict';

// Finds problems in poll results, for `doctor`, the tables and the dashboard.

const { list, plural } = require('../format.js');
const { NEEDS_HASH_TAG } = require('./connection.js');
const { combineSamples } = require('./error-watch.js');
const { isReplyQueue } = require('./keys.js');

/** @typedef {import('./broker.js').ObservedBroker} ObservedBroker */
/** @typedef {import('./consumers.js').Consumer} Consumer */
/** @typedef {import('./types.js').Problem} Problem */
/**
 * @typedef {Problem & { forMs?: number, size?: number }} Symptom - becomes a problem once it has
 *     lasted `forMs`, like a Prometheus alert. `size` is how many messages it affects, unless
 *     that's its queue's backlog
 */

/**
 * @typedef {(id: string, ms: number) => boolean} HasLasted - records that a condition currently
 *     holds, and returns whether it has held for `ms`
 */

/**
 * How long most symptoms must last to become a problem. For example, consumers need a moment to
 * connect to a new broker.
 */
const CONFIRM_MS = 3000;

/** How long a consumer may take to connect to a broker that it has just discovered. */
const CONNECT_MS = 2000;

/**
 * A consumer that's idle for this long has stalled. Healthy ones keep sending commands while their
 * handlers run, even at the concurrency limit.
 */
const STALLED_SECONDS = 5;

/**
 * How long a lease holder must be silent before we consider it dead. Any other consumer would have
 * started taking over by then.
 */
const ORPHANED_MS = 7000;

/**
 * How long to keep showing a lost broker, or an empty queue whose consumers are gone. A broker that
 * had messages stays until it's replaced, but only as a warning.
 */
const RETENTION_MS = 10 * 60_000;

const NEARLY_FULL = 0.8;
const MIN_FREE_CONNECTIONS = 10;
const LONG_BACKLOG = 100;
const DROP_SHOWN_MS = 60_000;

/** A healthy Redis responds much faster. This is unrelated to the transport's routing timeouts. */
const SLOW_PING_MS = 250;

/** @type {(code: string, message: string, subject?: string) => Problem} */
const error = (code, message, subject) => ({ level: 'error', code, subject, message });

/** @type {typeof error} */
const warning = (code, message, subject) => ({ level: 'warning', code, subject, message });

/** How long a new process may take to connect, since it has to wait for the next heartbeat. */
const joinMs = (/** @type {{ interval: number }} */ { interval }) =>
    Math.max(CONFIRM_MS, interval + CONNECT_MS);

/** In cluster mode, all keys in a command must share a hash tag, the part in the first braces. */
const HASH_TAG = /^[^{]*\{[^}]+\}/;

/**
 * @param {ObservedBroker} broker
 * @param {string} prefix - the queue prefix
 * @param {number} now
 * @returns {Generator<Symptom>}
 */
function* brokerSymptoms(broker, prefix, now) {
    const { aliveAt, failures, messages, reading, removed, wasDraining } = broker;
    const { address, fault, maxBytes, pingMs, state, usedBytes } = broker.view();
    const memory = maxBytes ? Number(usedBytes) / maxBytes : 0;
    const free = Number(reading.info?.maxclients) - Number(reading.info?.connected_clients);
    const evicted = Number(reading.info?.evicted_keys);

    if (reading.info?.cluster_enabled === '1' && !HASH_TAG.test(prefix)) {
        yield error('hashTagMissing', NEEDS_HASH_TAG, address);
    }
    if (broker.evicts === 'allkeys' && evicted > 0) {
        yield error(
            'evictionPolicy',
            `has evicted ${plural(evicted, 'key')}, possibly including queues`,
            address,
        );
    }
    if (now - broker.droppedAt < DROP_SHOWN_MS) {
        yield error('bufferLimit', 'is closing connections that exceed a buffer limit', address);
    }
    if (reading.found?.staged.size && reading.isDraining === false) {
        const message = 'has messages staged by a drain that was killed. Consumers cannot see them';
        yield { ...error('drainKilled', message, address), forMs: CONFIRM_MS };
    }
    if (state === 'lost' && removed !== 'neverAnnounced') {
        const message = `is no longer ${removed === 'unlisted' ? 'listed' : 'announced'} and ${fault?.message}`;
        const report =
            messages > 0 && !wasDraining && now - aliveAt <= RETENTION_MS ? error : warning;

        yield report('lost', messages > 0 ? `${message}. ${broker.lastSeen}` : message, address);
    } else if (fault) {
        yield error(fault.code, fault.message, address);
    } else if (removed && removed !== 'unlisted' && !reading.isDraining) {
        const report = removed === 'neverAnnounced' ? error : warning;
        yield {
            ...report('notAnnounced', 'is responding but is not announced', address),
            // An older poll may have been answered just before the broker died.
            forMs: broker.wasRemovedAtPoll ? 0 : Infinity,
        };
    }
    if (failures.length > 0) {
        const message = `keeps returning errors for ${failures[0].command.toUpperCase()}`;
        yield { ...error('failedCommands', message, address), forMs: failures[1] ? 0 : Infinity };
    }
    if (fault?.code !== 'memoryFull' && memory > NEARLY_FULL) {
        yield warning('memoryHigh', `is using ${Math.round(100 * memory)}% of maxmemory`, address);
    }
    if (free < MIN_FREE_CONNECTIONS) {
        yield error(
            'maxClients',
            `has room for ${plural(Math.max(free, 0), 'more connection')}`,
            address,
        );
    }
    if (pingMs && pingMs - (reading.lagMs ?? 0) > SLOW_PING_MS) {
        yield {
            ...warning('slow', `takes ${Math.round(pingMs)} ms to respond`, address),
            forMs: CONFIRM_MS,
        };
    }
    if (broker.isContested) {
        yield warning('announcedTwice', 'has more than one announcer', address);
    }
}

/**
 * @param {string} key - the queue's key
 * @param {string} name
 * @param {object} fleet
 * @param {ObservedBroker[]} fleet.brokers - all brokers except lost ones
 * @param {HasLasted} fleet.hasLasted
 * @param {boolean} fleet.isPartial - whether the queue may have messages on other brokers too
 * @param {import('./reach.js').Reach} fleet.reach
 * @returns {Generator<Symptom>}
 */
function* queueSymptoms(key, name, { brokers, hasLasted, isPartial, reach }) {
    const parts = brokers.map(({ address, interval, reading, removed }) => ({
        address,
        interval,
        isUp: !removed,
        consumers:
            reading.consumers &&
            without(reading.consumers.get(key) ?? [], reach.cutOffFrom(address)),
        // Ignore a draining broker's messages, since they're about to be moved.
        counts: reading.isDraining ? undefined : reading.counts?.get(key),
        sample: reading.isDraining ? undefined : reading.errors?.get(key),
    }));
    const isUncounted = (/** @type {ObservedBroker} */ { reading: { counts, isDraining } }) => {
        const own = counts?.get(key);

        // A reply queue is skipped wherever its client keeps it empty.
        return own ? isDraining && Object.values(own).some(Boolean) : !counts || !isReplyQueue(key);
    };
    const atLeast = isPartial || brokers.some(isUncounted) ? 'at least ' : '';
    const sum = (/** @type {'waiting' | 'due' | 'overdue' | 'dead'} */ field, where = parts) =>
        where.reduce((total, { counts }) => total + (counts?.[field] ?? 0), 0);
    const owners = (where = parts, minIdle = 0) => {
        /** @type {Set<string>} */
        const found = new Set();

        for (const { consumers } of where) {
            consumers?.forEach(({ idle, owner }) => idle >= minIdle && found.add(owner));
        }
        return found;
    };
    const addresses = (where = parts) => list(where.map(part => part.address));
    const all = [...owners()];
    const up = parts.filter(part => part.isUp && part.consumers);
    const hasMessages = (/** @type {(typeof parts)[0]} */ part) =>
        part.consumers?.length === 0 && (part.counts?.waiting || part.counts?.overdue);
    const lacking = parts
        .filter(part => part.consumers && (part.isUp || hasMessages(part)))
        .map(part => {
            const present = owners([part]);
            return { part, absent: all.filter(owner => !present.has(owner)) };
        })
        .filter(({ absent }) => absent.length > 0);
    // During a deploy, some consumer is always missing somewhere, but never the same one for long.
    const lasting = lacking
        .map(({ absent, part }) => ({
            absent: absent.filter(owner =>
                hasLasted(`${part.address} ${key} ${owner}`, joinMs(part)),
            ),
            part,
        }))
        .filter(({ absent }) => absent.length > 0);
    const missed = lasting.map(({ part }) => part);
    const absentFrom = (where = parts) =>
        list([
            ...new Set(lasting.flatMap(({ absent, part }) => (where.includes(part) ? absent : []))),
        ]);
    const unread = (all.length > 0 ? missed : parts).filter(hasMessages);

    if (lacking.length > 0 && missed.length === 0) {
        yield { ...warning('missedBroker', 'may be missing a broker', name), forMs: Infinity };
    }
    if (isReplyQueue(key) && all.length > 1) {
        const message = `is shared by several clients, so they take each other's replies: ${list(all)}`;
        yield { ...error('sharedReplyQueue', message, name), forMs: CONFIRM_MS };
    }
    if (unread.length > 0) {
        const messages = plural(sum('waiting', unread) + sum('overdue', unread), 'message');

        yield all.length > 0
            ? error(
                  'missedBroker',
                  `has ${messages} but no consumer on ${addresses(unread)}. Not reading there: ${absentFrom(unread)}`,
                  name,
              )
            : {
                  ...error('noConsumer', `has ${atLeast}${messages} but no consumer`, name),
                  forMs: CONFIRM_MS,
              };
    } else if (all.length === 0 && up.length > 0 && sum('dead') === 0) {
        yield { ...warning('noConsumer', 'has no consumer', name), forMs: CONFIRM_MS };
    } else if (all.length === 0 && up.length > 0 && !isReplyQueue(key)) {
        // Its dead letters are a warning already, so commands needn't wait to confirm this one. A
        // client that has exited can leave dead letters too, but isn't expected back.
        yield warning('noConsumer', 'has no consumer', name);
    }
    const partlyRead = missed.filter(part => !unread.includes(part));

    if (partlyRead.length > 0) {
        yield warning(
            'missedBroker',
            `has consumers that are not reading from ${addresses(partlyRead)}: ${absentFrom(partlyRead)}`,
            name,
        );
    }
    if (sum('waiting') - sum('waiting', unread) > LONG_BACKLOG) {
        const message = `has a backlog of ${atLeast}${sum('waiting')} messages`;
        yield { ...warning('backlog', message, name), forMs: CONFIRM_MS };
    }
    yield* orphanedLeases(key, name, brokers, atLeast);
    if (sum('dead') > 0) {
        const size = sum('dead');
        const samples = parts.flatMap(({ sample }) => sample ?? []);

        yield {
            ...warning('deadLetters', `has ${atLeast}${plural(size, 'dead letter')}`, name),
            reasons: samples.length > 0 ? combineSamples(samples, size) : undefined,
            size,
        };
    }
    const atLimit = up
        .flatMap(part => part.consumers ?? [])
        .filter(({ idle, isAtLimit }) => isAtLimit && idle < STALLED_SECONDS);
    if (atLimit.length > 0 && sum('waiting') > 0) {
        const workers = list([...new Set(atLimit.map(({ owner }) => owner))]);
        const message = `has a consumer at its concurrency limit: ${workers}`;
        yield warning('concurrencyLimit', message, name);
    }
    // The next two symptoms come with their own durations, so they stay pending until those reach
    // the threshold.
    if (owners(up, 2).size > 0) {
        const stalled = [...owners(up, STALLED_SECONDS)];
        const message = `has a consumer that stopped reading: ${list(stalled)}`;
        yield {
            ...error('stalledConsumer', message, name),
            forMs: stalled.length > 0 ? 0 : Infinity,
        };
    }
    if (sum('due') > 0) {
        const message = `has ${atLeast}${plural(sum('overdue'), 'overdue message')}`;
        yield {
            ...error('overdue', message, name),
            forMs: sum('overdue') > 0 ? 0 : Infinity,
            size: sum('overdue'),
        };
    }
}

/** @type {(consumers: Consumer[], owners?: Set<string>) => Consumer[]} */
function without(consumers, owners) {
    return owners?.size ? consumers.filter(({ owner }) => !owners.has(owner)) : consumers;
}

/**
 * Stays pending until every holder has sent a heartbeat, or one has been silent for too long.
 *
 * @type {(key: string, name: string, brokers: ObservedBroker[], atLeast: string) =>
 *     Generator<Symptom>}
 */
function* orphanedLeases(key, name, brokers, atLeast) {
    const silent = brokers.flatMap(({ reading }) =>
        reading.isDraining ? [] : (reading.silentHolders?.get(key) ?? []),
    );
    const dead = silent.filter(({ silentMs }) => silentMs >= ORPHANED_MS);
    const count = dead.reduce((total, holder) => total + holder.count, 0);
    const owners = [...new Set(dead.flatMap(({ owner }) => owner ?? []))];
    const message = `has ${atLeast}${plural(count, 'lease')} with no live consumer`;

    if (silent.length > 0) {
        yield {
            ...error(
                'orphanedLeases',
                owners.length > 0 ? `${message}, left by ${list(owners)}` : message,
                name,
            ),
            forMs: dead.length > 0 ? 0 : Infinity,
            size: count,
        };
    }
}

/**
 * Orders problems within a level. Eviction comes first, because it means that messages may be lost.
 * Failed commands and overdue messages come last, because they're usually caused by something else.
 *
 * @type {Record<string, number>}
 */
const RANKS = { evictionPolicy: -1, failedCommands: 1, overdue: 2 };
const rank = (/** @type {Problem} */ { code }) => RANKS[code] ?? 0;

/**
 * Sorts errors before warnings, and then by rank. The sort is stable.
 *
 * @type {<T extends Problem>(problems: T[]) => T[]}
 */
const errorsFirst = problems =>
    problems.toSorted((a, b) => a.level.localeCompare(b.level) || rank(a) - rank(b));

/**
 * Sorts symptoms by how many messages they affect. The sort is stable.
 *
 * @type {(symptoms: Symptom[], queues: import('./types.js').QueueView[]) => Symptom[]}
 */
function largestFirst(symptoms, queues) {
    const backlogs = new Map(
        queues.map(({ atLeast, name }) => [
            name,
            Number(atLeast.waiting) + Number(atLeast.overdue),
        ]),
    );
    const sizeOf = (/** @type {Symptom} */ { size, subject = '' }) =>
        size ?? backlogs.get(subject) ?? 0;

    return symptoms.toSorted((a, b) => sizeOf(b) - sizeOf(a));
}

module.exports = {
    CONFIRM_MS,
    RETENTION_MS,
    STALLED_SECONDS,
    brokerSymptoms,
    error,
    errorsFirst,
    joinMs,
    largestFirst,
    queueSymptoms,
    warning,
};
