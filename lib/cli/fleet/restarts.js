'use strict';

// Describes a broker's restart. Fewer messages don't prove a loss, since consumers can empty a
// broker before its next poll, so we go by what Redis says that it loaded.

/**
 * A broker as of one count.
 *
 * @typedef {object} Sighting
 * @property {number} at - in ms
 * @property {Record<string, string>} info - the parsed INFO reply
 * @property {number} messages
 * @property {string} lastSeen - a sentence that says how many messages it had
 */

/** Redis rounds its uptime to seconds. */
const UPTIME_SLACK_MS = 2000;

/**
 * @param {Sighting | undefined} before
 * @param {Sighting} after
 * @returns {string | undefined} `undefined` if it's still the same process
 */
function describeRestart(before, { at, info, messages }) {
    if (!before || before.info.run_id === info.run_id) {
        return undefined;
    }
    // After a failover, the address leads to a server that got its data by replication.
    const isOlder = 1000 * Number(info.uptime_in_seconds) > at - before.at + UPTIME_SLACK_MS;
    const event = isOlder ? 'replaced by another server' : 'restarted';
    const source = isOlder ? undefined : dataSource(info);

    if (before.messages > 0 && source === 'nothing') {
        return `restarted without its data. ${before.lastSeen}`;
    }
    return messages < before.messages && source !== 'appendOnlyFile'
        ? `${event}. ${before.lastSeen}, and has ${messages} now. The rest were either consumed or not saved`
        : event;
}

/** What Redis started from. It's `undefined` for a snapshot, which can be old, or if INFO won't say. */
function dataSource(/** @type {Record<string, string>} */ info) {
    if (info.aof_enabled !== '1') {
        return info.rdb_last_load_keys_loaded === '0' ? 'nothing' : undefined;
    }
    if (Number(info.aof_base_size) > 0) {
        return 'appendOnlyFile';
    }
    return info.aof_current_size === '0' ? 'nothing' : undefined;
}

exports.describeRestart = describeRestart;
