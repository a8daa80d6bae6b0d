// @ts-check
'use strict';

// What we do to the connections of core, which are clients of ioredis 5.

const { Socket } = require('node:net');
const { clearTimeout, setImmediate } = require('node:timers');

const { after, now, sleep } = require('../time.js');
const { wrap } = require('./wrap.js');

/** @typedef {any} Client - of ioredis, with its private members */
/** @typedef {{ error?: NodeJS.ErrnoException, wasReady: boolean }} Disconnect */

/** A connection that is not ready after this time has failed. */
const READY_TIMEOUT_S = 5;
/** The reconnect backoff. The last delay repeats. */
const BACKOFF_MS = [0, 50, 100, 250, 500, 1000];
/** After this time without a close, the backoff is reset. */
const BACKOFF_RESET_MS = 2000;
const RESUBSCRIBE_MS = 1000;

/** The text of ioredis. Core recognises it. */
const CLOSED = 'Connection is closed.';

/** Whether something has the members of ioredis that this file needs. */
function isClient(/** @type {Client} */ client) {
    return Boolean(client?.options && client.flushQueue && client.setStatus);
}

/** Whether a command would be written to the socket at once. */
function isOpen(/** @type {Client} */ client) {
    return client?.status === 'ready' && client.stream?.writable !== false;
}

/** Resolves with whether the server replied to PING. An error reply is a reply, too. */
async function ping(/** @type {Client} */ client) {
    try {
        await client.ping();
        return true;
    } catch (error) {
        return isErrorReply(error);
    }
}

function isErrorReply(/** @type {any} */ error) {
    return error?.name === 'ReplyError';
}

/**
 * Lets ioredis reopen a connection that closes. Core switches that off. The client keeps its
 * listeners, and ioredis repeats its subscriptions and its pending read.
 *
 * @param {Client} client
 * @param {object} options
 * @param {boolean} options.isWriter - its pending commands fail: a second write could be a duplicate
 * @param {(disconnect: Disconnect) => boolean} options.onClose - returns whether to reopen it
 * @param {(error: unknown) => void} options.onError - a subscription was refused
 */
function keepOpen(client, { isWriter, onClose, onError }) {
    /** @type {Disconnect} */
    let state = { wasReady: isOpen(client) };
    let closedAt = -Infinity;
    let attempts = 0;

    client.on('error', (/** @type {Error} */ error) => (state.error = error));
    client.on('ready', () => (state = { wasReady: true }));
    client.on('connecting', () => enforceReadyTimeout(client));
    // Without this check, a connection with a wrong password counts as ready.
    client.options.enableReadyCheck = true;
    client.options.retryStrategy = () => {
        const disconnect = state;

        if (!disconnect.wasReady && closedAt === -Infinity) {
            // This listener rejects core's `connect()`. Without it, core goes on when we succeed.
            client.removeAllListeners('close');
        }
        state = { wasReady: false };
        attempts = now() - closedAt > BACKOFF_RESET_MS ? 0 : attempts + 1;
        closedAt = now();
        if (isWriter) {
            client.flushQueue(new Error(CLOSED), { offlineQueue: !disconnect.wasReady });
        }
        return onClose(disconnect) ? (BACKOFF_MS[attempts] ?? BACKOFF_MS.at(-1)) : null;
    };
    retrySubscriptions(client, onError);
    guardParser(client);
}

/** Counts seconds, and not the time, so that a blocked event loop is no timeout. */
async function enforceReadyTimeout(/** @type {Client} */ client) {
    const epoch = client.connectionEpoch;

    for (let second = 0; second < READY_TIMEOUT_S; second += 1) {
        await sleep(1000);
        if (client.connectionEpoch !== epoch || !client.status.startsWith('connect')) {
            return;
        }
    }
    client.stream.destroy(new Error(`not ready within ${READY_TIMEOUT_S} s`));
}

/**
 * Neither core nor ioredis handles a SUBSCRIBE that fails on a new connection.
 *
 * @param {Client} client
 * @param {(error: unknown) => void} onError
 */
function retrySubscriptions(client, onError) {
    for (const method of ['subscribe', 'psubscribe']) {
        wrap(client, method, subscribe => async (...channels) => {
            try {
                await subscribe(...channels);
            } catch (error) {
                if (client.status !== 'end') {
                    onError(error);
                    after(RESUBSCRIBE_MS, () => client[method](...channels));
                }
            }
        });
    }
}

/** Ends a connection at once, and fails its pending commands. QUIT would wait for a dead peer. */
function destroyConnection(/** @type {Client} */ client) {
    if (!isClient(client)) {
        client.disconnect();
        return;
    }
    client.options.retryStrategy = null;
    client.removeAllListeners('close');
    if (client.status === 'reconnecting') {
        clearTimeout(client.reconnectTimeout);
        client.setStatus('end');
        client.flushQueue(new Error(CLOSED));
    } else if (client.status === 'connecting' && client.stream?.destroyed !== false) {
        // It gets its socket in the next tick.
        setImmediate(() => client.removeAllListeners('close').stream?.destroy());
    } else {
        client.stream?.destroy();
    }
}

/**
 * Anybody can announce a server that is no Redis. Some replies make the parser throw, which would
 * end the process. This closes the connection instead.
 */
function guardParser(/** @type {Client} */ client) {
    const guard = () => client.stream && (client.stream.emit = guardedEmit);

    // Each connection has a new socket.
    client.on('connect', guard);
    guard();
}

/**
 * @this {Socket}
 * @param {unknown[]} args
 */
function guardedEmit(...args) {
    try {
        return Reflect.apply(Socket.prototype.emit, this, args);
    } catch (/** @type {any} */ error) {
        if (args[0] !== 'data' || !isThrownByClient(error)) {
            throw error;
        }
        this.destroy(new Error(`this is no Redis: ${error.message}`));
        return true;
    }
}

/** Whether the Redis client threw an error, and not a listener of the user. */
function isThrownByClient(/** @type {any} */ error) {
    const [place = ''] = String(error?.stack).match(/^ +at .*/m) ?? [];
    return /[\\/](ioredis|redis-parser)[\\/]/.test(place);
}

module.exports = { destroyConnection, guardParser, isClient, isErrorReply, isOpen, keepOpen, ping };
