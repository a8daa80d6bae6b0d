// @ts-check
'use strict';

// Works around faults of @imqueue/core 2.x that lose messages or end the process. There is a
// function for each fault. Delete this file when this package no longer supports 2.x.

const EventEmitter = /** @type {any} */ (require('node:events'));

const { after, now, sleep, withTimeout } = require('../time.js');
const { answers, cut, isConnected } = require('../queue-connections.js');
const { replaceMethod } = require('../replace-method.js');

/** How long to wait for the last message of a reader. */
const LAST_READ_LIMIT_MS = 1000;
/** The pause before the next attempt, if a broker refused something. */
const RETRY_MS = 1000;
/** How often a message that waits for a broker looks for one. */
const CONNECT_CHECK_MS = 10;
/** How long a message waits for a broker, as with core 3.x. */
const SEND_LIMIT_MS = 30_000;
/** @type {NodeJS.Signals[]} */
const SIGNALS = ['SIGTERM', 'SIGINT', 'SIGABRT'];

const isProtected = new WeakSet();

/** By `host:port`: the queues of this process that use the connections to that broker. */
const users = new Map();

/** Whether something is a queue of core 2.x. Those of 3.x have a property `available`. */
function isCore2(queue) {
    return typeof queue?.destroyWriter === 'function' && !('available' in queue);
}

/**
 * Calls `add` of a cluster, and protects the queue that it makes. The cluster starts the queue
 * before it returns it, so it is protected as soon as it exists.
 *
 * @template T
 * @param {() => T} add
 * @param {(queue: object) => void} protect
 * @returns {T} what `add` returned
 */
function callAndProtect(add, protect) {
    const { init } = EventEmitter;

    // Node.js calls this for every new emitter, and each queue is one.
    EventEmitter.init = function initAndProtect(...args) {
        init.apply(this, args);
        protect(this);
    };
    try {
        return add();
    } finally {
        EventEmitter.init = init;
    }
}

/**
 * @param {object | undefined} queue - of any kind
 * @param {Set<object>} siblings - the queues of the same cluster that messages may go to
 * @param {(error: unknown) => void} report - called with errors that nobody handles
 */
function protectQueue(queue, siblings, report) {
    if (!isCore2(queue)) {
        return;
    }
    siblings.add(queue);
    if (!isProtected.has(queue)) {
        isProtected.add(queue);
        keepErrorsFromEndingTheProcess(queue, report);
        subscribeOnce(queue);
        tryAgain(queue, 'start', report);
        tryAgain(queue, 'subscribe', report);
        sendWhereConnected(queue, siblings);
        goOnReading(queue);
        removeSignalHandlers(queue);
        shareConnections(queue);
        endInOrder(queue, siblings);
    }
}

/**
 * Call it before a broker is removed. `destroy` would delete its messages, also those for other
 * processes.
 */
function keepMessages(queue) {
    if (isCore2(queue)) {
        replaceMethod(queue, 'clear', () => async () => queue);
    }
}

/** An `error` event without a listener ends the process, and `destroy` drops all listeners first. */
function keepErrorsFromEndingTheProcess(queue, report) {
    replaceMethod(queue, 'emit', emit => (event, ...args) => {
        if (event !== 'error' || queue.listenerCount('error') > 0) {
            return emit(event, ...args);
        }
        emit(EventEmitter.errorMonitor, ...args);
        // If the connection closed, `ClusterSync` logs that.
        if (isConnected(queue)) {
            report(args[0]);
        }
        return false;
    });
}

/** If `subscribe` is called while a queue starts, the cluster subscribes this queue twice. */
function subscribeOnce(queue) {
    const subscriptions = new Map();

    replaceMethod(queue, 'subscribe', subscribe => async (channel, handler) => {
        if (channel !== queue.subscriptionName || !subscriptions.has(handler)) {
            subscriptions.set(handler, subscribe(channel, handler));
        }
        try {
            await subscriptions.get(handler);
        } catch (error) {
            subscriptions.delete(handler);
            throw error;
        }
    });
    replaceMethod(queue, 'unsubscribe', unsubscribe => () => {
        subscriptions.clear();
        return unsubscribe();
    });
}

/**
 * One broker that cannot be reached makes `start` and `subscribe` of the whole cluster fail, or, if
 * it joins later, ends the process by an unhandled rejection. A broker whose connection closed is
 * removed and added again. With one that only refuses something, this tries again.
 */
function tryAgain(queue, method, report) {
    replaceMethod(queue, method, call => async (...args) => {
        try {
            await call(...args);
        } catch (error) {
            if (error instanceof TypeError) {
                // The application called it with a wrong argument.
                throw error;
            }
            if (isConnected(queue)) {
                report(error);
                after(RETRY_MS, () => queue.destroyed || queue[method](...args));
            }
        }
        return queue;
    });
}

