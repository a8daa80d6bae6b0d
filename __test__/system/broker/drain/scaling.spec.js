'use strict';

const { ClusteredRedisQueue } = require('@imqueue/core');
const { IMQDelay } = require('@imqueue/rpc');

const { silentLogger } = require('../../../../harness/helpers.js');
const { readInfo } = require('../../../../harness/info.js');
const { RustUDPClusterManager } = require('../../../../index.js');
const { Calculator, CalculatorClient } = require('../../../../harness/calculator.js');
const { waitForReaders } = require('../../../../harness/index.js');
const { sleep, waitFor } = require('../../../../harness/wait.js');
const { exit, fill, ids, numbers, testFleet } = require('./fleet.js');

const RESEND_AFTER_MS = 3000;
const READERS = 4;

const optionsFor = manager => ({
    clusterManagers: [
        new RustUDPClusterManager({ atLeastOnce: true, logger: silentLogger, ...manager }),
    ],
    handleSignals: false,
    logger: silentLogger,
});

/** Keeps sending calls and jobs, half of them delayed, and counts how often each one runs. */
async function startTraffic(fleet) {
    const warnings = [];
    const runs = [];
    const calls = [];
    const warn = line => warnings.push(line);
    const options = () =>
        optionsFor({
            logger: { ...silentLogger, error: warn, warn },
            port: fleet.port,
            routing: { resendAfter: RESEND_AFTER_MS },
        });
    const run = number => sleep(50, (runs[number] += 1));
    const client = new CalculatorClient(options());
    const sender = new ClusteredRedisQueue('Sender', options());
    // A single worker would hide duplicates, since it drops copies of messages it has already run.
    const workers = numbers(2).flatMap(() => [
        new Calculator({ ...options(), beforeCall: ({ args }) => run(args[0]) }),
        new ClusteredRedisQueue('Work', options()).on('message', ({ number }) => run(number)),
    ]);
    const parties = [client, sender, ...workers];
    const nextNumber = () => runs.push(0) - 1;
    let timer;

    function send() {
        const delay = 1 + ((runs.length * 997) % 12_000);

        calls.push(client.double(nextNumber()), client.double(nextNumber(), new IMQDelay(delay)));
        sender.send('Work', { number: nextNumber() });
        sender.send('Work', { number: nextNumber() }, delay);
    }
    await Promise.all(parties.map(party => party.start()));
    return fleet.keep({
        warnings,
        start: () => (timer = setInterval(send, 50)),
        async finish() {
            clearInterval(timer);
            await Promise.all(calls);
            await waitFor(() => !runs.includes(0));
            return runs;
        },
        close() {
            clearInterval(timer);
            return Promise.all(parties.map(party => party.destroy()));
        },
    });
}

testFleet(
    'scales from 2 to 8 brokers and back with no duplicates or warnings, after losing a node',
    async fleet => {
        const [vanished, ...brokers] = await fleet.brokers(3);
        const traffic = await startTraffic(fleet);
        const retire = async broker => {
            expect(await fleet.drain(broker)).toEqual({
                code: 0,
                log: expect.not.stringContaining('nobody reads'),
            });
            await broker.close();
            await broker.sidecar.logged('cannot be reached');
            expect(broker.sidecar.lines.filter(line => /WARN|ERROR/.test(line))).toEqual([]);
            await broker.sidecar.close();
        };

        await waitForReaders(vanished, READERS);
        await vanished.sidecar.close();
        await vanished.close();
        // An idle client gives up on a broker silently, so there's nothing to wait for.
        await sleep(RESEND_AFTER_MS + 4000);
        traffic.warnings.length = 0;
        traffic.start();

        for (let cycle = 0; cycle < 2; cycle += 1) {
            brokers.push(...(await fleet.brokers(6)));
            await Promise.all(brokers.map(broker => waitForReaders(broker, READERS)));
            while (brokers.length > 2) {
                await Promise.all(brokers.splice(0, 3).map(retire));
            }
        }
        const runs = await traffic.finish();

        expect(runs.length).toBeGreaterThan(1000);
        expect({
            repeated: runs.filter(count => count > 1).length,
            // Repeats of the lost node's warning are throttled, and come out a minute later.
            warnings: traffic.warnings.filter(
                line => !line.includes(`${vanished.address}: cannot connect`),
            ),
        }).toEqual({ repeated: 0, warnings: [] });
    },
);

