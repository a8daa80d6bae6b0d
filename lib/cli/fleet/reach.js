'use strict';

// Works out which process reaches which broker, from the brokers' connection lists.

const { list } = require('../format.js');
const { CONFIRM_MS, error, joinMs, warning } = require('./problems.js');

/** @typedef {import('./broker.js').ObservedBroker} ObservedBroker */
/** @typedef {import('./consumers.js').Presence} Presence */
/** @typedef {import('./problems.js').Symptom} Symptom */

/** Every snapshot gets a new instance. */
class Reach {
    /** What's wrong with the processes that no queue's symptoms cover. @type {Symptom[]} */
    symptoms = [];
    /** The brokers that each running process has been missing. @type {Map<string, string[]>} */
    #misses = new Map();
    /** Each broker's processes whose connections only linger. @type {Map<string, Set<string>>} */
    #cutOff = new Map();
    #brokers;
    #hasLasted;

    /**
     * @param {ObservedBroker[]} brokers
     * @param {import('./problems.js').HasLasted} hasLasted
     */
    constructor(brokers, hasLasted) {
        const names = new Set();

        this.#hasLasted = hasLasted;
        // Nobody has to be connected to a broker that's failing or leaving.
        this.#brokers = brokers.filter(
            ({ reading, removed }) => reading.processes && !reading.fault && !removed,
        );
        for (const { address, reading } of this.#brokers) {
            this.#cutOff.set(address, new Set());
            reading.processes?.forEach((_, name) => names.add(name));
        }
        names.forEach(name => this.#examine(name));
    }

    /** The processes that are running, but can't talk to this broker over its open connections. */
    cutOffFrom(/** @type {string} */ address) {
        return this.#cutOff.get(address);
    }

    /**
     * Lists every process, starting with those that miss the most brokers. It's empty if none does.
     *
     * @returns {import('./types.js').ProcessView[]}
     */
    view() {
        const addresses = this.#brokers.map(({ address }) => address);
        const rows = [...this.#misses].map(([process, misses]) => ({
            process,
            misses,
            reaches: addresses.filter(address => !misses.includes(address)),
        }));

        rows.sort((a, b) => b.misses.length - a.misses.length);
        return rows[0]?.misses.length > 0 ? rows : [];
    }

    #examine(/** @type {string} */ name) {
        const listed = this.#brokers.map(({ reading }) => reading.processes?.get(name));

        const does = (/** @type {keyof Presence} */ what) =>
            listed.some(presence => presence?.[what]);

        if (!does('reads') && !does('usesPrefix')) {
            return;
        }
        // No one broker is to blame. If it reads a queue, that queue's symptoms say so.
        if (listed.every(presence => !presence || presence.isSilent)) {
            if (does('subscribes') && !does('reads')) {
                const message = 'subscribes to events, but is frozen or cut off from every broker';

                this.symptoms.push({
                    ...warning('missedBroker', message, name),
                    forMs: CONFIRM_MS,
                });
            }
            return;
        }
        const isRunning = does('isWriting');
        const present = listed.map((presence, at) => {
            if (presence?.isSilent && isRunning) {
                this.#cutOff.get(this.#brokers[at].address)?.add(name);
                return undefined;
            }
            return presence;
        });
        /** @type {(id: string, isMissing: (presence?: Presence) => boolean) => string[]} */
        const missed = (id, isMissing) =>
            this.#brokers
                .filter((_, at) => isMissing(present[at]))
                .filter(broker => this.#hasLasted(`${broker.address} ${id}`, joinMs(broker)))
                .map(({ address }) => address);
        const misses = missed(name, presence => !presence);

        this.#misses.set(name, misses);
        if (does('subscribes')) {
            const unheard = missed(`events ${name}`, presence => !presence?.subscribes);
            const message = `subscribes to events, but not on ${list(unheard)}`;

            if (!present.every(presence => presence?.subscribes)) {
                this.#add(error('missedBroker', message, name), unheard);
            }
        } else if (present.includes(undefined) && !does('reads')) {
            this.#add(warning('missedBroker', `does not reach ${list(misses)}`, name), misses);
        }
    }

    /** The symptom stays pending until some broker has been missed for long enough. */
    #add(/** @type {Symptom} */ symptom, /** @type {string[]} */ missed) {
        this.symptoms.push({ ...symptom, forMs: missed.length > 0 ? 0 : Infinity });
    }
}

exports.Reach = Reach;
