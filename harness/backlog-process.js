'use strict';

// A sender or worker process, started by backlog.js.

const os = require('node:os');
const { setImmediate } = require('node:timers/promises');

// Every lease key contains the host name, so use the longest one that Kubernetes allows.
os.hostname = () => 'orders-service-'.padEnd(63, 'x');

const { RustUDPClusterManager } = require('../index.js');
const { serveCommands } = require('./command-process.js');
const { core } = require('./imqueue.js');
const { block, sleep } = require('./wait.js');

/** Brings each packet to about 200 bytes, including its envelope. */
const TEXT = 'x'.repeat(100);

/** How many messages a sender sends per event loop turn. */
const SEND_WINDOW = 500;

const {
    brokers,
    manager: managerOptions,
    queue: options,
    safeDelivery = false,
} = JSON.parse(process.argv[2]);
const warnings = [];
const warn = line => warnings.length < 10 && warnings.push(String(line));
const logger = { error: warn, info() {}, log() {}, warn };
const addresses = brokers.map(({ host, port }) => `${host}:${port}`);
const manager =
    managerOptions && new RustUDPClusterManager({ ...managerOptions, brokers: addresses, logger });
const source = manager ? { clusterManagers: [manager] } : { cluster: brokers };
const createQueue = name =>
    new core.ClusteredRedisQueue(name, { ...options, ...source, logger, safeDelivery });

/** How many times each message has run, indexed by its number. */
let runs = new Uint8Array();
const counts = { firstAt: 0, lastAt: 0, repeated: 0, started: 0 };
let echoQueue;
let onEcho;

const HANDLERS = {
    quick() {},
    /** Simulates a database outage. */
    hanging: () => new Promise(() => {}),
    failing: () => Promise.reject(new Error('the database is down')),
    waiting: () => sleep(1000),
    /** Occasionally blocks the event loop long enough for the rest of a batch to be requeued. */
    uneven({ number }) {
        if (number % 5000 === 0) {
            block(60);
        }
    },
};

const COMMANDS = {
    /** Sends `count` messages, numbered from 0. The sender keeps running, as a client would. */
    async send(count) {
        const queue = await createQueue('Sender').start();

        for (let first = 0; first < count; first += SEND_WINDOW) {
            const send = (_, offset) => queue.send('Backlog', { number: first + offset, TEXT });

            await Promise.all(Array.from({ length: Math.min(SEND_WINDOW, count - first) }, send));
            await setImmediate();
        }
        await manager?.flush();
    },

    /** Starts consuming a backlog of `count` messages with one of the `HANDLERS`. */
    async work({ count, handler }) {
        runs = new Uint8Array(count);
        await createQueue('Backlog')
            .on('message', message => {
                counts.lastAt = performance.now();
                counts.firstAt ||= counts.lastAt;
                counts[runs[message.number]++ === 0 ? 'started' : 'repeated'] += 1;
                return HANDLERS[handler](message);
            })
            .start();
    },

    /** Sends one message to a queue of our own, and resolves with how long it took, in ms. */
    async echo() {
        echoQueue ??= await createQueue('Echo')
            .on('message', () => onEcho())
            .start();
        const sentAt = performance.now();

        await Promise.all([new Promise(resolve => (onEcho = resolve)), echoQueue.send('Echo', {})]);
        return performance.now() - sentAt;
    },

    /** `started` excludes repeats. `firstAt` and `lastAt` are handler start times, in ms. */
    stats: () => ({
        ...counts,
        outbox: manager?.stats().outbox,
        peakMb: Math.round(process.resourceUsage().maxRSS / 1000),
        warnings,
    }),
};

serveCommands(COMMANDS);
