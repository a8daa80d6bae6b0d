'use strict';

// For a longer run: FLOOD_SECONDS=30 npx jest flood

const { execFile } = require('node:child_process');
const { promisify } = require('node:util');

const { waitFor } = require('../../../harness/wait.js');
const { ROOT } = require('../../support/repository.js');
const { startFixture } = require('../../support/start-fixture.js');
const { onLinux } = require('../../support/skip-if.js');
const {
    LOOPBACK,
    LOOPBACK_BROADCAST,
    LOOPBACK_GROUP,
    Receiver,
    freePort,
} = require('../../support/udp.js');

const SECONDS = Number(process.env.FLOOD_SECONDS ?? 2);
/** Datagrams per second. The result is meaningless if a busy machine can't reach the minimum. */
const [RATE, MIN_RATE] = [100_000, 5000];
const MAX_GROWTH_BYTES = 10 * 2 ** 20;
/** The legitimate brokers. Their heartbeats never leave this host. */
const REAL = { brokers: 20, host: '192.168.0.1', id: 'real', name: 'real-broker', port: 6379 };
/** Allows for the fact that we can only estimate how many real heartbeats were sent. */
const TOLERANCE = 3 * REAL.brokers;

const sum = counters => Object.values(counters).reduce((total, count) => total + count, 0);

/** Maps each flood in crates/udp/examples/flood.rs to the counters that should account for it. */
const FLOODS = {
    garbage: ({ rejected }) => sum(rejected),
    'pairs-of-many': stats => stats.added + stats.removed + stats.updated + sum(stats.ignored),
    'pairs-of-one': ({ added, ignored, removed }) => added + removed + ignored.late,
    'unknown-down': ({ ignored }) => ignored.late,
    'elsewhere-down': ({ ignored }) => ignored.late,
    usurped: ({ updated }) => updated,
    invented: ({ added, ignored }) => added + ignored.fleetFull,
};

// Leave time for cargo to build the flood program.
jest.setTimeout(SECONDS * 1000 + 180_000);

/** Builds the flood program and returns its path. */
async function buildFloodProgram() {
    const packages = ['membership', 'udp', 'transport'].map(name => `--package=imqueue-${name}`);
    const args = ['build', '--locked', '--example=flood', '--message-format=json', ...packages];
    const { stdout } = await promisify(execFile)('cargo', args, { cwd: ROOT });

    return /"executable":"(.*?)"/.exec(stdout)[1];
}

onLinux('only Linux reports dropped datagrams', describe)('a flood', () => {
    let announcers;
    let floodProgram;
    let idle;
    let listener;
    let neighbor;
    let port;

    beforeAll(async () => {
        floodProgram = await buildFloodProgram();
        port = await freePort();
        // The manager only relays unicasts if another socket shares the port.
        neighbor = await new Receiver().bind(port, LOOPBACK_GROUP);
        listener = startFixture('flooded-process.js', {
            aliveTimeoutCorrection: 2000,
            port,
            real: REAL,
        });
        const destinations = [`${LOOPBACK_BROADCAST}:${port}`];
        announcers = startFixture('announce-process.js', { ...REAL, destinations });
        await waitForRecovery();
        // Warm up, so that the heap reaches its steady size.
        for (const kind of Object.keys(FLOODS)) {
            await flood(kind, LOOPBACK_BROADCAST, 0.3);
        }
        await waitForRecovery();
        idle = await listener.call('reset');
    });

    afterAll(async () => {
        neighbor.close();
        await Promise.all([listener.kill(), announcers.kill()]);
    });

    const waitForRecovery = () =>
        waitFor(async () => (await listener.call('check')).hasOnlyReal, 30_000);

    /** Runs the flood program, since Node.js can't send fast enough. Returns the number sent. */
    async function flood(kind, host, seconds) {
        const broker = (_, number) => `${REAL.id}-${number}@${REAL.host}:${REAL.port + number}`;
        const brokers = Array.from({ length: REAL.brokers }, broker);
        const args = [kind, `${host}:${port}`, RATE, seconds, ...brokers].map(String);
        const { stdout } = await promisify(execFile)(floodProgram, args);

        return JSON.parse(stdout).sent;
    }

    it.each(Object.entries(FLOODS))(
        "of %s is counted, and doesn't evict brokers, spam the log or leak memory",
        async (kind, counted) => {
            await waitForRecovery();
            const before = await listener.call('reset');
            const sent = await flood(kind, LOOPBACK, SECONDS);
            const { peakRss } = await listener.call('measure');
            // Every datagram must show up in a counter. Relayed ones are received twice.
            const { lines, lost, stats } = await waitFor(async () => {
                const after = await listener.call('measure');
                const delta = difference(after.stats, before.stats);
                const arrived =
                    sent + delta.relayed + (REAL.brokers * (after.at - before.at)) / 1000;
                const missing = arrived - delta.datagrams - delta.kernelDrops - delta.relayEchoes;

                return Math.abs(missing) <= TOLERANCE && { ...after, stats: delta };
            }, 5000);
            const messages = lines.map(line => line.replace(/[\w-]*\d[\w.:-]*/g, '#'));

            expect(sent / SECONDS).toBeGreaterThan(MIN_RATE);
            expect(lost).toEqual([]);
            expect(lines.join()).not.toContain('[relayFailed]');
            expect(messages).toEqual([...new Set(messages)]);
            expect(peakRss - idle.peakRss).toBeLessThanOrEqual(MAX_GROWTH_BYTES);
            expect(stats.datagrams).toBe(stats.ups + stats.downs + sum(stats.rejected));
            expect(sent - stats.kernelDrops - counted(stats)).toBeLessThanOrEqual(TOLERANCE);
        },
    );

    it('leaves only the real brokers once it stops', async () => {
        await waitForRecovery();
        expect(await listener.call('count')).toMatchObject({
            cluster: REAL.brokers,
            servers: REAL.brokers,
        });
        expect(await listener.end()).toBe(0);
    });
});

/** Recursively subtracts one stats snapshot from another. */
function difference(after, before) {
    return typeof after === 'object'
        ? Object.fromEntries(
              Object.keys(after).map(key => [key, difference(after[key], before[key])]),
          )
        : after - before;
}
