'use strict';

// Reads a broker's statistics with Redis's INFO command.

const { sum } = require('./helpers.js');

/** Reads a numeric field, such as `used_memory`. Rejects if there's no such field. */
async function readInfo(broker, field) {
    return parseField(await broker.call('INFO'), field);
}

function parseField(info, field) {
    return Number(new RegExp(`^${field}:(\\d+)`, 'm').exec(info)[1]);
}

/** Resolves with `{ calls, meanMs }` for each command that has run, such as `client|list`. */
async function commandStats(broker) {
    const info = await broker.call('INFO', 'commandstats');
    const stats = {};

    for (const [, name, calls, micros] of info.matchAll(/^cmdstat_(.+):calls=(\d+),usec=(\d+)/gm)) {
        stats[name] = { calls: Number(calls), meanMs: micros / 1000 / Math.max(calls, 1) };
    }
    return stats;
}

/** Counts how often a command has run. A batch of messages is a single `lpush`. */
async function countCommand(broker, name) {
    return (await commandStats(broker))[name]?.calls ?? 0;
}

/**
 * Totals the requests to these brokers since they started. `commands` includes those run by
 * scripts. `roundTrips` counts Redis's socket reads, so a pipeline counts once.
 */
async function countRequests(brokers) {
    const infos = await Promise.all(brokers.map(broker => broker.call('INFO', 'stats')));
    const sumOf = field => sum(infos.map(info => parseField(info, field)));

    return {
        commands: sumOf('total_commands_processed'),
        roundTrips: sumOf('total_reads_processed'),
    };
}

module.exports = { commandStats, countCommand, countRequests, readInfo };
