'use strict';

const { list } = require('../format.js');
const { distinct } = require('./broker.js');
const { Durations } = require('./durations.js');
const { isReplyQueue } = require('./keys.js');
const { MissingBrokers } = require('./missing.js');
const {
    RETENTION_MS,
    STALLED_SECONDS,
    brokerSymptoms,
    error,
    errorsFirst,
    largestFirst,
    queueSymptoms,
} = require('./problems.js');
const { Reach } = require('./reach.js');
const { MAX_QUEUES } = require('./scanner.js');

/** @typedef {import('./broker.js').ObservedBroker} ObservedBroker */

/** Services on this host take up to 2 seconds to start relaying unicast heartbeats to us. */
const RELAY_MS = 2300;

/** Allows for a heartbeat that is slightly late. */
const LATE_MS = 300;

/** The longest heartbeat interval that docs/scale.md recommends. */
const SLOW_INTERVAL_MS = 10_000;

const TOTALS = /** @type {const} */ ([
    'consumers',
    'waiting',
    'delayed',
    'due',
    'overdue',
    'dead',
    'leased',
]);

/** Sorts numerically, so that 10.0.0.9 comes before 10.0.0.10. */
const { compare } = new Intl.Collator('en', { numeric: true });

/**
 * Models the fleet's brokers, queues and problems. It does no I/O, and takes the current time (in
 * ms) as an argument.
 */
class Fleet {
    /** Keyed by address. @type {Map<string, ObservedBroker>} */
    brokers = new Map();
    /** The keys of the queues to count on each broker. @type {string[]} */
    queues = [];
    /** Which process reaches which broker, as of the last snapshot. */
    reach = new Reach([], () => false);
    /** @type {number | undefined} */
    firstHeartbeatAt;
    /**
     * List entries that haven't resolved yet. While there are any, brokers may be missing.
     *
     * @type {Set<string>}
     */
    unresolved = new Set();
    #missing = new MissingBrokers();
    /** Whether we've ever caught up with the queues that we found. Any others since then are new. */
    #hasCaughtUp = false;
    #listens;
    /** When each queue last had a consumer. @type {Map<string, number>} */
    #consumedAt = new Map();
    #symptoms = new Durations();
    #prefix;
    #startedAt;

    constructor(/** @type {string} */ prefix, /** @type {number} */ now, listens = true) {
        this.#listens = listens;
        this.#prefix = `${prefix}:`;
        this.#startedAt = now;
    }

    /** The number of distinct Redis servers that are announced or listed. */
    get announced() {
        return distinct([...this.brokers.values()].filter(broker => !broker.removed)).length;
    }

    /** Explains why discovery hasn't finished. */
    get incompleteReason() {
        return this.unresolved.size > 0
            ? `${list([...this.unresolved])} could not be resolved`
            : 'still listening for brokers';
    }

