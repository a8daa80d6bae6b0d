'use strict';

const { median } = require('../../../testing/workload/median.js');
const { sleep } = require('../../../testing/workload/wait.js');
const { isAdd, isRemove, outcome } = require('../../helpers/events.js');
const { onLinux } = require('../../helpers/skip-if.js');
const { WallClock } = require('../../helpers/wall-clock.js');
const { lastHeard, lateness } = require('./deadlines.js');
const { withProcesses } = require('./fixture.js');

const HOUR_S = 3600;
const BROKERS = 10;
const INTERVAL_MS = 200;
const LISTENER = { aliveTimeoutCorrection: 800 };

const BROKER = { brokers: BROKERS, host: '10.0.0.1', port: 6379, interval: INTERVAL_MS / 1000 };

const describeClock = onLinux('only on Linux can a test have a clock of its own', describe);

describeClock('a host whose clock jumps', () => {
    let clock;

    beforeEach(() => {
        clock = new WallClock();
    });

    afterEach(() => clock.close());

    it.each([
        ['on', HOUR_S],
        ['back', -HOUR_S],
    ])('should lose no broker, and remove dead ones in time, after an hour %s', (_, step) =>
        withProcesses(async processes => {
            const how = { env: clock.env };
            const listener = await processes.listen(LISTENER, how);
            await processes.announce({ ...BROKER, id: 'healthy' }, how);
            const dead = await processes.announce({ ...BROKER, id: 'dead', host: '10.0.0.2' }, how);
            await listener.some(2 * BROKERS, isAdd);

            await dead.kill();
            const heard = await lastHeard(listener);
            const before = await listener.request('servers');
            clock.step(step);
            // Their deadlines are a second after they were last heard, by the monotonic clock.
            const removes = await listener.some(BROKERS, isRemove);
            expect(removes.every(({ id }) => id.startsWith('dead-'))).toBe(true);
            const late = lateness(removes, heard, INTERVAL_MS + 800 + 1);
            expect(Math.min(...late)).toBeGreaterThanOrEqual(0);
            expect(median(late)).toBeLessThan(100);

            // A sleep to prove that the others stay: two deadlines.
            await sleep(2000);
            expect(outcome(listener)).toEqual({ adds: 2 * BROKERS, removes: BROKERS });

            const after = await listener.request('servers');
            // `lastSeen` follows the new time of the clock.
            expect(Math.abs(after.now - Date.now() - step * 1000)).toBeLessThan(1000);
            for (const { lastSeen } of after.servers) {
                expect(after.now - lastSeen).toBeGreaterThanOrEqual(-1);
                expect(after.now - lastSeen).toBeLessThan(1000);
            }
            // Heartbeats neither stopped nor came in a burst.
            const rounds = (after.stats.ups - before.stats.ups) / BROKERS;
            const expected = (after.at - before.at) / INTERVAL_MS;
            expect(rounds).toBeGreaterThan(0.6 * expected);
            expect(rounds).toBeLessThan(1.2 * expected + 2);
        }),
    );
});
