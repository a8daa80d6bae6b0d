// @ts-check
'use strict';

// Checks, follows and closes the connections of the queues of @imqueue/core.

const { connect } = require('node:net');

const { replaceMethod } = require('./replace-method.js');
const { after, sleep, withTimeout } = require('./time.js');

/** How long a broker may take to answer. The same limit as in core. */
const ANSWER_LIMIT_MS = 2000;

/** A connection that is not ready after this time is closed. */
const READY_LIMIT_MS = 5000;

/** If Redis refuses a connection, it says why within this time. */
const REFUSAL_LIMIT_MS = 100;

/** How long to wait until a queue has ended. */
const ENDING_LIMIT_MS = 5000;

/** By endpoint: resolves when all ending queues have ended. */
const endings = new Map();
const followed = new WeakSet();
/** The queues that are ending or have ended. */
const closing = new WeakSet();

/** The clients that `protect` has seen. */
const guarded = new WeakSet();

/** The connections of a queue of `@imqueue/core`, all clients of `ioredis`. */
const CHANNELS = ['reader', 'subscription', 'watcher', 'writer'];

/** Whether a queue can send messages now. */
function isConnected(queue) {
    return queue?.writer?.status === 'ready';
}

/** A connection for a PING. The reader cannot send one, since it waits for messages. */
function openConnection({ subscription, writer }) {
    return [writer, subscription].find(client => client?.status === 'ready');
}

/**
 * Sends a PING to a broker, over a connection of its queue.
 *
 * @param {object} queue - the broker's queue
 * @returns {Promise<boolean>} whether it answered; an error is an answer, too
 */
async function answers(queue) {
    const client = openConnection(queue);
    if (!client) {
        return false;
    }
    const isAlive = client.ping().then(
        () => true,
        error => error.name === 'ReplyError',
    );

    return Boolean(await withTimeout(ANSWER_LIMIT_MS, isAlive));
}

/**
 * Anybody can announce a server that is no Redis. Some answers make the client throw, which would end
 * the process. This closes the connection instead.
 *
 * @param {any} client - of `ioredis`
 */
function protect(client) {
    if (guarded.has(client)) {
        return;
    }
    guarded.add(client);
    // Each connection has a new socket.
    client.on('connect', () => protectFrom(client.stream));
    if (client.stream) {
        protectFrom(client.stream);
    }
}

/** Closes a socket if the Redis client throws an error when data arrives. */
function protectFrom(/** @type {import('node:net').Socket} */ socket) {
    replaceMethod(socket, 'emit', emit => (event, ...args) => {
        try {
            return emit(event, ...args);
        } catch (/** @type {any} */ error) {
            if (event !== 'data' || !isOfClient(error)) {
                throw error;
            }
            socket.destroy(new Error(`this is no Redis: ${error.message}`));
            return true;
        }
    });
}

/** Whether the Redis client threw an error, and not a listener of the user. */
function isOfClient(/** @type {any} */ error) {
    const [place = ''] = String(error?.stack).match(/^ +at .*/m) ?? [];
    return /[\\/](ioredis|redis-parser)[\\/]/.test(place);
}

/**
 * Calls back when a queue loses one of its connections.
 *
 * @param {object} queue
 * @param {(loss: { error?: Error, wasReady: boolean }) => void} onLoss - called once
 * @returns {() => void} stops following them
 */
function followConnections(queue, onLoss) {
    const clients = new Map();
    const unfollow = () => {
        putBack.forEach(restore => restore());
        clients.forEach(unfollowClient => unfollowClient());
    };
    const follow = () => {
        for (const channel of CHANNELS) {
            const client = queue[channel];

            if (client?.once && !clients.has(client)) {
                const lose = loss => {
                    unfollow();
                    onLoss(loss);
                };
                protect(client);
                clients.set(client, followClient(queue, client, lose));
            }
        }
    };
    // A queue connects when it is started or subscribed, which may be later.
    const putBack = ['start', 'subscribe'].map(method =>
        replaceMethod(queue, method, call => (...args) => {
            const called = call(...args);
            follow();
            Promise.resolve(called).then(follow, follow);
            return called;
        }),
    );

    follow();
    return unfollow;
}

