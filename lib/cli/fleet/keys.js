// @ts-check
'use strict';

// The names that @imqueue/core, our transport and `imq-announcer drain` use in Redis.
// __test__/fixtures/keys.json has an example of each name.

const { decode, isReplyQueue } = require('../../queue/packet.js');

/**
 * The lock that a running drain holds. The names of the drain's staged keys begin with this text.
 */
const DRAIN_LOCK = 'imqueue-broker:drain';

/** The set of all staged keys. */
const DRAIN_INDEX = 'imqueue-broker:staged';

/** The key of a queue plus this suffix is the list of the queue's dead letters. */
const DEAD_SUFFIX = ':dead-letters';

/**
 * Longer keys and connection names are ignored. No real queue has one, and the patterns below take
 * quadratic time.
 */
const MAX_NAME_LENGTH = 2000;

const UUID = '[0-9a-f-]{36}';
const STAGED = new RegExp(`^${DRAIN_LOCK}:\\d+:(.+)$`, 's');
const LEASE = new RegExp(`^(.+):worker:${UUID}:(?:pid:\\d+:host:.*:)?\\d+$`, 's');
/** In a lease of our transport, the id is a UUID of version 8 that begins with the id of the consumer. */
const LEASE_PARTS = new RegExp(
    `:worker:(?:(.{14}8.{8})-[0-9a-f]{12}|${UUID}):(?:(pid:\\d+:host:.*):)?(\\d+)$`,
    's',
);
const PROBE = new RegExp(`:doctor:${UUID}`);
const ID = new RegExp(`^${UUID}$`, 'i');
const CONNECTION =
    /^(.+):(reader|writer|watcher|subscription|leases|writer\+outbox):(pid:\d+:host:.*)$/;

/**
 * @param {string} key
 * @param {string} type - as TYPE replies
 * @returns {{ role: 'queue' | 'delayed' | 'dead' | 'lease' | 'staged', queue: string } | undefined}
 *     `queue` is the key of the queue to which `key` belongs
 */
function parseKey(key, type) {
    if (key.length > MAX_NAME_LENGTH) {
        return undefined;
    }
    const [, original] = STAGED.exec(key) ?? [];
    if (original) {
        const parsed = parseKey(original, type);
        return parsed && { role: 'staged', queue: parsed.queue };
    }
    if (PROBE.test(key)) {
        return undefined;
    }
    if (type === 'list' && key.endsWith(DEAD_SUFFIX)) {
        return { role: 'dead', queue: key.slice(0, -DEAD_SUFFIX.length) };
    }
    if (type === 'list') {
        const [, queue] = LEASE.exec(key) ?? [];
        return queue ? { role: 'lease', queue } : { role: 'queue', queue: key };
    }
    return type === 'zset' && key.endsWith(':delayed')
        ? { role: 'delayed', queue: key.replace(/:delayed$/, '') }
        : undefined;
}

/**
 * Reads the key of a lease.
 *
 * @param {string} key - a key whose role is `lease`
 * @returns {{ consumer?: string, owner?: string, expiry: number }} `consumer` is the id under which
 *     the holder writes its heartbeats. Stock services have none. `owner` is the process, which older
 *     cores leave out. `expiry` is in ms since 1970
 */
function parseLease(key) {
    const [, consumer, owner, expiry] = LEASE_PARTS.exec(key) ?? [];
    return { consumer, expiry: Number(expiry), owner };
}

/**
 * Returns `undefined` for a name that neither core nor our transport gives to a connection. `owner`
 * identifies the process.
 */
function parseConnectionName(/** @type {string} */ name) {
    const [, queue, channel, owner] =
        (name.length <= MAX_NAME_LENGTH && CONNECTION.exec(name)) || [];
    return queue ? { queue, channel, owner } : undefined;
}

/** How a queue's key appears in connection names, where Redis only allows printable ASCII. */
function inConnectionName(/** @type {string} */ key) {
    return key.replace(/[^!-~]/gu, '_');
}

/**
 * Whether a key may hold misplaced replies. Core 2.x requeues a leased reply to the key of the
 * reply queue without ":client". But a real queue may have such a name too.
 */
function mayHoldStrayReplies(/** @type {string} */ key) {
    return /Client-[^:]+-\d+$/.test(key);
}

/**
 * Tells whether a value is a packet of core. Other applications also have messages with an id and a
 * sender, so the fields must match exactly. The drain has the same rule.
 *
 * @returns {'message' | 'reply' | 'foreign'} `reply` is the answer to an rpc call
 */
function parsePacket(/** @type {string} */ value) {
    try {
        const { from, id, message, sentAt, timeout, ...others } = /** @type {any} */ (
            decode(value)
        );
        const hasFields =
            typeof from === 'string' &&
            message !== undefined &&
            [sentAt, timeout].every(field => typeof (field ?? 0) === 'number');

        if (!hasFields || !ID.test(id) || Object.keys(others).length > 0) {
            return 'foreign';
        }
        return ID.test(message?.to) && message.request ? 'reply' : 'message';
    } catch {
        return 'foreign';
    }
}

module.exports = {
    DEAD_SUFFIX,
    DRAIN_INDEX,
    DRAIN_LOCK,
    MAX_NAME_LENGTH,
    inConnectionName,
    isReplyQueue,
    mayHoldStrayReplies,
    parseConnectionName,
    parseKey,
    parseLease,
    parsePacket,
};
