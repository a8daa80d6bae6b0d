'use strict';

/** @typedef {import('./broker.js').ObservedBroker} ObservedBroker */

/**
 * Tracks the brokers that left without a drain. A broker can return at a different address, so we
 * compare sizes: the fleet should only shrink through drains.
 */
class MissingBrokers {
    count = 0;
    /** How many brokers there should be. */
    #expected = 0;
    /** The brokers that weren't lost at the last update. @type {ObservedBroker[]} */
    #live = [];
    /** Those that haven't been replaced, in the order that they left. @type {ObservedBroker[]} */
    #brokers = [];
    /** Only a broker that has worked can take another's place. @type {WeakSet<ObservedBroker>} */
    #proven = new WeakSet();

    /** Whether a broker left with messages, and nothing has taken its place. */
    isAwaited(/** @type {ObservedBroker} */ broker) {
        return broker.messages > 0 && this.#brokers.includes(broker);
    }

    /** @param {ObservedBroker[]} all - including the lost ones that are still shown */
    update(all) {
        const live = all.filter(({ state }) => state !== 'lost');
        const left = this.#live.filter(({ state }) => state === 'lost');
        const undrained = left.filter(({ isDrained }) => !isDrained);
        const working = live.filter(({ reading, removed }) => reading.pingMs && !removed);
        const addresses = new Set(live.map(({ address }) => address));
        const isNewlyEmpty = (/** @type {ObservedBroker} */ broker) =>
            Number(broker.messages === 0 && all.includes(broker));

        this.#expected = Math.max(this.#expected - left.length + undrained.length, working.length);
        this.#live = live;
        working.forEach(broker => this.#proven.add(broker));
        const vacancies = this.#expected - live.filter(broker => this.#proven.has(broker)).length;

        this.count = Math.max(this.#expected - live.length, 0);
        // A newcomer replaces the broker that left last. It starts with those that have just left
        // empty, so that stopping and replacing them doesn't cover up a crash.
        this.#brokers = [...this.#brokers, ...undrained]
            .filter(({ address }) => !addresses.has(address))
            .sort((a, b) => isNewlyEmpty(a) - isNewlyEmpty(b))
            .slice(0, Math.max(vacancies, 0));
    }
}

exports.MissingBrokers = MissingBrokers;
