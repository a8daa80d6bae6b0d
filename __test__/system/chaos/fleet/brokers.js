'use strict';

// Inspects a broker through its Unix socket, which network faults don't affect.

/** Each transport has one writer, so this is also the number of connected transports. */
async function countWriters(broker) {
    return (await broker.process.call('CLIENT', 'LIST')).split(':writer+outbox:').length - 1;
}

/** The number of waiting and scheduled messages in a queue. */
async function countBacklog(broker, queue) {
    const waiting = await broker.process.call('LLEN', `imq:${queue}`);

    return waiting + (await broker.process.call('ZCARD', `imq:${queue}:delayed`));
}

/** Returns the IDs of the calls and jobs that a service has leased. */
async function findLeased(broker, service) {
    const keys = await broker.process.call('KEYS', `imq:${service}*:worker:*`);
    const leases = await Promise.all(keys.map(key => broker.process.call('LRANGE', key, 0, -1)));

    return leases
        .flat()
        .map(packet => JSON.parse(packet).message)
        .map(message => (message.args?.[0] ?? message).id);
}

/** Deletes the replies to a process that's gone, which `cleanup` would take a minute to do. */
async function deleteReplies(broker, member) {
    const keys = await broker.process.call('KEYS', `imq:${member.name}.*:client`);

    await Promise.all(keys.map(key => broker.process.call('DEL', key)));
}

module.exports = { countBacklog, countWriters, deleteReplies, findLeased };
