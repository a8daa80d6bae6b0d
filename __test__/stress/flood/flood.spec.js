'use strict';

const { onLinux } = require('../../helpers/skip-if.js');
const { FLOODS, judge } = require('./floods.js');
const { FloodTest } = require('./flood-test.js');

/** Datagrams a second. `npm run hostile` sends as many, but for half a minute each. */
const RATE = 100_000;
const SECONDS = 2;

/** The result means nothing if a busy machine sends less. */
const LEAST_RATE = 5000;

/** The program that floods is built first. That is quick if the Rust tests have run. */
const BUILD_LIMIT_MS = 180_000;

/** Short, so that the invented brokers time out soon. */
const OPTIONS = { aliveTimeoutCorrection: 2000 };

onLinux('only Linux tells what it dropped', describe)('a flood', () => {
    let floodTest;
    let idle;

    beforeAll(async () => {
        floodTest = await FloodTest.begin({ brokers: 20, options: OPTIONS });
        for (const kind of Object.keys(FLOODS)) {
            await floodTest.flood({ kind, way: 'broadcast', rate: RATE, seconds: 0.3 });
        }
        await floodTest.calm();
        idle = await floodTest.idle(1);
    }, BUILD_LIMIT_MS);

    afterAll(() => floodTest?.end());

    it.each(Object.entries(FLOODS))('of %s should do no harm', async kind => {
        await floodTest.calm();
        const flood = await floodTest.flood({ kind, way: 'unicast', rate: RATE, seconds: SECONDS });
        const faults = judge(flood, idle, floodTest.tolerance);

        expect({ ...flood, idle, faults }).toMatchObject({ faults: [] });
        expect(flood.rate).toBeGreaterThan(LEAST_RATE);
    });

    it('should leave only the real brokers at its end', async () => {
        expect(await floodTest.calm()).toEqual({ events: 20, servers: 20, cluster: 20 });
        expect(await floodTest.finish()).toBe(0);
    });
});
