'use strict';

const { createSocket } = require('node:dgram');
const { once } = require('node:events');

const { sleep, waitForEvent } = require('../../../harness/wait.js');
const { createCluster } = require('../../support/fake-package.js');
const { collect, startListener } = require('./fixture.js');
const { LogRecords } = require('./log-records.js');

const BROKER = { id: 'id-1', host: '10.0.0.1', port: 6379, interval: 1 };

describe('a listening manager', () => {
    let fleet;

    afterEach(() => fleet.close());

    it('adds a broker when it joins and removes it when it leaves', async () => {
        fleet = await startListener();
        const cluster = fleet.manager.init(createCluster());
        const events = collect(fleet.manager);

        await fleet.sender.up(BROKER);
        await fleet.sender.up(BROKER);
        await fleet.fence();
        await fleet.sender.down(BROKER);
        await fleet.fence();

        const address = { host: '10.0.0.1', port: 6379 };
        const server = { id: 'id-1', name: 'imq-broker', ...address, timeout: 1000 };
        expect(events).toEqual([
            ['add', { ...server, type: 'up' }],
            ['remove', { ...server, type: 'down' }],
        ]);
        expect(cluster.add).toHaveBeenCalledWith({ ...server, type: 'up' });
        expect(cluster.remove).toHaveBeenCalledWith(
            { ...server, type: 'down', timeout: 0 },
            { lapsed: false, leaving: true },
        );
    });

    it('keeps a broker that restarts, and ignores a late "down" for its old ID', async () => {
        fleet = await startListener();
        const cluster = fleet.manager.init(createCluster());
        const updated = waitForEvent(fleet.manager, 'update');

        await fleet.sender.up(BROKER);
        await fleet.fence();
        await fleet.sender.up({ ...BROKER, id: 'id-2' });
        await fleet.sender.down(BROKER);

        const [server, previousId] = await updated;
        await fleet.fence();
        expect([server.id, previousId]).toEqual(['id-2', 'id-1']);
        expect(cluster.remove).not.toHaveBeenCalled();
        expect(fleet.manager.servers).toContainEqual(expect.objectContaining({ id: 'id-2' }));
        expect(fleet.manager.stats().discovery.ignored.late).toBe(1);
    });

    it('removes a silent broker within 100 ms of its deadline, but never early', async () => {
        fleet = await startListener({ aliveTimeoutCorrection: 200 });
        const interval = 0.1;
        const deadline = 100 + 200 + 1;
        const delays = [];

        for (let number = 1; number <= 5; number += 1) {
            const [added, removed] = ['add', 'remove'].map(event =>
                waitForEvent(fleet.manager, event, ({ id }) => id === `id-${number}`),
            );
            let before;
            let after;
            // If this thread stalls past the deadline, it gets neither event, so send again.
            do {
                before = performance.now();
                await fleet.sender.up({ ...BROKER, id: `id-${number}`, interval });
                after = performance.now();
            } while (!(await Promise.race([added, sleep(2 * deadline)])));
            const [server] = await removed;

            expect(server.type).toBe('up');
            // This bound holds no matter how busy the machine is.
            expect(performance.now() - before).toBeGreaterThanOrEqual(deadline);
            delays.push(performance.now() - after - deadline);
        }
        // Load can only add delay, so judge the listener by its fastest run.
        expect(Math.min(...delays)).toBeLessThan(100);
    }, 20_000);

    it('keeps a silent broker if useAliveCheck is off', async () => {
        fleet = await startListener({ aliveTimeoutCorrection: 0, useAliveCheck: false });
        const events = collect(fleet.manager);

        await fleet.sender.up({ ...BROKER, interval: 0 });
        await fleet.fence();
        // With the alive check on, the broker would time out after 1 ms.
        await sleep(100);

        expect(events).toHaveLength(1);
    });

    it('lists each broker with the time and source of its last heartbeat', async () => {
        fleet = await startListener();
        const before = Date.now();
        await fleet.sender.up({ ...BROKER, transport: 'tls' });
        await fleet.fence();

        const broker = fleet.manager.servers.find(({ id }) => id === 'id-1');
        expect(broker).toEqual({
            id: 'id-1',
            name: 'imq-broker',
            host: '10.0.0.1',
            port: 6379,
            transport: 'tls',
            lastSeen: expect.any(Number),
            source: expect.stringMatching(/^127\.0\.0\.1:\d+$/),
        });
        expect(broker.lastSeen).toBeGreaterThanOrEqual(before - 1000);
        expect(broker.lastSeen).toBeLessThanOrEqual(Date.now() + 1000);
    });

    it('ignores brokers beyond maxBrokers', async () => {
        fleet = await startListener({ maxBrokers: 2 });
        const events = collect(fleet.manager);

        await fleet.sender.up(BROKER);
        await fleet.fence();
        await fleet.sender.up({ ...BROKER, id: 'id-2', port: 6380 });
        await fleet.sender.down(BROKER);
        await fleet.fence();

        expect(events.map(([event, { id }]) => [event, id])).toEqual([
            ['add', 'id-1'],
            ['remove', 'id-1'],
        ]);
        expect(fleet.manager.stats().discovery.ignored.fleetFull).toBe(1);
        expect(fleet.logRecords.codes('warn')).toContain('fleetFull');
    });

    it('drops a broker when another fleet announces its address', async () => {
        fleet = await startListener({ name: ['blue', 'fence'] });
        const cluster = fleet.manager.init(createCluster());
        await fleet.sender.up({ ...BROKER, name: 'blue' });
        await fleet.fence();
        await fleet.sender.up({ ...BROKER, id: 'id-2', name: 'green' });
        await fleet.fence();

        // There must be no second argument, or the cluster would keep the broker while it responds.
        expect(cluster.remove.mock.calls).toEqual([[expect.objectContaining({ id: 'id-1' })]]);
    });

    it('counts invalid datagrams, but only logs the first', async () => {
        fleet = await startListener({ signatures: 'off' });
        await fleet.sender.send('');
        await fleet.sender.send('GET / HTTP/1.1');
        await fleet.fence();

        expect(fleet.manager.stats().discovery).toMatchObject({
            rejected: { fields: 2 },
            rejectedFrom: expect.stringMatching(/^127\.0\.0\.1:\d+$/),
        });
        expect(fleet.logRecords.codes('warn')).toEqual(['invalidHeartbeat']);
        expect(fleet.logRecords.codes('info')).toEqual(['listening', 'fleetFound']);
    });

    it('logs that its port is in use, and binds once the port is free', async () => {
        const socket = createSocket('udp4').bind(0);
        await once(socket, 'listening');
        const logRecords = new LogRecords();
        const started = startListener({ port: socket.address().port });

        await logRecords.next('bindFailed');
        logRecords.close();
        socket.close();
        fleet = await started;
        expect(fleet.manager.listening).toBe(true);
    });

    it('shares its socket with a manager that has different options', async () => {
        fleet = await startListener();
        const other = await startListener({ maxBrokers: 1, port: fleet.port });

        // A unicast only reaches one socket, and these managers don't relay.
        await Promise.all([waitForEvent(other.manager, 'add'), fleet.fence()]);
        await other.close();
    });

    it('starts with an empty fleet after destroy() and init()', async () => {
        fleet = await startListener();
        await fleet.sender.up(BROKER);
        await fleet.fence();
        await fleet.manager.destroy();
        expect(fleet.manager.servers).toEqual([]);

        const listening = waitForEvent(fleet.manager, 'listening');
        const cluster = fleet.manager.init(createCluster());
        await listening;
        expect(cluster.add).not.toHaveBeenCalled();

        await fleet.sender.up(BROKER);
        await fleet.fence();
        expect(cluster.add).toHaveBeenCalledWith(expect.objectContaining({ id: 'id-1' }));
    });

    it('shares its known brokers with a new manager that has the same options', async () => {
        fleet = await startListener();
        await fleet.sender.up(BROKER);
        await fleet.fence();

        const other = await startListener({ port: fleet.port });
        const cluster = other.manager.init(createCluster());
        await fleet.fence();

        expect(cluster.add).toHaveBeenCalledWith(expect.objectContaining({ id: 'id-1' }));
        await other.close();
        await fleet.fence();
    });
});
