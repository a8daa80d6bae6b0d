'use strict';

// The commands that one service and one client send to one Redis: while they are idle, and for each call at a low rate.
// Some providers bill each command. Redis also counts the commands that a script runs.

const ensureRedis = require('../testing/ensure-redis.js');
const { RustUDPClusterManager } = require('../index.js');
const { startFleet } = require('../testing/index.js');
const { Calculator, CalculatorClient } = require('../__test__/workload/calculator.js');
const { coreVersion } = require('../__test__/workload/imqueue.js');
const { sleep } = require('../__test__/workload/wait.js');
const { printHeader, printRow } = require('./report.js');

const WARM_UP_MS = 6000;
const MEASURED_SECONDS = 30;
const CALLS_A_SECOND = 5;

const logger = { log() {}, info() {}, warn() {}, error() {} };

const withCore = ({ host, port }) => ({ cluster: [{ host, port }] });
const withManager = ({ address }, options) => ({
    clusterManagers: [new RustUDPClusterManager({ ...options, brokers: [address], logger })],
});

/** Each returns the options of a queue. A manager for each queue stands for two processes. */
const SUBJECTS = {
    core: withCore,
    'core with `safeDelivery`': broker => ({ ...withCore(broker), safeDelivery: true }),
    ours: withManager,
    'ours with `redeliver` and `safeDelivery`': broker => ({
        ...withManager(broker, { redeliver: true }),
        safeDelivery: true,
    }),
};

/** The commands that Redis runs during some work. */
async function countCommands(broker, work) {
    await broker.call('CONFIG', 'RESETSTAT');
    await work();
    const stats = await broker.call('INFO', 'commandstats');
    const counts = [
        ...stats.matchAll(/^cmdstat_(?!config\|resetstat|client\|setinfo).*?:calls=(\d+)/gm),
    ];

    return counts.reduce((sum, [, calls]) => sum + Number(calls), 0);
}

async function measure(broker, makeOptions) {
    const [service, client] = [Calculator, CalculatorClient].map(
        Party => new Party({ ...makeOptions(broker), logger }),
    );
    const calls = MEASURED_SECONDS * CALLS_A_SECOND;

    await Promise.all([service.start(), client.start()]);
    await sleep(WARM_UP_MS);
    const idle = await countCommands(broker, () => sleep(1000 * MEASURED_SECONDS));
    const busy = await countCommands(broker, async () => {
        for (let number = 0; number < calls; number += 1) {
            await Promise.all([client.double(number), sleep(1000 / CALLS_A_SECOND)]);
        }
    });
    const perSecond = idle / MEASURED_SECONDS;

    return [perSecond.toFixed(1), Math.round(86.4 * perSecond) * 1000, (busy / calls).toFixed(1)];
}

async function main() {
    await ensureRedis();
    const subjects = Object.entries(SUBJECTS);
    const fleet = await startFleet({ brokers: subjects.length });
    const results = await Promise.all(
        subjects.map(([, makeOptions], index) => measure(fleet.brokers[index], makeOptions)),
    );

    printHeader([
        `on core ${coreVersion}`,
        'idle, a second',
        'idle, a day',
        `for each call, at ${CALLS_A_SECOND} calls a second`,
    ]);
    results.forEach((cells, index) =>
        printRow([subjects[index][0], ...cells.map(cell => cell.toLocaleString('en'))]),
    );
    await fleet.stop();
    // Core 2.x cannot close all its connections.
    process.exit();
}

main();
