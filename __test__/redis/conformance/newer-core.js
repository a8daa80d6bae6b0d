'use strict';

// Stand-ins for newer cores, so that the checkout's core 2.x covers their behavior too. They subclass
// the installed core and only override public methods. core-3.yml runs every scenario on real ones.

const { readFileSync } = require('node:fs');

const { ClusteredRedisQueue } = require('../../../harness/imqueue.js').core;

/**
 * Mimics core 3.5.2, where `destroy()` leaves the managers concurrently with closing the queues,
 * and `send()` throws afterward.
 */
class ClosingQueue extends ClusteredRedisQueue {
    #isClosed = false;
    #leave;

    constructor(name, { clusterManagers: [manager], ...options }) {
        let cluster;
        const spy = { init: given => (cluster = manager.init(given)), remove: async () => {} };

        super(name, { ...options, clusterManagers: [spy] });
        this.#leave = () => manager.remove(cluster);
    }

    async send(...args) {
        if (this.#isClosed) {
            throw new TypeError('the queue is destroyed');
        }
        return super.send(...args);
    }

    async destroy() {
        this.#isClosed = true;
        await Promise.all([super.destroy(), this.#leave()]);
    }
}

/** The TLS files as they were when the process created its first queue. */
let firstTlsFiles;

/** Mimics core 3.5, which fills in a missing `tls` option from the environment. */
class TlsCopyingQueue extends ClusteredRedisQueue {
    constructor(name, options) {
        firstTlsFiles ??= Object.fromEntries(
            ['ca', 'cert', 'key'].map(part => [
                part,
                readFileSync(process.env[`IMQ_REDIS_TLS_${part.toUpperCase()}_FILE`]),
            ]),
        );
        super(name, { ...options, tls: options.tls ?? firstTlsFiles });
    }
}

module.exports = { ClosingQueue, TlsCopyingQueue };
