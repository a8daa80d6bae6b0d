'use strict';

const { EventEmitter, once } = require('node:events');
const { join } = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');

const { Peer } = require('../../../demo/support/peer.js');
const { now } = require('../../../demo/support/clock.js');

/** How long a Redis still runs after `down`, so that its last messages arrive. */
const DRAIN_MS = 500;

/** A broker with a Redis, always on the same port. Each run is a new process. */
class RealBroker {
    #peer;
    #settings;
    kind = 'real';

    /** @param {object} settings - `{ dir, port, announcer }` of its processes */
    constructor(settings) {
        this.#settings = settings;
        this.endpoint = `127.0.0.1:${settings.port}`;
    }

    async ready() {}

    /** Starts a run; resolves with its guid once it is announced. */
    async join() {
        this.#peer = new Peer(join(__dirname, 'broker-process.js'), this.#settings);
        const { id } = await this.#peer.ask('join');
        return id;
    }

    /** Resolves once `down` is sent. */
    leave() {
        return this.#peer.ask('leave');
    }

    /** Ends the Redis after `leave`. */
    async stop() {
        await sleep(DRAIN_MS);
        await this.#peer.ask('stop');
        await this.#peer.close();
    }

    async crash() {
        // There is no answer, since the process kills itself.
        this.#peer.ask('crash').catch(() => {});
        await this.#peer.exited;
    }

    /** What its process wrote to standard error. This should be nothing. */
    get complaints() {
        return this.#peer?.stderr ?? '';
    }

    close() {
        return this.#peer?.close();
    }
}

/** A broker without a Redis: only an announcer, in a thread of its host's process. */
class StandIn {
    #host;
    kind = 'stand-in';

    constructor(host, port) {
        this.#host = host;
        this.port = port;
        this.endpoint = `127.0.0.1:${port}`;
    }

    /** The host that it runs on. Emits `lost` when all brokers of the host end at once. */
    get host() {
        return this.#host;
    }

    /** Resolves once it can join. */
    ready() {
        return this.#host.ready();
    }

    async join() {
        const { id } = await this.#host.ask('join', this.port);
        return id;
    }

    leave() {
        return this.#host.ask('leave', this.port);
    }

    async stop() {}

    crash() {
        return this.#host.ask('crash', this.port);
    }
}

/** A process with many stand-ins. It can crash with all of them. */
class Host extends EventEmitter {
    #peer;
    #settings;
    #complaints = '';

    constructor(settings) {
        super();
        this.setMaxListeners(0);
        this.#settings = settings;
        this.#start();
    }

    /** Resolves once there is a process. */
    async ready() {
        if (!this.#peer) {
            await once(this, 'started');
        }
    }

    /** Asks its process. */
    async ask(command, argument) {
        if (!this.#peer) {
            throw new Error('the host has no power');
        }
        return this.#peer.ask(command, argument);
    }

    /** Crashes with all of its brokers. Starts again after a pause. */
    async crash(pause) {
        const peer = this.#peer;
        const pid = await peer.ask('pid');

        this.#peer = undefined;
        process.kill(pid, 'SIGKILL');
        await peer.exited;
        this.#complaints += peer.stderr;
        this.emit('lost', now());
        await sleep(pause);
        this.#start();
    }

    get complaints() {
        return this.#complaints + (this.#peer?.stderr ?? '');
    }

    close() {
        return this.#peer?.close();
    }

    #start() {
        this.#peer = new Peer(join(__dirname, 'crowd-process.js'), this.#settings);
        this.emit('started');
    }
}

module.exports = { Host, RealBroker, StandIn };
