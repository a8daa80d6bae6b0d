'use strict';

// Carries rpc messages over NATS, as a yardstick for `bench -- calls`. NATS pushes each message to
// a subscriber without storing it, so this shows how fast rpc can be with no delivery guarantees.

const { randomUUID } = require('node:crypto');

const { freePort } = require('../../lib/testing/ports.js');
const { ServerProcess } = require('../../lib/testing/server-process.js');

/** Starts the `nats-server` of the PATH. Rejects if there is none. */
async function startNatsServer() {
    const port = await freePort();
    const server = new ServerProcess('nats-server', ['--addr', '127.0.0.1', '--port', `${port}`]);

    await server.waitForLog('Server is ready');
    return { pid: server.pid, port, stop: () => server.kill() };
}

/** Makes a cluster manager for core. Like ours, the manager adds one server, and replaces its methods. */
async function createNatsManager(address) {
    const connection = await require('@nats-io/transport-node').connect({ servers: address });

    function carry(imq) {
        const callback = (error, delivery) => {
            const { from, id, message } = delivery.json();

            imq.emit('message', message, id, from);
        };

        Object.defineProperty(imq, 'available', { value: true });
        imq.start = async () => {
            connection.subscribe(imq.name, { callback, queue: imq.name });
            await connection.flush();
        };
        imq.send = async (to, message) => {
            const id = randomUUID();

            connection.publish(to, JSON.stringify({ id, message, from: imq.name }));
            return id;
        };
    }

    return {
        init(cluster) {
            carry(cluster.add({ host: 'nats.invalid', id: 'nats', port: 0 }).imq);
            return cluster;
        },
    };
}

module.exports = { createNatsManager, startNatsServer };
