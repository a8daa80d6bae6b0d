// @ts-check
'use strict';

// Fault:    `stop()` and `destroy()` drop a message that is on its way to the reader. On 2.x, the
//           reader even stays, and takes the next message. `destroy()` and `unsubscribe()` wait for
//           a broker that hangs. A start that is still running opens connections after `destroy()`.
// Versions: all.
// Fix:      the pending read is ended first. Each step has a timeout, after which sockets are destroyed.

const { after, now, sleep, withTimeout } = require('../../time.js');
const { QueueAdapter, isReplyQueue } = require('../adapter.js');
const { destroyConnection, isOpen, ping } = require('../connection.js');
const { wrap } = require('../wrap.js');

/** @typedef {import('../connection.js').Client} Client */

/** For each step. The same as `IMQ_CONNECTION_QUIT_TIMEOUT` of core 3.x. */
const STEP_TIMEOUT_MS = 1000;

function apply(/** @type {QueueAdapter} */ adapter) {
    const { cluster, queue } = adapter;

    wrap(queue, 'start', start => async () => {
        if (adapter.isRemoved) {
            return queue;
        }
        // Core lets the application start a queue again that it has destroyed.
        adapter.isClosing = false;
        adapter.needsWriter = true;
        cluster.startsItself ??= false;
        // A start that `stop()` has overtaken leaves this set.
        queue.initialized &&= Boolean(queue.reader);
        return start();
    });
    wrap(queue, 'stop', stop => async () => {
        const reader = adapter.takeConnection('reader');
        // rpc has already released the name of this client: the next reply is for another one.
        const isUrgent = adapter.isClosing && !adapter.isRemoved && isReplyQueue(queue.name);

        if (!adapter.isRemoved) {
            cluster.lastReaders.forEach(destroyConnection);
            cluster.startsItself = false;
        }
        await Promise.all([
            stop(),
            close(reader, async () => isUrgent || endPendingRead(queue, reader)),
        ]);
        return queue;
    });
    wrap(queue, 'unsubscribe', unsubscribe => async () => {
        const subscription = adapter.takeConnection('subscription');

        await Promise.all([unsubscribe(), close(subscription, () => ping(subscription))]);
    });
    wrap(queue, 'destroy', destroy => async (...args) => {
        adapter.isClosing = true;
        await Promise.all([queue.stop(), queue.unsubscribe(), flushRouter(adapter)]);
        await flushWriter(adapter);
        await withTimeout(STEP_TIMEOUT_MS, destroy(...args));
    });
    wrap(queue, 'destroyChannel', quit => (channel, ...args) => {
        const client = queue[channel];

        quit(channel, ...args);
        client?.on('error', () => {});
        after(STEP_TIMEOUT_MS, () => client && destroyConnection(client));
    });
    abandonStart(adapter);
    startAfterShutdown(adapter);
}

/**
 * @param {Client | undefined} client
 * @param {() => Promise<unknown>} receiveRest - resolves when nothing is on its way any more
 */
async function close(client, receiveRest) {
    if (isOpen(client)) {
        await withTimeout(STEP_TIMEOUT_MS, receiveRest()).catch(() => {});
    }
    if (client) {
        destroyConnection(client);
    }
}

/** A message that another broker refuses may still need this one. */
async function flushRouter(/** @type {QueueAdapter} */ { cluster, isRemoved }) {
    const deadline = now() + STEP_TIMEOUT_MS;

    // At least one turn, so that a start which has just failed ends first.
    do {
        await sleep(1, { ref: true });
    } while (!isRemoved && cluster.transport.router.pending > 0 && now() < deadline);
}

/** Waits for the pending writes. If the broker hangs, the last queue destroys the shared sockets. */
async function flushWriter(/** @type {QueueAdapter} */ adapter) {
    const { watcher, writer } = adapter.queue;

    if (
        writer &&
        !(await withTimeout(STEP_TIMEOUT_MS, ping(writer))) &&
        QueueAdapter.usersOf(writer).every(user => user.isClosing) &&
        !adapter.plainNeighbour
    ) {
        [watcher, writer].filter(Boolean).forEach(destroyConnection);
    }
}

/** A `start()` waits for a running `stop()` or `destroy()`. If another one follows, that one wins. */
function startAfterShutdown(/** @type {QueueAdapter} */ adapter) {
    const running = new Set();
    let isWanted = false;

    for (const method of ['stop', 'destroy']) {
        wrap(adapter.queue, method, end => (...args) => {
            // `destroy()` itself calls `stop()`.
            isWanted &&= method === 'stop' && adapter.isClosing;
            const ended = end(...args).finally(() => running.delete(ended));

            running.add(ended);
            return ended;
        });
    }
    wrap(adapter.queue, 'start', start => async () => {
        isWanted = true;
        if (running.size > 0) {
            await Promise.allSettled(running);
        }
        return isWanted ? start() : adapter.queue;
    });
}

/** Core cannot cancel a start. So after `destroy()`, the step that it waits for never ends. */
function abandonStart(/** @type {QueueAdapter} */ adapter) {
    for (const method of ['connect', 'initWatcher']) {
        wrap(adapter.queue, method, step => async (...args) => {
            // A handler that is still running needs the writer for its reply.
            const result =
                adapter.isClosing && args[0] !== 'writer' ? undefined : await step(...args);

            return adapter.isClosing ? new Promise(() => {}) : result;
        });
    }
}

/**
 * @param {import('../adapter.js').Queue} queue
 * @param {Client} reader
 */
async function endPendingRead({ options, writer }, reader) {
    // With safe delivery, core 2.x emits an `error` after a timeout, but none after an error.
    const result = options.safeDelivery ? 'ERROR' : 'TIMEOUT';
    const hasEnded = ping(reader);

    // An ACL may forbid it. After a half-close, Redis still sends what it has written.
    await unblock(reader, writer, result).catch(() => reader.stream.end());
    await hasEnded;
    // With safe delivery, the writer fetches the message after the read.
    await ping(writer);
}

/**
 * Ends the blocking command of this reader only: others can have its name.
 *
 * @param {Client} reader
 * @param {Client} writer
 * @param {string} result
 */
async function unblock(reader, writer, result) {
    const list = String(await writer.client('LIST'));
    const clients = list.split('\n').map(client => client.split(' '));
    const named = clients.filter(client =>
        client.includes(`name=${reader.options.connectionName}`),
    );
    const port = `:${reader.stream.localPort}`;
    // Behind a NAT, Redis sees another port.
    const client =
        named.length === 1 ? named[0] : named.find(([, address]) => address.endsWith(port));

    if (!client) {
        throw new Error('Redis does not list the reader');
    }
    await writer.client('UNBLOCK', client[0].replace('id=', ''), result);
}

module.exports = {
    apply,
    needs: ['connect', 'destroy', 'destroyChannel', 'initWatcher', 'start', 'stop', 'unsubscribe'],
};
