'use strict';

const { readFileSync, readdirSync } = require('node:fs');
const { Redis } = require('ioredis');

/** Sends one command on a new connection, with this `username` and `password`. */
async function callAs({ port }, login, ...command) {
    const options = { ...login, enableReadyCheck: false, retryStrategy: null };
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
        // This process has just ended.
        return '';
    }
}

/** Expects an anonymous FLUSHALL to fail. A given password must work, and be in no command line. */
async function expectLocked(broker, password) {
    await expect(callAs(broker, {}, 'FLUSHALL')).rejects.toThrow('NOAUTH');
    if (password) {
        const lines = readdirSync('/proc').filter(Number).map(commandLine);

        expect(lines.filter(line => line.includes(password))).toEqual([]);
        expect(await callAs(broker, { password }, 'PING')).toBe('PONG');
    }
}

module.exports = { callAs, expectLocked };
