'use strict';

// In each round, random brokers join, leave, crash or restart, while a client calls a service in
// each delivery mode. For a longer run: SOAK_SECONDS=1800 SOAK_SEED=7 npx jest soak

const fc = require('fast-check');

const { Announcer, RustUDPClusterManager } = require('../../../index.js');
const { startFleet } = require('../../../lib/testing/index.js');
const { startWorkload, waitForReaders, wasInFlight } = require('../../../harness/index.js');
const { median } = require('../../../harness/helpers.js');
const { monotonicNow, sleep, waitFor } = require('../../../harness/wait.js');
const { resourceUsage } = require('../../support/resource-usage.js');
const { onLinux } = require('../../support/skip-if.js');
const { LOOPBACK, LOOPBACK_BROADCAST } = require('../../support/udp.js');

const SECONDS = Number(process.env.SOAK_SECONDS ?? 20);
const SEED = Number(process.env.SOAK_SEED ?? 2026);
const [REAL_BROKERS, FAKE_BROKERS] = [5, 45];
const INTERVAL = 0.2;
/** The real brokers' name. Services filter on it, so they ignore the fake ones. */
const NAME = 'imq-broker';
/** Longer than any manager's heartbeat timeout. */
const CONVERGENCE_MS = 3500;
/** How long Redis keeps running after `down`, so that its last messages can be read. */
const GRACE_MS = 500;

/** With `atLeastOnce`, a client resends its calls after about 12 s without their broker. */
const RESEND_MS = 30_000;
/** Each of the two workloads has a service and a client. */
const READERS = 4;

const FATE = fc.record({
    after: fc.nat(500),
    end: fc.constantFrom('none', 'none', 'none', 'leave', 'crash'),
    restart: fc.boolean(),
});

jest.setTimeout(SECONDS * 1000 + RESEND_MS + 60_000);

