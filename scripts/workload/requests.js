'use strict';

/**
 * What these brokers have been asked since their start, in sum. `commands` includes those that
 * scripts run. `roundTrips` counts the reads of Redis from its sockets, so a pipeline counts once.
 */
async function countRequests(brokers) {
    const infos = await Promise.all(brokers.map(broker => broker.call('INFO', 'stats')));
    const sumOf = field =>
        infos.reduce((sum, info) => sum + Number(new RegExp(`${field}:(\\d+)`).exec(info)[1]), 0);

    return {
        commands: sumOf('total_commands_processed'),
        roundTrips: sumOf('total_reads_processed'),
    };
}

exports.countRequests = countRequests;
