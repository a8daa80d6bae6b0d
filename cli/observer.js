// @ts-check
'use strict';

const { EventEmitter } = require('node:events');

const { RustUDPClusterManager } = require('../index.js');
const { readEndpoint } = require('../lib/validate.js');
const { endpointOf } = require('../lib/server.js');
const { clock } = require('./clock.js');
const { Fleet } = require('./fleet.js');
const { Inquiry } = require('./inquiry.js');
const { UsageError } = require('./options.js');
const { findCore } = require('./redis.js');

/** How often to look when brokers were last heard. */
const LISTEN_MS = 250;

/** How often to ask each broker. */
const ASK_MS = 1000;

/** If this process did not run for this time, it was stopped, for example by Ctrl+Z. */
const STOPPED_MS = 1000;

/** How long brokers then have to announce themselves again, and to answer. */
const GRACE_MS = 2000;

/**
 * Follows a fleet: hears its brokers, and asks each one for its state. The services of this host
 * still get all announcements.
 *
 * Events: `change`, as `Fleet` gives it, and `notice`, with a warning or an error.
 */
class Observer extends EventEmitter {
    #manager;
    #settings;
    #Redis = findCore()?.Redis;
    /** @type {Map<string, Inquiry>} */
    #inquiries = new Map();
    #listenedAt = clock();
    #resumedAt = 0;
    #timers;

    /** @param {import('./options.js').Settings} settings */
    constructor(settings) {
        super();
        this.fleet = new Fleet(clock(), change => this.emit('change', change));
        this.#settings = settings;
        const notice = (/** @type {string} */ line) =>
            this.emit('notice', line.replace(/^\w+: /, ''));
        const logger = { info() {}, warn: notice, error: notice };
        this.#manager = listen({ ...settings.manager, logger, passive: true });
        this.#manager.on('add', server => this.#joined(server));
        this.#manager.on('update', server => this.#joined(server, true));
        this.#manager.on('remove', (server, reason) => {
            this.fleet.left(clock(), endpointOf(server), reason);
        });
        this.#timers = [
            setInterval(() => this.#listen(), LISTEN_MS),
            setInterval(() => this.#ask(), ASK_MS),
        ];
    }

    /** A warning to show at the start, or an empty string. */
    get warning() {
        return this.#Redis
            ? ''
            : 'Cannot check the brokers: @imqueue/core is not installed here. Run this in the folder of a service';
    }

    async close() {
        this.#timers.forEach(clearInterval);
        this.#inquiries.forEach(inquiry => inquiry.end());
        await this.#manager.destroy();
    }

    /**
     * @param {import('../index.js').ClusterServer} server
     * @param {boolean} [isRestart]
     */
    #joined(server, isRestart) {
        const address = endpointOf(server);

        this.fleet.joined(clock(), address, server, isRestart);
        this.#askOne(address);
    }

    #listen() {
        const now = clock();
        const wasStopped = this.#wasStopped(now);

        for (const server of this.#manager.servers) {
            const heardAt = wasStopped ? now : now - (Date.now() - server.lastSeen);
            this.fleet.get(endpointOf(server))?.heard(heardAt);
        }
        this.#listenedAt = now;
        this.fleet.review(now);
    }

    #ask() {
        for (const { address, state } of this.fleet.brokers) {
            if (state === 'lost') {
                this.#inquiries.get(address)?.end();
                this.#inquiries.delete(address);
            } else {
                this.#askOne(address);
            }
        }
    }

    async #askOne(/** @type {string} */ address) {
        if (!this.#Redis) {
            return;
        }
        const endpoint = /** @type {any} */ (readEndpoint(address));
        const inquiry =
            this.#inquiries.get(address) ?? new Inquiry(this.#Redis, endpoint, this.#settings);
        this.#inquiries.set(address, inquiry);

        const answer = await inquiry.ask(clock(), this.fleet.get(address)?.state === 'up');
        const now = clock();
        if (answer && !(answer.problem && this.#wasStopped(now))) {
            this.fleet.answered(now, address, answer);
        }
    }

    /** Whether this process was stopped a moment ago. Then errors say nothing about brokers. */
    #wasStopped(/** @type {number} */ now) {
        if (now - this.#listenedAt > STOPPED_MS) {
            this.#resumedAt = now;
        }
        return now - this.#resumedAt < GRACE_MS;
    }
}

function listen(/** @type {object} */ options) {
    try {
        return new RustUDPClusterManager(options);
    } catch (/** @type {any} */ error) {
        // Such as a key file that cannot be read.
        throw new UsageError(error.message);
    }
}

exports.Observer = Observer;
