'use strict';

const { startFixture } = require('./start-fixture.js');

/** Records the announcements sent to a port, with their parsed fields and arrival times. */
class UdpRecorder {
    #program;

    /**
     * Resolves once the recorder is listening.
     *
     * @param {number} port
     * @param {object} [options]
     * @param {string} [options.address] - only records datagrams sent to this address
     * @param {(script: string, options: object) => CommandProcess} [options.run] - starts the
     *     script, for example on another host
     */
    static async open(port, { address, run = startFixture } = {}) {
        const program = run('record-process.js', { address, port });
        await program.waitForEvent(({ event }) => event === 'listening');
        return new UdpRecorder(program);
    }

    constructor(program) {
        this.#program = program;
    }

    /** All datagrams received so far. */
    get datagrams() {
        return this.#program.events.filter(isDatagram).map(read);
    }

    /** Resolves with the first matching `up` after `since`, a `monotonicNow` timestamp. */
    async up(where = {}, since = 0, deadline) {
        return read(await this.#program.waitForEvent(isWanted('up', where, since), deadline));
    }

    /** Resolves with the first matching `down` after `since`, without waiting for its repeats. */
    async firstDown(where = {}, since = 0, deadline) {
        return read(await this.#program.waitForEvent(isWanted('down', where, since), deadline));
    }

    /** Like `firstDown`, but waits until all three copies have arrived. */
    async down(where = {}, since = 0, deadline) {
        const [first] = await this.#program.waitForEvents(
            3,
            isWanted('down', where, since),
            deadline,
        );
        return read(first);
    }

    async close() {
        await this.#program.kill();
    }
}

function isDatagram({ event }) {
    return event === 'datagram';
}

function read({ at, source, text }) {
    const [name, id, type, address, interval, transport] = text.split('\t');
    return { address, at, id, interval, name, source, text, transport, type };
}

function isWanted(type, where, since) {
    const wanted = Object.entries({ ...where, type });
    return event => {
        if (!isDatagram(event) || event.at <= since) {
            return false;
        }
        const datagram = read(event);
        return wanted.every(([key, value]) => datagram[key] === value);
    };
}

module.exports = { UdpRecorder };
