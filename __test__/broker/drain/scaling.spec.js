'use strict';

const { ClusteredRedisQueue } = require('@imqueue/core');
const { IMQDelay } = require('@imqueue/rpc');

const { RustUDPClusterManager } = require('../../../index.js');
const { Calculator, CalculatorClient } = require('../../../scripts/workload/calculator.js');
const { waitForReaders } = require('../../../scripts/workload/index.js');
const { sleep, waitFor } = require('../../../scripts/workload/wait.js');
const { freePort } = require('../../helpers/udp.js');
const { exit, fill, ids, numbers, testFleet } = require('./fleet.js');

const RESEND_AFTER_MS = 3000;
const READERS = 4;
const SILENT = { error() {}, info() {}, log() {}, warn() {} };

const optionsFor = manager => ({
    clusterManagers: [new RustUDPClusterManager({ atLeastOnce: true, logger: SILENT, ...manager })],
    handleSignals: false,
    logger: SILENT,
});

/** Keeps sending calls and jobs, half of them delayed, and counts how often each one runs. */
async function startTraffic(fleet) {
    const warnings = [];
    const runs = [];
    const calls = [];
    const warn = line => warnings.push(line);
    const options = () =>
        optionsFor({
            logger: { ...SILENT, error: warn, warn },
            port: fleet.port,
            routing: { resendAfter: RESEND_AFTER_MS },
        });
    const run = number => sleep(50, (runs[number] += 1));
    const client = new CalculatorClient(options());
    const sender = new ClusteredRedisQueue('Sender', options());
    // A single worker would hide duplicates, since a process drops the copies of a message it has run.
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
    'should scale from 2 to 8 brokers and back without a trace, after a node has vanished',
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
        // A client without open calls gives up on a broker silently, so there is no event to wait for.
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
            warnings: traffic.warnings,
        }).toEqual({ repeated: 0, warnings: [] });
    },
);

testFleet('should prefer a target where the queue is read to one with more room', async fleet => {
    const [source] = await fleet.brokers(2);
    const read = await fleet.broker({ config: ['--maxmemory', '20mb'] });

    await read.call('CLIENT', 'SETNAME', 'imq:A:reader:pid:1:host:worker');
    await fill(source, 100);
    expect(await fleet.drain(source)).toEqual(exit(0));
    expect(await ids(read)).toEqual(numbers(100));
});

// Comparing an old list with a new one would blame a target for a consumer that has simply exited.
testFleet('should base its warnings on reader lists from the same moment', async fleet => {
    const config = ['--slowlog-log-slower-than', '0', '--slowlog-max-len', '10000'];
    const [source, ...targets] = await fleet.brokers(2, { config });

    await fill(source, 1);
    const drained = fleet.drain(source);

    await waitFor(() => targets[0].call('EXISTS', 'imq:A'));
    // Lists are refreshed every two seconds, so targets that join at odd times are out of step.
    for (let count = 0; count < 2; count += 1) {
        await sleep(600);
        targets.push(await fleet.broker({ config }));
    }
    expect(await drained).toEqual(exit(0));
    for (const target of targets) {
        const entries = await target.call('SLOWLOG', 'GET', 10_000);
        const commands = entries.map(([, , , words]) => words.join(' ').toUpperCase());
        // The log is newest first, and each check of a target starts with UNWATCH.
        const lastCheck = commands.slice(0, commands.indexOf('UNWATCH') + 1);

        expect(lastCheck).toContain('CLIENT LIST');
    }
});

testFleet('should keep calls and replies off a broker that their client lacks', async fleet => {
    const [source, lacked] = await fleet.brokers(2);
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
        waitForReaders(lacked, 1),
    ]);
    for (const number of numbers(20)) {
        await client.double(number);
    }
    const released = new Promise(resolve => (release = resolve));

    for (const number of numbers(10)) {
        // The replies are sent one by one, so that they would spread over the fleet.
        hold = released.then(() => sleep(20 * number));
        calls.push(client.double(number), client.double(number, new IMQDelay(6000)));
        calls.push(client.double(number, new IMQDelay(6000)));
        await sleep(20);
    }
    const drained = fleet.drain(source);

    await waitFor(async () => (await source.call('EXISTS', 'imq:Calculator:delayed')) === 0);
    release();
    await Promise.all(calls);
    expect(await drained).toEqual(exit(0, `${lacked.address}: nobody reads .*:client`));
    // A stock service's `cleanup` would delete any reply there.
    expect(await lacked.call('INFO', 'commandstats')).not.toMatch(/cmdstat_lpush/);
});

testFleet('should rewrite replies that are deleted on a broker their client lacks', async fleet => {
    const source = await fleet.broker();
    const warnings = [];
    const handlers = [];
    const service = new Calculator({
        ...optionsFor({
            logger: { ...SILENT, warn: line => warnings.push(line) },
            port: fleet.port,
        }),
        beforeCall: () => new Promise(resolve => handlers.push(resolve)),
    });
    const port = await freePort();
    const client = new CalculatorClient(
        optionsFor({ brokers: [source.address, `127.0.0.1:${port}`] }),
    );
    const results = [];

    fleet.keep({ close: () => Promise.all([client.destroy(), service.destroy()]) });
    await Promise.all([service.start(), client.start()]);
    for (const number of numbers(10)) {
        client.double(number).then(
            result => results.push(result),
            () => {},
        );
    }
    await waitFor(() => handlers.length === 10);

    // The service has never answered this client on either of the new brokers.
    const [shared, lacked] = await Promise.all([fleet.broker({ port }), fleet.broker()]);

    await Promise.all([waitForReaders(shared, 2), waitForReaders(lacked, 1)]);
    expect(await fleet.drain(source)).toEqual(exit(0));
    await source.close();

    /** Deletes the client's queue, as a stock service's `cleanup` does. Returns whether it existed. */
    async function cleanUp() {
        const keys = await lacked.call('KEYS', 'imq:*:client');

        return keys.length > 0 && (await lacked.call('DEL', ...keys)) > 0;
    }

    // Force the replies onto `lacked`. Once the service finds the client on `shared`, it stays there.
    await shared.call('ACL', 'SETUSER', 'default', '-lpush');
    for (const finish of handlers) {
        finish();
    }
    await waitFor(cleanUp);
    await shared.call('ACL', 'SETUSER', 'default', '+lpush');
    await waitFor(async () => {
        await cleanUp();
        return results.length === 10;
    });
    expect(handlers).toHaveLength(10);
    expect(warnings).toContainEqual(
        expect.stringMatching(`${lacked.address}: nobody reads .*:client`),
    );
});
