'use strict';

const { startFixture } = require('../../support/start-fixture.js');
const { isAnnounced } = require('../../support/events.js');
const { LOOPBACK_BROADCAST, LOOPBACK_GROUP, Receiver, freePort } = require('../../support/udp.js');

/**
 * Runs a test with listeners and announcers in child processes. They share a free loopback port,
 * and are killed when the test finishes.
 *
 * @param {(processes: TestProcesses) => Promise<void>} test
 */
async function withProcesses(test) {
    const processes = new TestProcesses(await freePort());
    try {
        await test(processes);
    } finally {
        await processes.close();
    }
}

class TestProcesses {
    #programs = [];
    #receivers = [];

    constructor(port) {
        this.port = port;
    }

    /** Starts a listener and waits until it's listening. */
    async listen(options, spawnOptions) {
        const program = this.#start(
            'listen-process.js',
            { port: this.port, ...options },
            spawnOptions,
        );
        await program.waitForEvent(({ event }) => event === 'listening');
        return program;
    }

    /** Starts announcers and waits for their first heartbeat. */
    async announce(options, spawnOptions) {
        const destinations = [`${LOOPBACK_BROADCAST}:${this.port}`];
        const program = this.#start(
            'announce-process.js',
            { destinations, ...options },
            spawnOptions,
        );
        await program.waitForEvent(isAnnounced);
        return program;
    }

    /** Opens a socket that receives the datagrams a listener relays. */
    async receiveCopies() {
        const receiver = await new Receiver().bind(this.port, LOOPBACK_GROUP);
        this.#receivers.push(receiver);
        return receiver;
    }

    async close() {
        this.#receivers.forEach(receiver => receiver.close());
        await Promise.all(this.#programs.map(program => program.kill()));
    }

    #start(script, options, spawnOptions) {
        const program = startFixture(script, options, spawnOptions);
        this.#programs.push(program);
        return program;
    }
}

exports.withProcesses = withProcesses;