/** The queues of a process share the client of a broker, so no listener may stay behind. */
function followClient(queue, client, onLoss) {
    let error;
    let wasReady = client.status === 'ready';
    const listeners = {
        close: () => {
            unfollow();
            if (!closing.has(queue)) {
                onLoss({ error, wasReady });
            }
        },
        error: cause => (error = cause),
        ready: () => (wasReady = true),
    };
    const unfollow = () => {
        cancel();
        Object.entries(listeners).forEach(([event, listener]) => client.off(event, listener));
    };
    const cancel = after(READY_LIMIT_MS, () => {
        if (!wasReady) {
            error ??= new Error(`not ready within ${READY_LIMIT_MS} ms`);
            cut(queue);
        }
    });

    Object.entries(listeners).forEach(([event, listener]) => client.on(event, listener));
    return unfollow;
}

/** Closes the connections of a queue at once: a dead one would wait for its peer, up to minutes. */
function cut(queue) {
    CHANNELS.forEach(channel => queue[channel]?.stream?.destroy());
}

/**
 * Why a broker refuses connections, for instance because of `maxclients`, or `undefined` if it
 * accepts them. This sends nothing to the broker, also no password.
 *
 * @returns {Promise<Error | undefined>}
 */
function refusal({ host, port }) {
    return new Promise(resolve => {
        const socket = connect({ host, port, timeout: ANSWER_LIMIT_MS });
        const finish = (/** @type {Error | undefined} */ error) => {
            socket.destroy();
            resolve(error);
        };

        socket.unref();
        socket.once('connect', () => sleep(REFUSAL_LIMIT_MS).then(() => finish(undefined)));
        socket.once('data', data => finish(new Error(data.toString().replace(/^-/, '').trim())));
        socket.once('timeout', () => finish(new Error('no answer')));
        socket.once('error', finish);
        socket.once('close', () => finish(new Error('connection closed')));
    });
}

/**
 * Remembers that a queue is ending, from its `drain` or `destroy` until `destroy` has finished.
 *
 * The queues of a process share one connection to each broker. If a new queue starts while the last
 * one is ending, it loses that connection for good, with every version of `@imqueue/core`.
 *
 * @param {object} queue
 * @param {string} endpoint - of its broker
 */
function followEnding(queue, endpoint) {
    if (followed.has(queue)) {
        return;
    }
    followed.add(queue);
    let finish;

    const begin = () => {
        if (!finish) {
            const ended = new Promise(resolve => {
                finish = resolve;
            });
            closing.add(queue);
            addEnding(endpoint, withTimeout(ENDING_LIMIT_MS, ended));
        }
    };
    replaceMethod(queue, 'drain', drain => (...args) => {
        begin();
        return drain(...args);
    });
    replaceMethod(queue, 'destroy', destroy => (...args) => {
        begin();
        const destroyed = destroy(...args);
        Promise.resolve(destroyed).then(finish, finish);
        return destroyed;
    });
}

function addEnding(endpoint, ended) {
    const others = endings.get(endpoint);
    const all = Promise.all([others, ended]).then(() => {
        if (endings.get(endpoint) === all) {
            endings.delete(endpoint);
        }
    });

    endings.set(endpoint, all);
}

/** Resolves when all ending queues of a broker have ended. `undefined` if there are none. */
function whenEnded(endpoint) {
    return endings.get(endpoint);
}

module.exports = {
    ENDING_LIMIT_MS,
    answers,
    cut,
    followConnections,
    followEnding,
    isConnected,
    openConnection,
    protect,
    refusal,
    whenEnded,
};
