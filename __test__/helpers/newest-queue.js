'use strict';

// A clustered queue that treats real brokers as the newest @imqueue/core does. That version cannot
// be installed here, so this changes the installed one. Use it in a process where nothing else
// needs core.

const { ClusteredRedisQueue, RedisQueue } = require('@imqueue/core');
const { sleep, withTimeout } = require('../../lib/time.js');

const ANSWER_LIMIT_MS = 2000;
const MIN_ASK_PERIOD_MS = 1000;

Object.defineProperty(RedisQueue.prototype, 'available', {
    get() {
        return this.writer?.status === 'ready';
    },
});
Object.assign(RedisQueue.prototype, {
    // Messages stay in Redis when a queue ends.
    clear() {},
    // Only brokers that do not answer are dropped here, so nothing is left to read.
    async drain() {},
    emitError(name, _, error) {
        if (this.listenerCount('error') > 0) {
            this.emit('error', error, name);
        }
    },
});

/** Asks a broker that lapses or leaves again and again, and drops it when it does not answer. */
class NewestQueue extends ClusteredRedisQueue {
    #next = 0;
    /** Why the broker of each queue is asked. */
    #watches = new Map();

    addServer(server) {
        const known = this.findServer(server);

        this.#watches.delete(known?.imq);
        return known ?? super.addServer(server);
    }

    removeServer(server, removal) {
        const known = this.findServer(server);

        if (known && (removal?.lapsed || removal?.leaving)) {
            this.#watch(known, Math.max(server.timeout, MIN_ASK_PERIOD_MS), removal);
        } else if (known) {
            this.#drop(known);
        }
    }

    /** Sends in turn to brokers that answer and stay, or to one that leaves if there is no other. */
    send(...message) {
        const ready = this.imqs.filter(imq => imq.available);
        const staying = ready.filter(imq => !this.#watches.get(imq)?.leaving);
        const usable = staying.length > 0 ? staying : ready;

        return usable[this.#next++ % usable.length].send(...message);
    }

    async #watch(server, period, removal) {
        const { imq } = server;

        this.#watches.set(imq, removal);
        while (await answers(imq)) {
            await sleep(period);
            if (this.#watches.get(imq) !== removal) {
                return;
            }
        }
        if (this.#watches.get(imq) === removal) {
            this.#drop(server);
        }
    }

    async #drop(server) {
        const { imq } = server;

        this.#watches.delete(imq);
        this.servers = this.servers.filter(one => one !== server);
        this.imqs = this.imqs.filter(one => one !== imq);
        this.imqLength = this.imqs.length;
        this.clusterEmitter.emit('remove', { server, imq });
        await imq.drain();
        await imq.destroy().catch(() => {});
    }
}

async function answers(imq) {
    try {
        return imq.available && (await withTimeout(ANSWER_LIMIT_MS, imq.writer.ping())) === 'PONG';
    } catch {
        return false;
    }
}

exports.NewestQueue = NewestQueue;
