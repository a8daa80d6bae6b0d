'use strict';

// Parses the key and connection names that @imqueue/core, our transport and `imq-announcer drain`
// use in Redis. See __test__/support/fixtures/keys.json for examples.

const { unescape } = require('node:querystring');

const { decode, isReplyQueue } = require('../../queue/packet.js');

/** The lock that a running drain holds. It's also the prefix for staged keys. */
const DRAIN_LOCK = 'imqueue-broker:drain';

/** The set of all staged keys. */
const DRAIN_INDEX = 'imqueue-broker:staged';

/** Appended to a queue's key to form the key of its dead-letter list. */
const DEAD_SUFFIX = ':dead-letters';

/** Appended to a queue's key to form the key of the hash with its dead letters' reasons. */
const REASONS_SUFFIX = `${DEAD_SUFFIX}:reasons`;

/**
 * Longer keys and queue names are ignored. No real queue comes close, and the patterns for keys take
 * quadratic time.
 */
const MAX_NAME_LENGTH = 2000;

const UUID = '[0-9a-f-]{36}';
const STAGED = new RegExp(`^${DRAIN_LOCK}:\\d+:(.+)$`, 's');
/** `QUEUE:worker:ID:OWNER:EXPIRY`. The ID's form depends on core's version and options. */
const LEASE = /^(.+):worker:([^:]+):(?:(pid:\d+:host:.*):)?(\d{13,})$/s;
/** Our transport's lease IDs are version 8 UUIDs that start with the consumer's ID. */
const CONSUMER = /^(.{14}8.{8})-[0-9a-f]{12}$/;
const BATCH_COPY = /:[0-9a-f]{16}:batch-copy$/;
const PROBE = new RegExp(`:doctor:${UUID}`);
const ID = new RegExp(`^${UUID}$`, 'i');
const CONNECTION =
    /^(.+):(reader|writer|watcher|subscription|leases|writer\+outbox)(?:=([^:]+))?:(pid:\d+:host:.*)$/;

/**
 * @param {string} key
 * @param {string} type - the key's Redis type
 * @returns {{ role: 'queue' | 'delayed' | 'dead' | 'lease' | 'staged', queue: string } | undefined}
 *     the key's role, and the queue that it belongs to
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
    if (PROBE.test(key) || BATCH_COPY.test(key)) {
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
 * Parses a lease key.
 *
 * @param {string} key - a key whose role is `lease`
 * @returns {{ consumer?: string, owner?: string, expiry: number }} `consumer` is the ID in the
 *     holder's heartbeats, which stock services don't have. `owner` identifies the process, but
 *     older versions of core omit it. `expiry` is in Unix milliseconds
 */
function parseLease(key) {
    const [id, owner, expiry] = LEASE.exec(key)?.slice(2) ?? [];
    return { consumer: CONSUMER.exec(id)?.[1], expiry: Number(expiry), owner };
}

/**
 * Parses a connection name set by core or our transport, and returns `undefined` for any other.
 * `owner` identifies the process.
 */
function parseConnectionName(/** @type {string} */ name) {
    const [, printable, channel, exact, owner] = CONNECTION.exec(name) ?? [];
    const queue = exact ? unescape(exact) : printable;

    return queue?.length <= MAX_NAME_LENGTH ? { queue, channel, owner } : undefined;
}

/** Whether a key has this prefix, or one derived from it, such as `@imqueue/job`'s. */
function hasPrefix(/** @type {string} */ key, /** @type {string} */ prefix) {
    return [':', '-'].some(separator => key.startsWith(prefix + separator));
}

/**
 * Whether a key could hold misplaced replies. Core 2.x drops the ":client" suffix when it requeues
 * a leased reply. The name alone isn't proof, since a real queue could match too.
 */
function mayHoldStrayReplies(/** @type {string} */ key) {
    return /Client-[^:]+-\d+$/.test(key);
}

/**
 * Checks whether a value is an @imqueue packet. Other applications' messages can have an ID and a
 * sender too, so the fields must match exactly. The drain uses the same rule.
 *
 * @returns {'message' | 'reply' | 'foreign'} `reply` means an rpc reply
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
    REASONS_SUFFIX,
    hasPrefix,
    isReplyQueue,
    mayHoldStrayReplies,
    parseConnectionName,
    parseKey,
    parseLease,
    parsePacket,
};