onLinux('needs /proc', describe)(`a constantly changing fleet (seed ${SEED})`, () => {
    const crashes = [];
    const running = new Set();
    let atLeastOnce;
    let fakes;
    let fleet;
    let observers;
    let workload;

    beforeAll(async () => {
        fleet = await startFleet({ brokers: REAL_BROKERS, interval: INTERVAL });
        fleet.brokers.forEach(broker => running.add(broker));
        fakes = Array.from({ length: FAKE_BROKERS }, (_, index) => fakeBroker(index + 1));
        observers = [{}, { relay: false }, { aliveTimeoutCorrection: 2000 }, { name: NAME }].map(
            observe,
        );
        workload = await startWorkload({ manager: { name: NAME, port: fleet.port } });
        atLeastOnce = await startWorkload({
            manager: { atLeastOnce: true, name: NAME, port: fleet.port },
            name: 'Reliable',
        });
    });

    afterAll(async () => {
        await Promise.all(observers.map(({ manager }) => manager.destroy()));
        fakes.forEach(fake => fake.kill());
        await Promise.all([workload.close(), atLeastOnce.close()]);
        await fleet.stop();
    });

    it('is tracked by every manager without leaks, and only loses calls in a crash', async () => {
        const deadline = monotonicNow() + SECONDS * 1000;
        // The first broker never goes down.
        const [stable, ...changing] = [...fleet.brokers, ...fakes];
        const pids = [process, ...workload.processes, ...atLeastOnce.processes].map(
            ({ pid }) => pid,
        );
        const samples = [];

        await waitForReaders(stable, READERS);
        await Promise.all([workload.setRate(100), atLeastOnce.setRate(100)]);
        for (let seed = SEED; monotonicNow() < deadline; seed += 1) {
            const fates = await fc.sample(FATE, { numRuns: changing.length, seed, unbiased: true });
            const stoppedPorts = await Promise.all(
                changing.map((broker, index) => change(broker, fates[index])),
            );

            // Replace one manager. The new one must find every broker without disturbing the
            // others.
            await observers[0].manager.destroy();
            observers[0] = observe({});
            await Promise.all(observers.map(observer => expectConverged(observer, stoppedPorts)));
            await Promise.all(
                fleet.brokers.filter(({ pid }) => pid).map(one => waitForReaders(one, READERS)),
            );
            samples.push(pids.map(resourceUsage));
        }
        const { answered, duplicates, unanswered } = await workload.finish();

        expect(crashes).not.toEqual([]);
        expect(answered).toBeGreaterThan(SECONDS * 50);
        expect(duplicates).toBe(0);
        expect(unanswered.filter(call => !crashes.some(at => wasInFlight(call, at)))).toEqual([]);
        const reliable = await atLeastOnce.finish(RESEND_MS);

        expect(reliable.answered).toBeGreaterThan(SECONDS * 50);
        expect(reliable.unanswered).toEqual([]);
        pids.forEach((_, index) => expectNoLeak(samples.map(sample => sample[index])));
    });

    /** Starts, stops or restarts a broker. Returns its port if it was stopped or restarted. */
    async function change(broker, { after, end, restart }) {
        const shouldStop = end !== 'none' && running.delete(broker);

        await sleep(after);
        if (shouldStop) {
            if (end === 'leave') {
                await broker.leave();
                await sleep(GRACE_MS);
            } else if (broker.pid) {
                crashes.push(monotonicNow());
            }
            await broker.kill();
        }
        if (shouldStop ? restart : !running.has(broker)) {
            await broker.start();
            running.add(broker);
        }
        return shouldStop ? broker.port : undefined;
    }

    /**
     * Asserts that a manager and its cluster list exactly the running brokers, and that only
     * stopped ones were removed.
     */
    async function expectConverged({ cluster, manager, name, removed }, stoppedPorts) {
        const brokers = [...running].filter(({ pid }) => pid || !name);
        const ports = list => [...list].map(({ port }) => port).sort();
        const view = () => [ports(manager.servers), ports(cluster.values())];
        const expected = [ports(brokers), ports(brokers)];

        await waitFor(() => String(view()) === String(expected), CONVERGENCE_MS).catch(() => {});
        expect(view()).toEqual(expected);
        expect(stoppedPorts).toEqual(expect.arrayContaining(removed.splice(0)));
        const ids = brokers.flatMap(({ id }) => id ?? []);
        await waitFor(() => ids.every(id => manager.servers.some(server => server.id === id)));
    }

    function observe(options) {
        const defaults = {
            aliveTimeoutCorrection: 1000,
            logger: fleet.options.logger,
            port: fleet.port,
        };
        const manager = new RustUDPClusterManager({ ...defaults, ...options });
        const cluster = new Map();
        const removed = [];

        manager.on('remove', ({ port }) => removed.push(port));
        manager.init({
            add: server => void cluster.set(server.port, server),
            find: ({ port }) => cluster.get(port),
            remove: ({ port }) => void cluster.delete(port),
        });
        return { cluster, manager, name: options.name, removed };
    }

    /** Creates an announcer with no Redis behind it. */
    function fakeBroker(port) {
        const destinations = [`${LOOPBACK_BROADCAST}:${fleet.port}`];
        const options = { destinations, host: LOOPBACK, interval: INTERVAL, name: 'fake', port };
        let announcer;

        return {
            port,
            kill: () => announcer?.abort(),
            leave: () => announcer.stop(),
            start() {
                announcer = new Announcer({ ...options, logger: fleet.options.logger });
                this.id = announcer.id;
                return announcer.start();
            },
        };
    }
});

/** Compares the last quarter of the samples with the second, treating the first as warm-up. */
function expectNoLeak(samples) {
    const size = Math.ceil(samples.length / 4);
    const typical = (part, key) => median(part.map(sample => sample[key]));
    const growth = key =>
        typical(samples.slice(-size), key) - typical(samples.slice(size, 2 * size), key);

    expect(growth('threads')).toBeLessThanOrEqual(0);
    // Memory keeps growing for the first few minutes, and the socket count varies with the fleet.
    const isLong = SECONDS >= 300;
    expect(growth('descriptors')).toBeLessThan(isLong ? 10 : FAKE_BROKERS);
    expect(growth('memory')).toBeLessThan(isLong ? 30_000 : Infinity);
}