    /** The longest heartbeat interval. Until the first heartbeat, we have to assume a slow one. */
    get interval() {
        const intervals = [...this.brokers.values()].map(({ interval }) => interval);

        return Math.max(0, ...intervals) || (this.#listens ? SLOW_INTERVAL_MS : 0);
    }

    /** Whether we've waited long enough to have found every broker. */
    isDiscovered(/** @type {number} */ now) {
        if (this.unresolved.size > 0) {
            return false;
        }
        if (!this.#listens) {
            return true;
        }
        const { firstHeartbeatAt = this.#startedAt, interval } = this;
        const isRoundOver = now - this.#startedAt > RELAY_MS + interval;

        // Brokers can be slow to notice a new pod, so allow a full interval after the first
        // heartbeat for the rest to arrive.
        return isRoundOver && now - firstHeartbeatAt > interval + LATE_MS;
    }

    /**
     * Builds a snapshot from each broker's latest reading.
     *
     * @param {number} now
     * @returns {import('./types.js').Snapshot}
     */
    update(now) {
        for (const [address, broker] of this.brokers) {
            const isOld = broker.state === 'lost' && now - broker.aliveAt > RETENTION_MS;

            if (isOld && !this.#missing.isAwaited(broker)) {
                this.brokers.delete(address);
            }
        }
        const all = distinct(
            [...this.brokers.values()].sort((a, b) => compare(a.address, b.address)),
        );
        const live = all.filter(({ state }) => state !== 'lost');
        // A queue doesn't vanish along with the only broker that has its messages.
        const unreadable = all.filter(({ reading, state }) => state === 'lost' || !reading.counts);
        const held = new Set(unreadable.flatMap(broker => [...broker.held]));
        const keys = [
            ...new Set([
                ...this.#findQueues(live, now),
                ...[...held].filter(key => !isReplyQueue(key)),
            ]),
        ];
        const named = keys.filter(key => !isReplyQueue(key));
        const counted = named.slice(0, MAX_QUEUES).sort(compare);
        const isDiscovered = this.isDiscovered(now);
        const shown = this.#withoutNew(counted, live, isDiscovered);

        // Measure a queue symptom's duration only up to the oldest reading. A large broker's
        // consumers are listed infrequently, so a pod that started between two listings would
        // otherwise appear to be missing a broker.
        const asOf = Math.min(now, ...live.map(({ reading }) => reading.asOf ?? now));
        const durations = this.#symptoms.next(now);
        /** @type {import('./problems.js').HasLasted} */
        const hasLasted = (id, ms) => durations.hasLasted(id, ms, asOf);

        this.#symptoms = durations;
        this.queues = [...counted, ...keys.filter(isReplyQueue)];
        this.reach = new Reach(live, hasLasted);
        const fromBrokers = all.flatMap(broker => [...brokerSymptoms(broker, this.#prefix, now)]);
        const fromQueues = this.queues.flatMap(key => [
            ...queueSymptoms(key, this.nameOf(key), {
                brokers: live,
                hasLasted,
                isPartial: !isDiscovered || held.has(key),
                reach: this.reach,
            }),
        ]);
        const fromServices = [...fromQueues, ...this.reach.symptoms];
        const queues = shown.map(key => ({
            name: this.nameOf(key),
            ...totals(key, live, isDiscovered, held.has(key)),
        }));

        if (isDiscovered && all.every(({ removed }) => removed)) {
            fromBrokers.push(
                error('noBrokersFound', 'No brokers found. Run `doctor` to find out why'),
            );
        }
        const problems = errorsFirst([
            ...confirm(fromBrokers, (id, ms) => durations.hasLasted(id, ms, now)),
            ...confirm(largestFirst(fromServices, queues), hasLasted),
        ]);
        const unknown = live.flatMap(broker =>
            gapsOf(broker, shown).map(gap => `${broker.address} ${gap}`),
        );

        if (!isDiscovered || live.length === 0) {
            unknown.push(this.incompleteReason);
        }
        if (named.length > counted.length) {
            unknown.push(`only ${counted.length} of ${named.length} queues are counted`);
        }
        const hasPending = problems.length < fromBrokers.length + fromServices.length;

        const brokers = all.map(broker => broker.view());

        this.#missing.update(all);
        return {
            brokers,
            missingBrokers: this.#missing.count,
            queues,
            problems,
            hasPending,
            unknown,
        };
    }

    /**
     * Holds a new queue back until every broker has been asked about it, which takes another poll.
     * At startup, the snapshot says that it's incomplete instead.
     *
     * @type {(keys: string[], live: ObservedBroker[], isDiscovered: boolean) => string[]}
     */
    #withoutNew(keys, live, isDiscovered) {
        const readings = live.map(({ reading }) => reading);
        const asked = keys.filter(key =>
            readings.every(reading => reading.asked?.has(key) ?? true),
        );

        this.#hasCaughtUp ||=
            isDiscovered &&
            asked.length === keys.length &&
            readings.some(({ counts }) => counts) &&
            readings.every(({ fault, pingMs }) => fault ?? pingMs);
        return this.#hasCaughtUp ? asked : keys;
    }

    /**
     * Returns every queue's key, starting with those that have dead letters. A queue that's kept
     * empty doesn't exist in Redis, so we also look at its consumers' connection names.
     */
    #findQueues(/** @type {ObservedBroker[]} */ brokers, /** @type {number} */ now) {
        const failing = brokers.flatMap(({ reading }) => reading.found?.failing ?? []);
        const found = brokers.flatMap(({ reading }) => reading.found?.queues ?? []);
        /**
         * For each queue, the number of brokers where it has exactly one reader and that one is
         * active.
         *
         * @type {Map<string, number>}
         */
        const soleReaders = new Map();
        const lists = brokers.flatMap(({ reading }) => reading.consumers ?? []);

        for (const consumers of lists) {
            consumers.forEach((readers, name) => {
                const isSole = readers.length === 1 && readers[0].idle < 2;
                soleReaders.set(name, (soleReaders.get(name) ?? 0) + Number(isSole));
            });
        }
        // Every rpc client has a reply queue. Skip the healthy ones, which have a single reader on
        // each broker.
        const consumed = [...soleReaders]
            .filter(([name, count]) => !isReplyQueue(name) || count < lists.length)
            .map(([name]) => name);

        consumed.filter(key => !isReplyQueue(key)).forEach(key => this.#consumedAt.set(key, now));
        for (const [key, at] of this.#consumedAt) {
            if (now - at > RETENTION_MS || this.#consumedAt.size > MAX_QUEUES) {
                this.#consumedAt.delete(key);
            }
        }
        return [...new Set([...failing, ...consumed, ...this.#consumedAt.keys(), ...found])];
    }

    /**
     * Returns a queue's display name, which is its key without the prefix. `imq:shop:Orders` keeps
     * its prefix so that it isn't confused with the key `shop:Orders`.
     */
    nameOf(/** @type {string} */ key) {
        const name = key.slice(this.#prefix.length);
        return key.startsWith(this.#prefix) && !name.includes(':') ? name : key;
    }

    /** The reverse of `nameOf`. */
    keyOf(/** @type {string} */ name) {
        return name.includes(':') ? name : this.#prefix + name;
    }
}

/** Returns the symptoms that have lasted long enough to be problems. */
function confirm(
    /** @type {import('./problems.js').Symptom[]} */ symptoms,
    /** @type {import('./problems.js').HasLasted} */ hasLasted,
) {
    return symptoms.flatMap(({ code, forMs = 0, level, message, reasons, subject }) =>
        hasLasted(`${code} ${subject}`, forMs)
            ? [{ level, code, subject, message, ...(reasons && { reasons }) }]
            : [],
    );
}

/** Explains what we couldn't find out about a broker. */
function gapsOf(/** @type {ObservedBroker} */ { reading }, /** @type {string[]} */ queues) {
    const { counts, fault, found, pingMs, rejections = [] } = reading;
    const uncounted = queues.filter(key => counts && !counts.has(key));

    if (!pingMs) {
        return [fault?.message ?? 'has not responded yet'];
    }
    return rejections.concat(
        found?.gap || [],
        uncounted.length > 0 ? `has not reported counts for ${list(uncounted)}` : [],
    );
}

/**
 * @param {string} key
 * @param {ObservedBroker[]} live
 * @param {boolean} isDiscovered - whether these are all the brokers
 * @param {boolean} isHeld - whether the queue had messages on a broker that we can't count anymore
 * @returns {Omit<import('./types.js').QueueView, 'name'>}
 */
function totals(key, live, isDiscovered, isHeld) {
    const allOwners = new Set();
    const brokers = live.map(({ address, reading: { consumers, counts, found } }) => {
        const {
            dead = null,
            delayed = null,
            due = null,
            overdue = null,
            waiting = null,
        } = counts?.get(key) ?? {};
        const leased = found?.leases ? (found.leases.get(key) ?? 0) : null;
        const owners = new Set();

        for (const { idle, owner } of consumers?.get(key) ?? []) {
            if (idle < STALLED_SECONDS) {
                owners.add(owner);
                allOwners.add(owner);
            }
        }
        return {
            address,
            consumers: consumers ? owners.size : null,
            waiting,
            delayed,
            due,
            overdue,
            dead,
            leased,
        };
    });
    const [exact, reachable, atLeast] = /** @type {import('./types.js').Totals[]} */ ([{}, {}, {}]);

    for (const field of TOTALS) {
        const known = brokers.map(part => part[field]).filter(count => count !== null);
        const sum =
            field === 'consumers'
                ? allOwners.size
                : known.reduce((total, count) => total + count, 0);

        atLeast[field] = known.length > 0 ? sum : null;
        reachable[field] = isDiscovered && known.length === live.length ? atLeast[field] : null;
        exact[field] = isHeld && field !== 'consumers' ? null : reachable[field];
    }
    return { ...exact, atLeast, reachable, brokers };
}

module.exports = { Fleet, SLOW_INTERVAL_MS };
