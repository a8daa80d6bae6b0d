'use strict';

const { freeTcpPort } = require('../../testing/ports.js');
const { UNREAD, createScene } = require('../helpers/core-2-scene.js');
const { runScript } = require('../helpers/run-node.js');

const COUNT = 200;

/** Options of a Redis that accepts services with this password. */
const withPassword = password => ({
    args: ['--user', 'service', 'on', `>${password}`, '~*', '&*', '+@all'],
});

/** Why a service cannot use a port: how to make such a port, and what the log says. */
const PORTS = {
    'nobody listens': [freeTcpPort, /ECONNREFUSED/],
    'nobody answers': [scene => scene.falseServer(), /not ready/],
    'an answer breaks the Redis client': [
        scene => scene.falseServer('*99999999999\r\n'),
        /this is no Redis/,
    ],
    'an answer forges a line of the log': [
        scene => scene.falseServer('-ERR \x1b[31m\nforged\r\n'),
        /ERR {2}\[31m forged/,
    ],
    'the Redis has reached maxclients': [
        async scene => (await scene.broker({ args: ['--maxclients', '1'] })).port,
        /max number of clients/,
    ],
    'the Redis has another password': [
        async scene => (await scene.broker(withPassword('other'))).port,
        /WRONGPASS/,
    ],
};

describe('a service that hears of an address', () => {
    const scene = createScene();

    it.each(Object.entries(PORTS))(
        'should lose no message, and log why it does not use the address, when %s',
        async (_, [makePort, reason]) => {
            const brokers = await scene.brokers(2, withPassword('right'));
            const login = { username: 'service', password: 'right' };
            const service = await scene.process(brokers, login);
            const port = await makePort(scene);
            const names = ({ text }) => text?.includes(`127.0.0.1:${port}`);

            service.ask(`send ${UNREAD} ${COUNT}`);
            await scene.announce(port);
            await service.line(({ event }) => event === 'sent');
            await service.line(names);

            const lengths = await Promise.all(brokers.map(broker => broker.length(UNREAD)));
            expect(lengths[0] + lengths[1]).toBe(COUNT);
            expect(await service.end()).toBe(0);
            expect(service.lines.filter(names)).toEqual([
                expect.objectContaining({ text: expect.stringMatching(reason) }),
            ]);
        },
    );

    it('should go on when it has subscribed, but not started', async () => {
        const { code, stdout, stderr } = await runScript(`
            const { ClusteredRedisQueue } = require('@imqueue/core');
            const { RustUDPClusterManager } = require('./index.js');
            const { Sender, freePort } = require('./__test__/helpers/udp.js');
            const logger = { log() {}, info() {}, warn() {}, error() {} };

            (async () => {
                const port = await freePort();
                const manager = new RustUDPClusterManager({ port, logger });
                const queue = new ClusteredRedisQueue('test', { clusterManagers: [manager], logger });
                const sender = new Sender(port);
                queue.subscribe('events', () => {});
                await new Promise(resolve => manager.once('listening', resolve));
                manager.once('add', () => setTimeout(async () => {
                    await queue.destroy();
                    sender.close();
                    console.log('alive');
                }, 300));
                await sender.up({ host: '127.0.0.1', port: 1 });
            })();
        `);

        expect([code, stdout, stderr]).toEqual([0, 'alive\n', '']);
    });
});
