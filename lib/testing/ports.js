// @ts-check
'use strict';

const { createServer } = require('node:net');
const { randomInt } = require('node:crypto');
const { createSocket } = require('node:dgram');
const { once } = require('node:events');

/**
 * The range to choose from. Linux uses higher ports for outgoing connections, which could take a
 * port that we have just found free.
 */
const [MIN_PORT, MAX_PORT] = [10_000, 32_768];

/**
 * The ports that were handed out. No port is given twice, because its first owner may bind the port
 * later, or in another network namespace.
 */
const given = new Set();

/** A free TCP port on the loopback interface. */
function freeTcpPort() {
    return freePort(port => createServer().listen(port, '127.0.0.1'));
}

/** A free UDP port. */
function freeUdpPort() {
    return freePort(port => createSocket('udp4').bind(port));
}

/** @param {(port: number) => import("node:events").EventEmitter & { close(): void }} listenAt */
async function freePort(listenAt) {
    for (;;) {
        const port = randomInt(MIN_PORT, MAX_PORT);
        if (given.has(port)) {
            continue;
        }
        given.add(port);
        const listener = listenAt(port);
        try {
            await once(listener, 'listening');
        } catch (/** @type {any} */ error) {
            if (error.code === 'EADDRINUSE') {
                continue;
            }
            throw error;
        }
        listener.close();
        await once(listener, 'close');
        return port;
    }
}

module.exports = { freeTcpPort, freeUdpPort };
