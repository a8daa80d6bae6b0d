'use strict';

// A queue that sends messages to itself in a closed loop, started by throughput.js.

const { silentLogger } = require('../harness/helpers.js');
const { RustUDPClusterManager } = require('../index.js');
const { serveCommands } = require('../harness/command-process.js');
const { core } = require('../harness/imqueue.js');
const { TUNED } = require('../harness/queue-options.js');
const { monotonicNow, sleep } = require('../harness/wait.js');

const MESSAGE = { text: 'x'.repeat(100) };

const name = `Bench${process.pid}`;
const manager = new RustUDPClusterManager({ ...JSON.parse(process.argv[2]), logger: silentLogger });
const queue = new core.ClusteredRedisQueue(name, {
    ...TUNED,
    clusterManagers: [manager],
    logger: silentLogger,
});
let received = 0;

async function messagesPerSecond(inFlight) {
    for (let sent = 0; sent < inFlight; sent += 1) {
        await queue.send(name, MESSAGE);
    }
    await sleep(2500);
    const [start, before] = [monotonicNow(), received];

    await sleep(4000);
    return Math.round((1000 * (received - before)) / (monotonicNow() - start));
}

// Core 2.x adds signal handlers for each broker.
process.setMaxListeners(0);
serveCommands({ messagesPerSecond });
// Replace each message as it arrives, to keep the number in flight constant.
queue.on('message', () => {
    received += 1;
    queue.send(name, MESSAGE);
});
queue.start();
