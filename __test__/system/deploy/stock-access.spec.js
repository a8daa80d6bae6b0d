'use strict';

// Checks that our ACLs allow everything that core itself sends, in all its modes.

const { tmpdir } = require('node:os');

const { coreVersion } = require('../../../harness/imqueue.js');
const { poll } = require('../../../harness/wait.js');
const { isOlder, stockCommands } = require('../../../lib/cli/commands/doctor/core.js');
const { runCli } = require('../../support/cli.js');
const { Worker } = require('../../support/worker.js');
const { message, testFleet } = require('../broker/drain/fleet.js');
const { SERVICE, SETUPS, describeWithServers, start } = require('./users.js');

/** Short intervals make core elect its watcher and sweep its leases during the test. */
const QUICK = { safeDeliveryTtl: 2000, watcherCheckDelay: 500 };
const MODES = [
    {},
    { cleanup: true, readBatchSize: 8 },
    { safeDelivery: true },
    { safeDelivery: true, watcherPresence: 'key' },
];

/** Older versions always try to set `notify-keyspace-events`, even if it's already right. */
const EXPECTED = isOlder(coreVersion, '3.3.3') ? ['config', 'config|set'] : [];

async function denials(broker) {
    const entries = await broker.call('ACL', 'LOG', 128);

    return entries
        .map(entry => entry[entry.indexOf('object') + 1])
        .filter(name => !EXPECTED.includes(name));
}

/** Returns the commands that `doctor` asks for on behalf of this core, but that it hasn't sent. */
async function unsent(broker) {
    const stats = await broker.call('INFO', 'commandstats');
    const names = stockCommands(coreVersion, '', 0).map(([name]) => name.split(' ')[0]);
    const known = await broker.call('COMMAND', 'INFO', ...names);

    return names.filter(
        (name, index) => known[index] && !new RegExp(`cmdstat_${name}\\b`, 'i').test(stats),
    );
}

async function restartWorkers(fleet, broker, manager) {
    let count = 0;
    const startWorker = async mode => {
        const queue = { ...SERVICE, ...QUICK, ...mode };
        const worker = await Worker.start(fleet, [broker], { manager, queue });

        await worker.run(`plain ${++count}`);
        await worker.run(`delayed ${count}`, { delay: 50 });
        await worker.call('checkBrokers');
        return worker;
    };

    for (const mode of MODES) {
        expect(await (await startWorker(mode)).end()).toBe(0);
        const killed = await startWorker(mode);

        await killed.run(`held ${count}`, { isHeld: true });
        await killed.kill();
        const last = await startWorker(mode);

        if (mode === MODES.at(-1)) {
            // Core 2.x releases a lease before its handler ends, so the kill left none to sweep.
            const lease = `imq:Work:worker:hb-1:pid:1:host:gone:${Date.now() + 60_000}`;

            await broker.call('LPUSH', lease, message(0));
            expect(
                await poll(
                    () => unsent(broker),
                    names => names.length === 0,
                    20_000,
                    50,
                ),
            ).toEqual([]);
        }
        expect(await last.end()).toBe(0);
    }
}

describeWithServers(`on core ${coreVersion}, the ACL users`, () => {
    for (const { config, name, server } of SETUPS) {
        const options = {
            announcer: null,
            config: [...config, '--notify-keyspace-events', 'Ex'],
            server,
        };

        for (const [kind, manager] of [['stock'], ['discoveryOnly', { discoveryOnly: true }]]) {
            testFleet(
                `${name} let ${kind} workers restart after an exit or a kill`,
                async fleet => {
                    const broker = await start(fleet, options);

                    await restartWorkers(fleet, broker, manager);
                    expect(await denials(broker)).toEqual([]);
                },
            );
        }

        testFleet(`${name} allow what the latest core needs`, async fleet => {
            const { address } = await start(fleet, options);
            // Without an installed core, `doctor` assumes the latest.
            const { stdout } = await runCli(['doctor', '--json', '--no-queues', address], {
                cwd: tmpdir(),
                env: { REDIS_PASSWORD: SERVICE.password, REDIS_USERNAME: SERVICE.username },
            });

            expect(JSON.parse(stdout)).toMatchObject({
                findings: expect.not.arrayContaining([
                    expect.objectContaining({ code: 'stockCommand' }),
                ]),
                passed: expect.arrayContaining(['stock services']),
                skipped: expect.arrayContaining([expect.objectContaining({ check: 'core' })]),
            });
        });
    }
});
