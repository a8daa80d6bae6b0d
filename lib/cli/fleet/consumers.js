'use strict';

// Finds a broker's consumers and processes by their connection names.

const { hasPrefix, parseConnectionName } = require('./keys.js');

/**
 * @typedef {object} Consumer
 * @property {string} owner - the consumer's process
 * @property {number} idle - seconds since its last command
 * @property {boolean} [isAtLeastOnce] - whether the consumer's manager has `atLeastOnce` set
 * @property {boolean} [isAtLimit] - whether it has reached its `concurrency` limit
 * @property {boolean} [isBlocked] - whether it's waiting for a message
 */

/**
 * @typedef {object} Presence - what one process's connections to a broker say about it
 * @property {boolean} reads
 * @property {boolean} subscribes - only under our prefix, since other applications may share a broker
 * @property {boolean} usesPrefix - whether any of its connections is under our prefix
 * @property {boolean} isWriting - whether its writer has just sent a command
 * @property {boolean} isSilent - whether it hasn't, although something should have by now
 */

/**
 * @typedef {object} Clients
 * @property {Map<string, Consumer[]>} consumers - keyed by queue
 * @property {Map<string, Presence>} processes - keyed by owner
 * @property {Set<string>} channels - the kinds of connections in use, such as `leases`
 * @property {number} size - the number of connections
 */

/** Our writers and readers send a command every second, whatever the event loop is doing. */
const SILENT_SECONDS = 3;

/**
 * The previous broker's consumers, kept so that identical lists can share memory.
 *
 * @type {Clients['consumers']}
 */
let latest = new Map();

/**
 * @param {import('./connection.js').Connection} connection
 * @param {string} prefix
 * @returns {Promise<Clients>}
 */
async function listClients({ execute }, prefix) {
    const text = await execute('CLIENT LIST');

    // Services still work if Redis won't let them name their connections, but then we can't
    // identify consumers. In that case, this throws so that they're reported as unknown rather than
    // absent.
    if (
        !text.includes(':pid:') &&
        / name= .* cmd=(b?rpop|blmpop|b?lmove|lpush|zadd)\b/.test(text)
    ) {
        await execute('CLIENT SETNAME', '');
    }
    const lines = text.matchAll(
        / name=(\S*) .*?idle=(\d+) flags=(\w+)(?:.*? sub=(\d+))?(?:.*? cmd=(\S+))?/g,
    );
    /** @type {Clients} */
    const clients = { channels: new Set(), consumers: new Map(), processes: new Map(), size: 0 };
    const outboxOwners = new Set(
        Array.from(text.matchAll(/:writer\+outbox[^:\s]*:(pid:\S+)/g), ([, owner]) => owner),
    );

    for (const [, name, idle, flags, channelCount, command] of lines) {
        const client = parseConnectionName(name);
        const isBlocked = flags.includes('b');

        clients.size += 1;
        if (client && !clients.channels.has(client.channel)) {
            clients.channels.add(intern(client.channel));
        }
        if (client) {
            addPresence(
                clients.processes,
                { ...client, usesPrefix: hasPrefix(client.queue, prefix) },
                {
                    channelCount,
                    command,
                    idle: Number(idle),
                    isBlocked,
                },
            );
        }
        if (client?.channel === 'reader') {
            const consumer = {
                idle: isBlocked ? 0 : Number(idle),
                // A process can have a second manager without leases, whose readers just pop.
                isAtLeastOnce: outboxOwners.has(client.owner) && !command?.endsWith('pop'),
                // Our reader sends LLEN every second while waiting for a free slot.
                isAtLimit: command === 'llen',
                isBlocked,
                owner: intern(client.owner),
            };
            const others = clients.consumers.get(client.queue);

            if (others) {
                others.push(consumer);
            } else {
                clients.consumers.set(intern(client.queue), [consumer]);
            }
        }
    }
    // Most queues have the same consumers on every broker, so one copy is enough.
    for (const [queue, consumers] of clients.consumers) {
        const other = latest.get(queue);

        numberDuplicateOwners(consumers);
        if (
            other?.length === consumers.length &&
            other.every((one, index) => isSame(one, consumers[index]))
        ) {
            clients.consumers.set(queue, other);
        }
    }
    latest = clients.consumers;
    return clients;
}

/**
 * Adds a connection to its process's presence. A stock writer or subscriber can idle forever, so
 * silence only counts with a reader that isn't waiting, or with a connection that can only be ours.
 *
 * @param {Clients['processes']} processes
 * @param {{ channel: string, owner: string, usesPrefix: boolean }} client
 * @param {{ channelCount?: string, command?: string, idle: number, isBlocked: boolean }} state
 */
function addPresence(
    processes,
    { channel, owner, usesPrefix },
    { channelCount, command, idle, isBlocked },
) {
    let presence = processes.get(owner);
    // Only our subscribers have a spare channel, and only our writers end on a PING or a ZADD probe.
    const isProbing = command === 'ping' || command === 'zadd';
    const isOurs = channel === 'writer+outbox' || isProbing || channelCount === '2';
    const isOverdue = channel === 'reader' && !isBlocked && idle >= SILENT_SECONDS;

    if (!presence) {
        presence = {
            isSilent: false,
            isWriting: false,
            reads: false,
            subscribes: false,
            usesPrefix: false,
        };
        processes.set(intern(owner), presence);
    }
    presence.reads ||= channel === 'reader';
    presence.subscribes ||= channel === 'subscription' && usesPrefix;
    presence.usesPrefix ||= usesPrefix;
    presence.isWriting ||= channel.startsWith('writer') && idle < SILENT_SECONDS;
    presence.isSilent = !presence.isWriting && (presence.isSilent || isOurs || isOverdue);
}

/**
 * Containers can have the same pid and hostname, so a repeated owner gets a number. Sorting by
 * delivery mode first gives it the same number on every broker.
 */
function numberDuplicateOwners(/** @type {Consumer[]} */ consumers) {
    const counts = new Map();

    consumers.sort((a, b) => Number(b.isAtLeastOnce) - Number(a.isAtLeastOnce));
    for (const consumer of consumers) {
        const count = (counts.get(consumer.owner) ?? 0) + 1;

        counts.set(consumer.owner, count);
        consumer.owner += count > 1 ? ` (${count})` : '';
    }
}

/** @type {(a: Consumer, b: Consumer) => boolean} */
function isSame(a, b) {
    return (
        a.owner === b.owner &&
        a.idle === b.idle &&
        a.isAtLeastOnce === b.isAtLeastOnce &&
        a.isAtLimit === b.isAtLimit &&
        a.isBlocked === b.isBlocked
    );
}

/**
 * Returns V8's shared copy of a string. A substring would keep the whole CLIENT LIST reply in
 * memory, which is megabytes for each broker.
 */
function intern(/** @type {string} */ text) {
    return Object.keys({ __proto__: null, [text]: true })[0];
}

exports.listClients = listClients;