testFleet('prefers a target with a consumer over one with more room', async fleet => {
    const [source] = await fleet.brokers(2);
    const read = await fleet.broker({ config: ['--maxmemory', '20mb'] });

    await read.call('SET', 'imq:A:reader-presence', '');
    await fill(source, 100);
    expect(await fleet.drain(source)).toEqual(exit(0));
    expect(await ids(read)).toEqual(numbers(100));
});

testFleet('only warns about targets where nobody reads the queue', async fleet => {
    const [source, read, unread] = await fleet.brokers(3);

    await source.call('CLIENT', 'SETNAME', 'imq:A:reader:pid:1:host:worker');
    await read.call('SET', 'imq:A:reader-presence', '');
    const { code, log } = await fleet.drain(source);

    expect(code).toBe(0);
    expect(log.match(/\S+ nobody reads \S+/g)).toEqual([`${unread.address}: nobody reads imq:A`]);
});

testFleet('uses a target whose ACL forbids looking up presence keys', async fleet => {
    const source = await fleet.broker();
    const target = await fleet.broker({ setup: ['ACL', 'SETUSER', 'default', '-exists'] });

    await fill(source, 100);
    expect(await fleet.drain(source)).toEqual(exit(0));
    expect(await ids(target)).toEqual(numbers(100));
});

testFleet(
    'recognizes many queues of large messages without loading them all into memory',
    async fleet => {
        const [source, target] = await fleet.brokers(2);
        const queues = numbers(20).map(number => `shop:Reports${number}`);

        for (const key of queues) {
            await fill(source, 1, { key, size: 5_000_000 });
        }
        const before = await readInfo(source, 'used_memory');

        expect(await fleet.drain(source)).toEqual(exit(0));
        expect(await target.call('EXISTS', ...queues)).toBe(20);
        expect((await readInfo(source, 'used_memory_peak')) - before).toBeLessThan(50_000_000);
    },
);

testFleet("loses no calls when the client isn't connected to one of the targets", async fleet => {
    const [source, unlisted] = await fleet.brokers(2);
    const shared = await fleet.broker({ config: ['--maxmemory', '20mb'] });
    let hold;
    let release;
    const service = new Calculator({ ...optionsFor({ port: fleet.port }), beforeCall: () => hold });
    const client = new CalculatorClient(optionsFor({ brokers: [source.address, shared.address] }));
    const calls = [];

    fleet.keep({ close: () => Promise.all([client.destroy(), service.destroy()]) });
    await Promise.all([service.start(), client.start()]);
    await Promise.all([
        waitForReaders(source, 2),
        waitForReaders(shared, 2),
        waitForReaders(unlisted, 1),
    ]);
    for (const number of numbers(20)) {
        await client.double(number);
    }
    const released = new Promise(resolve => (release = resolve));

    for (const number of numbers(10)) {
        // Stagger the replies, so that they'd normally be spread across the fleet.
        hold = released.then(() => sleep(20 * number));
        calls.push(client.double(number), client.double(number, new IMQDelay(6000)));
        calls.push(client.double(number, new IMQDelay(6000)));
        await sleep(20);
    }
    const drained = fleet.drain(source);

    await waitFor(async () => (await source.call('EXISTS', 'imq:Calculator:delayed')) === 0);
    release();
    expect(await Promise.all(calls)).toEqual(numbers(30).map(call => 2 * Math.floor(call / 3)));
    expect(await drained).toEqual(exit(0));
    // Make sure that calls really went to that broker, so their replies had to be moved.
    expect(await unlisted.call('INFO', 'commandstats')).toMatch(/cmdstat_lrem/);
});
