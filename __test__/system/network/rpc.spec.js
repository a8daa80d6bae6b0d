'use strict';

// Two rpc services with a client each, one using our manager and one using core's, with brokers on
// other hosts. Runs once per module, and once per imq-announcer command that finds services
// automatically.

const { waitForReaders } = require('../../../harness/index.js');
const { countCommand } = require('../../../harness/info.js');
const { sleep, waitFor } = require('../../../harness/wait.js');
const { isRemove } = require('../../support/events.js');
const { createFixture } = require('../../support/lan-fixture.js');
const { describeHosts } = require('../../support/lan.js');

const INTERVAL = { REDIS_BROADCAST_INTERVAL: '0.5' };
const CORRECTION_MS = 500;

/**
 * The hosts that run each manager's service and client. Core's manager doesn't relay unicasts, so
 * its service and client can't share a host.
 */
const MEMBERS = { ours: [1, 1], core: [2, 5] };
const BROKERS = [3, 4];
const KUBERNETES = 6;

const [CRASHING, LEAVING] = BROKERS.map(number => `10.77.0.${number}:6379`);

describeHosts('a service and its client', () => {
    const fixture = createFixture(KUBERNETES);

    it.each([
        ['the promoter module', redisWith('promoter.so', onHost)],
        ['the unicaster module', redisWith('unicaster.so', inPods)],
        ['imq-announcer broadcast', sidecarTo('broadcast', onHost)],
        ['imq-announcer kubernetes', sidecarTo('kubernetes', inPods)],
    ])('use brokers announced by %s until they leave or crash', async (_, start) => {
        const workloads = await Promise.all(Object.keys(MEMBERS).map(startMember));
        const { servers, announcers = servers } = await start();
        const removals = () =>
            workloads[0].processes.flatMap(({ events }) => events.filter(isRemove));

        await Promise.all(servers.map(redis => waitForReaders(redis, 4)));
        await expectCallsThrough(servers, workloads);

        servers[0].signal('SIGKILL');
        await waitFor(() => removals().length === 2);
        // Core's manager has the same timeout, but doesn't emit an event that we could wait for.
        await sleep(CORRECTION_MS);
        await expectCallsThrough([servers[1]], workloads);

        announcers[1].signal('SIGTERM');
        await waitFor(() => removals().length >= 4);
        expect(removals().map(({ address }) => address)).toEqual([
            CRASHING,
            LEAVING,
            CRASHING,
            LEAVING,
        ]);
    });

    function startMember(name) {
        const manager = { aliveTimeoutCorrection: CORRECTION_MS };
        return fixture.workload(MEMBERS[name], { manager, name, useCoreManager: name === 'core' });
    }

    /** Returns a function that starts the brokers with the given module. */
    function redisWith(module, place) {
        return async () => {
            const { env, within } = await place();
            const options = { env: { ...INTERVAL, ...env }, module, within };
            return {
                servers: await Promise.all(BROKERS.map(host => fixture.redis(host, options))),
            };
        };
    }

    /** Returns a function that starts the brokers, each with a sidecar. */
    function sidecarTo(command, place) {
        return async () => {
            const { servers } = await redisWith(null, onHost)();
            const { env, within } = await place();
            const options = { env: { ...INTERVAL, ...env }, within };
            const sidecars = await Promise.all(
                BROKERS.map(host => fixture.sidecar(host, [command], options)),
            );
            return { announcers: sidecars, servers };
        };
    }

    function onHost() {
        return {};
    }

    function inPods() {
        return fixture.kubernetes(KUBERNETES, new Set(Object.values(MEMBERS).flat()));
    }
});

/** Asserts that every workload sends calls through every server, and that all are answered. */
async function expectCallsThrough(servers, workloads) {
    for (const workload of workloads) {
        await workload.setRate(100);
        for (const redis of servers) {
            const before = await countCommand(redis, 'lpush');
            await waitFor(async () => (await countCommand(redis, 'lpush')) > before + 10);
        }
        expect((await workload.finish()).unanswered).toEqual([]);
    }
}
