'use strict';

const { once } = require('node:events');
const { createServer } = require('node:net');

/**
 * Starts a TCP server that doesn't speak the Redis protocol.
 *
 * @param {string | ((socket: import('node:net').Socket) => void)} [answer] - a fixed response to
 *     any data, or a connection handler. By default, it accepts connections but never responds.
 */
async function startFakeTcpServer(answer = () => {}) {
    const sockets = [];
    const onConnection =
        typeof answer === 'function'
            ? answer
            : socket => socket.on('data', () => socket.write(answer));
    const server = createServer(socket => {
        sockets.push(socket.on('error', () => {}));
        onConnection(socket);
    }).listen(0, '127.0.0.1');

    await once(server, 'listening');
    const { port } = server.address();
    return {
        address: `127.0.0.1:${port}`,
        port,
        sockets,

        async close() {
            const closed = once(server, 'close');
            server.close();
            sockets.forEach(socket => socket.destroy());
            await closed;
        },
    };
}

exports.startFakeTcpServer = startFakeTcpServer;