/** The cluster sends to all of its brokers in turn, also to those that it is not connected to. */
function sendWhereConnected(queue, siblings) {
    replaceMethod(queue, 'send', send => async (...message) => {
        const connected = isConnected(queue) ? queue : await connectedQueue(siblings);

        return connected && connected !== queue ? connected.send(...message) : send(...message);
    });
    // The cluster publishes an event on every broker, so one of them may fail.
    replaceMethod(queue, 'publish', publish => async (...event) => {
        const hasOthers = () => [...siblings].some(one => one !== queue && isConnected(one));

        if (isConnected(queue) || !hasOthers()) {
            await publish(...event).catch(error => {
                if (!hasOthers()) {
                    throw error;
                }
            });
        }
    });
}

/** For each cluster: the promise that all its waiting messages share. */
const waits = new WeakMap();

/** Resolves with a queue that can send, or with `undefined` after `SEND_LIMIT_MS`. */
function connectedQueue(siblings) {
    if (!waits.has(siblings)) {
        const wait = connectOne(siblings).finally(() => waits.delete(siblings));

        waits.set(siblings, wait);
    }
    return waits.get(siblings);
}

async function connectOne(siblings) {
    const end = now() + SEND_LIMIT_MS;
    let connected;

    while (!(connected = [...siblings].find(isConnected)) && now() < end) {
        const [next] = siblings;

        // A queue that was never started connects with its first message.
        await (next && !next.writer ? next.start() : sleep(CONNECT_CHECK_MS));
    }
    return connected;
}

/** Reading ends at the first error, such as that of a broker which was a replica for a moment. */
function goOnReading(queue) {
    for (const method of ['readSafe', 'readUnsafe']) {
        replaceMethod(queue, method, read => async () => {
            const { reader } = queue;

            await read();
            while (reader && queue.reader === reader && reader.status === 'ready') {
                await sleep(RETRY_MS);
                await read();
            }
        });
    }
}

/** Each queue handles signals until the process ends, and so is never freed. */
function removeSignalHandlers(queue) {
    let handlers = [];

    Object.defineProperty(queue, 'signalsInitialized', {
        configurable: true,
        get: () => handlers.length > 0,
        set(isInitialized) {
            // The queue sets this right after it has added its handlers.
            handlers = isInitialized ? SIGNALS.map(name => process.listeners(name).at(-1)) : [];
        },
    });
    replaceMethod(queue, 'destroy', destroy => async (...args) => {
        await destroy(...args);
        handlers.forEach((handler, index) => process.off(SIGNALS[index], handler));
        handlers = [];
    });
}

/** The queues of a process share their connections to a broker. `destroy` closes them for all. */
function shareConnections(queue) {
    const others = () => [...(users.get(queue.redisKey) ?? [])].filter(one => one !== queue);

    // The queue has no address yet.
    Promise.resolve().then(() => users.set(queue.redisKey, new Set([...others(), queue])));
    for (const method of ['destroyWatcher', 'destroyWriter']) {
        replaceMethod(queue, method, close => () => {
            if (!queue.destroyed || others().length === 0) {
                close();
            }
        });
    }
    replaceMethod(queue, 'destroy', destroy => (...args) => {
        users.get(queue.redisKey)?.delete(queue);
        if (others().length === 0) {
            users.delete(queue.redisKey);
        }
        return destroy(...args);
    });
}

/**
 * `destroy` stops in the middle of a read, which loses the next message of the broker. It waits for
 * a broker that does not answer, and fails if the connection closes meanwhile.
 */
function endInOrder(queue, siblings) {
    replaceMethod(queue, 'destroy', destroy => async (...args) => {
        const { reader } = queue;

        siblings.delete(queue);
        if (!(await answers(queue))) {
            cut(queue);
        } else if (reader?.status === 'ready') {
            // The read loop ends after the read that is pending.
            queue.reader = undefined;
            await withTimeout(LAST_READ_LIMIT_MS, endPendingRead(queue, reader)).catch(() => {});
            reader.disconnect(false);
        }
        return destroy(...args);
    });
    replaceMethod(queue, 'unsubscribe', unsubscribe => () => {
        if (queue.subscription) {
            replaceMethod(queue.subscription, 'quit', quit => () => quit().catch(() => {}));
        }
        return unsubscribe();
    });
}

async function endPendingRead({ options, writer }, reader) {
    // With safe delivery, the queue emits an `error` after a timeout, but none after an error.
    const result = options.safeDelivery ? 'ERROR' : 'TIMEOUT';

    await Promise.all([reader.ping(), unblock(reader, writer, result)]);
    // With safe delivery, the writer fetches the message after the read.
    await writer.ping();
}

/** Ends the pending read of this reader only: others can have its name. */
async function unblock(reader, writer, result) {
    const clients = (await writer.client('LIST')).split('\n').map(client => client.split(' '));
    const own = clients.filter(client => client.includes(`name=${reader.options.connectionName}`));
    const port = `:${reader.stream.localPort}`;
    // Behind a NAT, Redis sees another port.
    const [client] = own.length === 1 ? own : own.filter(([, address]) => address.endsWith(port));

    if (client) {
        await writer.client('UNBLOCK', client[0].replace('id=', ''), result);
    }
}

module.exports = { callAndProtect, keepMessages, protectQueue };
