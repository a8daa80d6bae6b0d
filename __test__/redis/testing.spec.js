'use strict';

const { once } = require('node:events');
const { existsSync } = require('node:fs');
const { connect } = require('node:net');
require('reflect-metadata');
const core = require('@imqueue/core');
const { startFleet } = require('imqueue-udp-cluster/testing');

const { sleep, waitFor, waitForEvent } = require('../../harness/wait.js');
const { runScript } = require('../support/run-node.js');

describe('startFleet', () => {
    const fleets = [];

    afterEach(() => Promise.all(fleets.splice(0).map(fleet => fleet.stop())));

    async function start(options) {
        const fleet = await startFleet({ brokers: 1, ...options });
        fleets.push(fleet);
        return { broker: fleet.brokers[0], fleet, manager: fleet.options.clusterManagers[0] };
    }

    it('passes options through to the manager', async () => {
        const { fleet, manager } = await start({ atLeastOnce: true, name: 'blue' });
        const queue = new core.ClusteredRedisQueue('Sender', fleet.options);

        await queue.send('Work', {});
        await manager.flush();
        const { outbox } = manager.stats();

        await queue.destroy();
        expect(outbox.messages).toBe(1);
        expect(manager.servers).toMatchObject([{ name: 'blue' }]);
    });

    it("keeps each fleet's brokers separate", async () => {
        const both = [await start({ brokers: 2 }), await start({ brokers: 0 })];
        const ports = list => list.map(({ port }) => port).sort();

        await both[1].fleet.add();
        await both[1].fleet.add();
        for (const { fleet, manager } of both) {
            expect(fleet.brokers).toHaveLength(2);
            expect(ports(manager.servers)).toEqual(ports(fleet.brokers));
        }
    });

    it.each([
        ['stop', 'leaving'],
        ['kill', 'lapsed'],
    ])('%s() removes a broker as %s, and start() brings it back empty', async (method, reason) => {
        const { broker, manager } = await start();
        const removed = waitForEvent(manager, 'remove');

        await broker.call('SET', 'key', 1);
        await broker[method]();
        expect(broker.pid).toBeUndefined();
        await expect(broker.call('PING')).rejects.toThrow('closed');
        expect(await removed).toEqual([expect.objectContaining({ port: broker.port }), reason]);

        await broker.start();
        expect(manager.servers).toMatchObject([{ port: broker.port }]);
        expect(await broker.call('DBSIZE')).toBe(0);
    });

    it("restarts a quiet Redis that's still exiting, even after the manager is destroyed", async () => {
        const { broker, manager } = await start({ args: ['--loglevel', 'warning'] });

        await manager.destroy();
        await Promise.all([broker.kill(), broker.start()]);
        expect(await broker.call('PING')).toBe('PONG');
    });

    it("holds a broker's replies between freeze() and resume()", async () => {
        const { broker } = await start({ args: ['--requirepass', 'secret'] });

        broker.freeze();
        const reply = broker.call('PING');
        expect(await Promise.race([reply, sleep(300)])).toBeUndefined();
        broker.resume();
        expect(await reply).toBe('PONG');
    });

    it('rejects add() after stop()', async () => {
        const { fleet } = await start();

        await fleet.stop();
        await expect(fleet.add()).rejects.toThrow('the fleet has been stopped');
    });

    it.each([
        [
            'stops the fleet',
            'process.exitCode = 1; await fleet.stop(); process.exitCode = 0',
            { code: 0 },
        ],
        ['is killed', "process.kill(process.pid, 'SIGKILL')", { signal: 'SIGKILL' }],
    ])('leaves no processes or files behind when its owner %s', async (_, end, status) => {
        const result = await runScript(`
            require('./lib/testing').startFleet().then(async fleet => {
                const [, directory] = await fleet.brokers[0].call('CONFIG', 'GET', 'dir');
                fleet.brokers[0].freeze();
                console.log(JSON.stringify([directory, ...fleet.brokers.map(({ port }) => port)]));
                ${end};
            });
        `);
        const [directory, ...ports] = JSON.parse(result.stdout);

        expect(result).toMatchObject(status);
        expect(ports).toEqual([expect.any(Number), expect.any(Number)]);
        await waitFor(() => !existsSync(directory));
        // The kernel keeps accepting connections for a frozen Redis until its process exits.
        for (const port of ports) {
            await waitFor(async () => {
                const socket = connect(port, '127.0.0.1');
                const { code } = await once(socket, 'connect').catch(error => error);

                socket.destroy();
                return code === 'ECONNREFUSED';
            });
        }
    });

    it("explains how to install Redis if it's missing", async () => {
        const { stderr } = await runScript("require('./lib/testing').startFleet()", {
            env: { HOME: '/no/such/folder', PATH: '/no/such/folder' },
        });

        expect(stderr).toMatch(
            /PATH\..* dev --download`.* To install Redis:\s+\w+ .*(redis|valkey)/,
        );
        expect(stderr).toContain("code: 'ERR_NO_REDIS_SERVER'");
    });

    it.each([
        ['a negative broker count', { brokers: -1 }, 'RangeError', '"brokers"'],
        ['an unknown option', { broker: 1 }, 'TypeError', '"broker"'],
        ['a string as args', { args: '--port 1' }, 'TypeError', 'an array of strings'],
        [
            "a server that doesn't exist",
            { server: '/no/such/file' },
            'Error',
            'Cannot run "/no/such/file"',
        ],
        [
            'an unknown Redis setting',
            { args: ['--no-such-setting', '1'] },
            'Error',
            'no-such-setting',
        ],
    ])('rejects %s', async (_, options, name, text) => {
        await expect(start(options)).rejects.toMatchObject({
            message: expect.stringContaining(text),
            name,
        });
    });
});
