'use strict';

const { setImmediate } = require('node:timers/promises');

const { block, sleep, waitForEvent } = require('../../../harness/wait.js');
const { collect, startListener } = require('./fixture.js');

const BROKERS = Array.from({ length: 500 }, (_, number) => ({
    id: `id-${number}`,
    host: `10.0.${number >> 8}.${number & 255}`,
    interval: 1,
}));

/** Brokers that were started together send their heartbeats at the same moment. */
describe('a burst of 500 brokers', () => {
    it('is added without dropping a datagram', async () => {
        const fleet = await startListener();
        const events = collect(fleet.manager);
        await Promise.all(BROKERS.map(broker => fleet.sender.up(broker)));
        await fleet.fence();
        const { kernelDrops } = fleet.manager.stats().discovery;
        await fleet.close();

        expect([events.length, kernelDrops]).toEqual([BROKERS.length, 0]);
    });
});

/** More changes than a single event loop turn delivers. */
const MANY = 700;

describe('a backlog of changes that spans several event loop turns', () => {
    let fleet;

    beforeEach(async () => {
        fleet = await startListener();
    });

    afterEach(() => fleet.close());

    /**
     * Lets the datagrams go out and the native thread read them, while blocking the event loop so
     * that no changes are delivered.
     */
    const hasBeenRead = async () => {
        for (let count = 0; count < 3; count += 1) {
            await new Promise(process.nextTick);
        }
        block(200);
    };

    it("doesn't hide changes that arrive while it's being delivered", async () => {
        const first = waitForEvent(fleet.manager, 'add');
        const early = waitForEvent(fleet.manager, 'remove', ({ id }) => id === 'id-0');
        const late = waitForEvent(fleet.manager, 'add', ({ id }) => id === 'late');

        for (let number = 0; number < MANY; number += 1) {
            const host = `10.0.${number >> 8}.${number & 255}`;
            fleet.sender.up({ id: `id-${number}`, host, interval: 60 });
        }
        await hasBeenRead();
        await first;
        expect(fleet.manager.servers.length).toBeLessThan(MANY);
        fleet.sender.up({ id: 'late', host: '10.1.0.1', interval: 60 });
        fleet.sender.down({ id: 'id-0', host: '10.0.0.0' });
        await hasBeenRead();

        await early;
        await late;
        expect(fleet.manager.servers).toHaveLength(MANY);
    });
});

describe('heartbeats from known brokers', () => {
    let fleet;

    beforeEach(async () => {
        fleet = await startListener();
    });

    afterEach(() => fleet.close());

    it("don't wake the event loop", async () => {
        const brokers = Array.from({ length: 10 }, (_, index) => ({
            id: `id-${index}`,
            host: `10.0.0.${index}`,
            interval: 60,
        }));
        for (const broker of brokers) {
            await fleet.sender.up(broker);
        }
        await fleet.fence();
        // An earlier wakeup may have delivered the fence, leaving the fence's own wakeup still to
        // come. The native thread queues it before reading the next heartbeat, and it then runs
        // within one full turn of the event loop.
        await repeatHeartbeats(brokers);
        await setImmediate();
        await setImmediate();
        const events = collect(fleet.manager);
        const before = fleet.manager.stats().discovery;

        for (let round = 0; round < 100; round += 1) {
            await repeatHeartbeats(brokers);
        }

        const after = fleet.manager.stats().discovery;
        expect(after.ups - before.ups).toBe(1000);
        expect(after.wakeups - before.wakeups).toBe(0);
        expect(events).toEqual([]);
    });

    /** Sends heartbeats and polls until they're counted, since there is no event to wait for. */
    async function repeatHeartbeats(brokers) {
        const ups = fleet.manager.stats().discovery.ups + brokers.length;

        await Promise.all(brokers.map(broker => fleet.sender.up(broker)));
        while (fleet.manager.stats().discovery.ups < ups) {
            await setImmediate();
        }
    }

    it('update lastSeen', async () => {
        await fleet.sender.up();
        await fleet.fence();
        const [{ lastSeen }] = fleet.manager.servers;
        // Make sure that the two timestamps differ.
        await sleep(20);

        await fleet.sender.up();
        await fleet.fence();

        const broker = fleet.manager.servers.find(({ id }) => id === 'id-1');
        expect(broker.lastSeen).toBeGreaterThan(lastSeen);
    });
});

describe('lastSeen', () => {
    it('is never in the future', async () => {
        const fleet = await startListener();
        try {
            // Check right after each broker is added, when rounding up would put it in the future.
            for (let port = 1; port <= 200; port += 1) {
                const added = waitForEvent(fleet.manager, 'add', server => server.port === port);
                await fleet.sender.up({ id: `id-${port}`, port, interval: 600 });
                await added;
                const { lastSeen } = fleet.manager.servers.find(server => server.port === port);
                expect(Date.now() - lastSeen).toBeGreaterThanOrEqual(0);
            }
        } finally {
            await fleet.close();
        }
    });
});
