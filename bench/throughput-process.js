'use strict';

// A queue that sends messages to itself, in a closed loop. throughput.js starts it.

const { RustUDPClusterManager } = require('../index.js');
const { core } = require('../testing/workload/imqueue.js');
const { monotonicNow, sleep } = require('../testing/workload/wait.js');

const MESSAGE = { text: 'x'.repeat(100) };

const name = `Bench${process.pid}`;
const logger = { log() {}, info() {}, warn() {}, error() {} };
const manager = new RustUDPClusterManager({ ...JSON.parse(process.argv[2]), logger });
const queue = new core.ClusteredRedisQueue(name, { clusterManagers: [manager], logger });
let onMessage;

/** Each message that arrives is followed by the next. Resolves when `total` have arrived. */
async function circulate(inFlight, total, progress = { received: 0 }) {
    const done = new Promise(resolve => {
        onMessage = () => {
            if (++progress.received + inFlight <= total) {
                queue.send(name, MESSAGE);
            } else if (progress.received === total) {
                resolve();
            }
        };
    });

    for (let sent = 0; sent < inFlight; sent += 1) {
        await queue.send(name, MESSAGE);
    }
    await done;
}

const commands = {
    async messagesPerSecond(inFlight) {
        const progress = { received: 0 };

        circulate(inFlight, Infinity, progress);
        await sleep(2500);
        const [start, before] = [monotonicNow(), progress.received];

        await sleep(4000);
        return Math.round((1000 * (progress.received - before)) / (monotonicNow() - start));
    },

    async cpuPerMessage(total) {
        const before = process.cpuUsage();

        await circulate(20, total);
        const { system, user } = process.cpuUsage(before);

        return (system + user) / total;
    },
};

// Core 2.x adds signal handlers for each broker.
process.setMaxListeners(0);
process.on('disconnect', () => process.exit());
process.on('message', async ({ argument, command }) =>
    process.send(await commands[command](argument)),
);
queue.on('message', () => onMessage()).start();
