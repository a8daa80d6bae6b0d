'use strict';

const { readFileSync, readdirSync } = require('node:fs');
const { Redis } = require('ioredis');

/** Sends one command on a new connection, authenticating with `{ username, password }`. */
async function callAs({ port }, credentials, ...command) {
    // With RESP3, a NOAUTH error would be about the handshake, and the command would never be sent.
    const options = { ...credentials, enableReadyCheck: false, protocol: 2, retryStrategy: null };
    const client = new Redis(port, '127.0.0.1', options).on('error', () => {});

    try {
        return await client.call(...command);
    } finally {
        client.stream?.destroy();
    }
}

function commandLine(pid) {
    try {
        return readFileSync(`/proc/${pid}/cmdline`, 'utf8');
    } catch {
        // The process exited after we listed it.
        return '';
    }
}

/**
 * Asserts that an unauthenticated FLUSHALL fails. If a password is given, it must work and must not
 * appear in any process's command line.
 */
async function expectLocked(broker, password) {
    await expect(callAs(broker, {}, 'FLUSHALL')).rejects.toThrow('NOAUTH');
    if (password) {
        const lines = readdirSync('/proc').filter(Number).map(commandLine);

        expect(lines.filter(line => line.includes(password))).toEqual([]);
        expect(await callAs(broker, { password }, 'PING')).toBe('PONG');
    }
}

module.exports = { callAs, expectLocked };
