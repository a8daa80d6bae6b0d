'use strict';

/**
 * When a listener last heard each of its brokers, by id, in ms of the monotonic clock. On a busy
 * machine the result can be too early, but never too late.
 */
async function lastHeard(listener) {
    const { monotonic, now, servers } = await listener.request('servers');
    return new Map(servers.map(({ id, lastSeen }) => [id, monotonic - (now - lastSeen)]));
}

/**
 * How many ms after its deadline each broker was removed.
 *
 * @param {object[]} removes - lines of the listener
 * @param {Map<string, number>} heard - when they were last heard
 * @param {number} aliveTimeout - ms from then to the deadline
 */
function lateness(removes, heard, aliveTimeout) {
    // The wall clock has whole milliseconds.
    const roundingMs = 2;
    return removes
        .map(({ at, id }) => at - heard.get(id) - aliveTimeout)
        .map(late => (Math.abs(late) <= roundingMs ? 0 : late));
}

module.exports = { lastHeard, lateness };
