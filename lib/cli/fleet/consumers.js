'use strict';

// Finds a broker's consumers by their connection names.

const { parseConnectionName } = require('./keys.js');

/**
 * @typedef {object} Consumer
 * @property {string} owner - the consumer's process
 * @property {number} idle - seconds since its last command
 * @property {boolean} [isAtLeastOnce] - whether the consumer's manager has `atLeastOnce` set
 * @property {boolean} [isAtLimit] - whether it has reached its `concurrency` limit
 * @property {boolean} [isBlocked] - whether it's waiting for a message
 */

/**
 * @typedef {object} Clients
 * @property {Map<string, Consumer[]>} consumers - keyed by `inConnectionName(queueKey)`
 * @property {Set<string>} channels - the kinds of connections in use, such as `leases`
 * @property {number} size - the number of connections
 */

/**
 * The previous broker's consumers, kept so that identical lists can share memory.
 *
 * @type {Clients['consumers']}
 */
let latest = new Map();

/** @returns {Promise<Clients>} */
async function listClients(/** @type {import('./connection.js').Connection} */ { execute }) {
    const text = await execute('CLIENT LIST');

    // Services still work if Redis won't let them name their connections, but then we can't
    // identify consumers. In that case, this throws so that they're reported as unknown rather than
    // absent.
    if (!text.includes(':pid:') && / name= .* cmd=(b?rpop|b?lmove|lpush|zadd)\b/.test(text)) {
        await execute('CLIENT SETNAME', '');
    }
    const lines = text.matchAll(/ name=(\S*) .*?idle=(\d+) flags=(\w+)(?:.*? cmd=(\S+))?/g);
    /** @type {Clients} */
    const clients = { channels: new Set(), consumers: new Map(), size: 0 };
    const outboxOwners = new Set(text.match(/(?<=:writer\+outbox:)pid:\S+/g));

    for (const [, name, idle, flags, command] of lines) {
        const client = parseConnectionName(name);

        clients.size += 1;
        if (client && !clients.channels.has(client.channel)) {
            clients.channels.add(intern(client.channel));
        }
        if (client?.channel === 'reader') {
            const isBlocked = flags.includes('b');
            const consumer = {
                idle: isBlocked ? 0 : Number(idle),
                // A process can have a second manager without leases, whose readers use RPOP.
                isAtLeastOnce: outboxOwners.has(client.owner) && !command?.endsWith('rpop'),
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
