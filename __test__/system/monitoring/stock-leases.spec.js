'use strict';

// With `watcherPresence: 'key'`, a stock worker's lease IDs start with "hb-".

const { randomUUID } = require('node:crypto');

const { coreVersion } = require('../../../harness/imqueue.js');
const { waitFor } = require('../../../harness/wait.js');
const { isOlder } = require('../../../lib/cli/commands/doctor/core.js');
const { RunningCli, runCli } = require('../../support/cli.js');
const { freePort } = require('../../support/ports.js');
const { Worker } = require('../../support/worker.js');
const { exit, message, numbers, testFleet } = require('../broker/drain/fleet.js');

const JOBS = 30;
const QUEUE = { safeDelivery: true, watcherCheckDelay: 1000, watcherPresence: 'key' };

async function cli({ address }, ...args) {
    const { code, stdout } = await runCli([...args, '--json', '--brokers', address]);

    return { code, ...JSON.parse(stdout) };
}

async function expectOneQueue(fleet, broker, consumers) {
    const http = `127.0.0.1:${await freePort()}`;
    const serve = new RunningCli(['serve', '--brokers', broker.address, '--http', http]);
    const queues = [{ consumers, leased: JOBS, name: 'Work', waiting: 0 }];
    const get = path => fetch(`http://${http}${path}`);
    const readCompleteDashboard = async () => {
        const snapshot = await (await get('/fleet.json')).json();
        return snapshot.queues.length > 0 && snapshot.unknown.length === 0 && snapshot;
    };

    await fleet.keep(serve).logged('The dashboard is at');
    expect(await cli(broker, 'queues')).toMatchObject({ code: 0, queues });
    expect(await waitFor(readCompleteDashboard, 30_000, 100)).toMatchObject({ queues });
    expect((await (await get('/metrics')).text()).match(/^imqueue_queue_leased.*/gm)).toEqual([
        `imqueue_queue_leased_messages{broker="${broker.address}",queue="Work"} ${JOBS}`,
    ]);
}

async function startBusyWorker(fleet, broker, queue) {
    const worker = await Worker.start(fleet, [broker], { queue: { ...QUEUE, ...queue } });

    await Promise.all(numbers(JOBS).map(name => worker.run(name, { isHeld: true })));
    expect(await broker.call('KEYS', 'imq:Work:worker:hb-*')).toHaveLength(JOBS);
    return worker;
}

testFleet('the CLI counts marked leases, and a drain samples just one of them', async fleet => {
    const [from, to] = await fleet.brokers(2);
    const owner = `pid:1:host:gone:${Date.now() + 300_000}`;

    for (const id of numbers(JOBS)) {
        await from.call('LPUSH', `imq:Work:worker:hb-${randomUUID()}:${owner}`, message(id));
    }
    await expectOneQueue(fleet, from, 0);
    expect(await fleet.drain(from, '--dry-run')).toEqual(exit(0));
    const [, samples] = /cmdstat_lrange:calls=(\d+)/.exec(await from.call('INFO', 'commandstats'));

    expect(Number(samples)).toBeLessThan(JOBS);
    expect(await fleet.drain(from)).toEqual(exit(0));
    expect(await to.call('LLEN', 'imq:Work')).toBe(JOBS);
});

// Older versions don't have the option.
if (!isOlder(coreVersion, '3.11.0')) {
    testFleet("a live worker's jobs are healthy, and a drain waits for them", async fleet => {
        const [from, to] = await fleet.brokers(2);
        const worker = await startBusyWorker(fleet, from);

        await expectOneQueue(fleet, from, 1);
        expect(await cli(from, 'doctor')).toMatchObject({
            code: 0,
            passed: expect.arrayContaining(['queues']),
        });
        await from.call('LPUSH', 'imq:Work:dead-letters', message(0));
        expect(await runCli(['requeue', 'Work', '--brokers', from.address])).toMatchObject({
            code: 0,
        });
        await worker.waitForEvents(JOBS + 1, () => true);
        const drain = fleet.drain(from);

        await drain.process.logged(`pid:${worker.pid}:`, 60_000);
        await worker.call('release');
        expect(await drain).toEqual(exit(0));
        expect(await to.call('LLEN', 'imq:Work')).toBe(0);
        expect(worker.events).toHaveLength(JOBS + 1);
    });

    testFleet("a dead worker's jobs are reported once they expire, and drained", async fleet => {
        const [from, to] = await fleet.brokers(2);

        await (await startBusyWorker(fleet, from, { safeDeliveryTtl: 10_000 })).kill();
        await expectOneQueue(fleet, from, 0);
        const report = await waitFor(async () => {
            const { first } = await cli(from, 'doctor');
            return first.message.startsWith(`has ${JOBS} leases`) && first;
        }, 60_000);

        expect(report).toMatchObject({ code: 'orphanedLeases', subject: 'Work' });
        expect(await fleet.drain(from)).toEqual(exit(0));
        expect(await to.call('LLEN', 'imq:Work')).toBe(JOBS);
    });
}
