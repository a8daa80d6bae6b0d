'use strict';

// NATS and JetStream, as yardsticks. Plain NATS pushes each message to a subscriber without storing
// it, which shows how fast rpc can be with no delivery guarantees. A JetStream work queue stores
// each message until it's acknowledged, like `atLeastOnce`.

const { randomUUID } = require('node:crypto');
const { mkdtempSync, rmSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { freePort } = require('../../lib/testing/ports.js');
const { ServerProcess } = require('../../lib/testing/server-process.js');

/** How many calls a JetStream consumer requests ahead of time. */
const CALL_PREFETCH = 200;

/** Starts the `nats-server` on the PATH, with JetStream enabled. */
async function startNatsServer() {
    const port = await freePort();
    const store = mkdtempSync(join(tmpdir(), 'imqueue-nats-'));
    const args = ['--addr', '127.0.0.1', '--port', `${port}`, '-js', '-sd', store];
    const server = new ServerProcess('nats-server', args);

    await server.waitForLog('Server is ready');
    return {
        pid: server.pid,
        port,
        stop: () => server.kill().then(() => rmSync(store, { recursive: true })),
    };
}

function connect(port) {
    return require('@nats-io/transport-node').connect({ servers: `127.0.0.1:${port}` });
}

/** Returns a function that publishes to a work queue, and resolves once the message is stored. */
function createPublisher(connection) {
    const client = require('@nats-io/jetstream').jetstream(connection);

    return (name, message) => client.publish(name, JSON.stringify(message));
}

/**
 * Creates a work queue in memory, and returns a function that starts consuming it. Each message is
 * acknowledged after `handle` resolves.
 */
async function createWorkQueue(connection, name) {
    const manager = await require('@nats-io/jetstream').jetstreamManager(connection);

    await manager.streams.add({
        name,
        retention: 'workqueue',
        storage: 'memory',
        subjects: [name],
    });
    // Like `concurrency`, the prefetch doesn't count acknowledgments that are on their way.
    await manager.consumers.add(name, {
        ack_policy: 'explicit',
        durable_name: 'workers',
        max_ack_pending: -1,
    });
    const consumer = await manager.jetstream().consumers.get(name, 'workers');

    return (prefetch, handle) =>
        consumer.consume({
            // The client doesn't accept an async callback.
            callback(delivery) {
                Promise.resolve(handle(delivery.json())).then(() => delivery.ack());
            },
            max_messages: prefetch,
        });
}

/**
 * Creates a cluster manager that carries rpc calls. Like ours, it adds one server and replaces its
 * methods. With `usesJetStream`, requests go through a work queue. Replies always use plain NATS.
 */
async function createManager({ port, usesJetStream }) {
    const connection = await connect(port);
    const store = createPublisher(connection);
    const isStored = name => usesJetStream && !name.endsWith(':client');

    function carry(imq) {
        const receive = ({ from, id, message }) => imq.emit('message', message, id, from);

        Object.defineProperty(imq, 'available', { value: true });
        imq.start = async () => {
            if (isStored(imq.name)) {
                const consume = await createWorkQueue(connection, imq.name);

                return consume(CALL_PREFETCH, receive);
            }
            const callback = (error, delivery) => receive(delivery.json());

            connection.subscribe(imq.name, { callback, queue: imq.name });
            return connection.flush();
        };
        imq.send = async (to, message) => {
            const packet = { id: randomUUID(), message, from: imq.name };

            if (isStored(to)) {
                // rpc only listens for the reply once send() resolves, and the reply can overtake
                // JetStream's confirmation. Our own send() doesn't wait for one either.
                store(to, packet);
            } else {
                connection.publish(to, JSON.stringify(packet));
            }
            return packet.id;
        };
    }

    return {
        init(cluster) {
            carry(cluster.add({ host: 'nats.invalid', id: 'nats', port: 0 }).imq);
            return cluster;
        },
    };
}

module.exports = { connect, createManager, createPublisher, createWorkQueue, startNatsServer };
