'use strict';

const { startFixture } = require('../helpers/start-fixture.js');
const { isAnnounced } = require('../helpers/events.js');
const { LOOPBACK_BROADCAST, LOOPBACK_GROUP, Receiver, freePort } = require('../helpers/udp.js');

/**
 * Runs a test that starts listeners and announcers in other processes. They use a free port of the
 * loopback interface, and end with the test.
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

    /** Starts a listener, and resolves with it once it listens. */
    async listen(options, how) {
        const program = this.#start('listen-process.js', { port: this.port, ...options }, how);
        await program.waitForEvent(({ event }) => event === 'listening');
        return program;
    }

    /** Starts announcers, and resolves once they have sent their first announcement. */
    async announce(options, how) {
        const destinations = [`${LOOPBACK_BROADCAST}:${this.port}`];
        const program = this.#start('announce-process.js', { destinations, ...options }, how);
        await program.waitForEvent(isAnnounced);
        return program;
    }

    /** Receives the copies that a listener relays. */
    async receiveCopies() {
        const receiver = await new Receiver().bind(this.port, LOOPBACK_GROUP);
        this.#receivers.push(receiver);
        return receiver;
    }

    async close() {
        this.#receivers.forEach(receiver => receiver.close());
        await Promise.all(this.#programs.map(program => program.kill()));
    }

    #start(script, options, how) {
        const program = startFixture(script, options, how);
        this.#programs.push(program);
        return program;
    }
}

exports.withProcesses = withProcesses;
