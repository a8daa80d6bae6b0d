'use strict';

// The one fake of core: what 3.7 and newer add to the contract with a manager, on top of the
// installed core. The GitHub workflow runs all scenarios on the newest real one.

const { setTimeout: sleep } = require('node:timers/promises');

const { ClusteredRedisQueue, RedisQueue } = require('../../../testing/workload/imqueue.js').core;

/** 3.7: it takes up to a second to stop reading. */
RedisQueue.prototype.drain ??= async function drain() {
    this.draining = true;
    await sleep(1000);
};

class NewerQueue extends ClusteredRedisQueue {
    /** The `removal` of each queue that is kept while it replies. */
    #kept = new Map();
    #turn = 0;

    /** 3.8: only `add` cancels a removal. */
    addServer(server) {
        const record = super.addServer(server);

        this.#kept.delete(record.imq);
        return record;
    }

    /** 3.7: a broker is asked before it is dropped, and its queue is destroyed some time later. */
    async removeServer(server, removal) {
        const { imq } = this.findServer(server);

        this.#kept.set(imq, removal);
        while (removal && (await imq.writer.ping().catch(() => false))) {
            await sleep(100);
            if (this.#kept.get(imq) !== removal || !imq.writer) {
                return;
            }
        }
        this.servers = this.servers.filter(one => one.imq !== imq);
        this.imqs = this.servers.map(one => one.imq);
        this.imqLength = this.imqs.length;
        await imq.drain();
        await imq.destroy();
    }

    send(...args) {
        return this.#next()?.send(...args) ?? super.send(...args);
    }

    /** 3.9: an event goes to one broker. */
    async publish(...args) {
        await (this.#next() ?? this.imqs[0]).publish(...args);
    }

    #next() {
        const ready = this.imqs.filter(
            imq => imq.available !== false && !this.#kept.get(imq)?.leaving,
        );

        return ready[this.#turn++ % ready.length];
    }
}

exports.NewerQueue = NewerQueue;
