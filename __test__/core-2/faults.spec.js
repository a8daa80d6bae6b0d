'use strict';

const { once } = require('node:events');
const { connect, createServer } = require('node:net');

const { freeTcpPort } = require('../../testing/ports.js');
const {
    Ledger,
    SERVICE,
    UNREAD,
    createScene,
    queueOf,
    uses,
} = require('../helpers/core-2-scene.js');
const { until } = require('../helpers/program.js');
const { LOOPBACK } = require('../helpers/udp.js');

describe('a queue of core 2 with a broker that fails', () => {
    const scene = createScene();

    /** Subscribes a queue. Returns a function that tells whether an event of a broker arrives. */
    async function subscribe(queue) {
        const onEvent = jest.fn();

        await queue.subscribe('events', onEvent);
        return async broker => {
            onEvent.mockClear();
            await broker.redis.command('PUBLISH', 'imq:events', '{}');
            return onEvent.mock.calls.length > 0;
        };
    }

    it('should send a first message to the next broker if the first cannot be reached', async () => {
        const queue = scene.createQueue();
        const removed = once(queue.clusterEmitter, 'remove');
        const sent = queue.send(UNREAD, {});

        await scene.announce(await freeTcpPort());
        await removed;
        const broker = await scene.broker();

        await sent;
        await until(async () => (await broker.length(UNREAD)) === 1);
    });

    it('should start and subscribe although one broker cannot be reached', async () => {
        const queue = scene.createQueue();
        const broker = await scene.broker();

        await scene.announce(await freeTcpPort());
        await until(() => queue.imqs.length === 2);
        const [hears] = await Promise.all([subscribe(queue), queue.start()]);

        await until(() => uses(queue, broker));
        await until(() => hears(broker));
    });

    it.each([false, true])(
        'should read a broker again that was a replica, with safeDelivery: %s',
        async safeDelivery => {
            const broker = await scene.broker();
            const queue = await scene.queue([broker], { safeDelivery });
            const ledger = new Ledger(queue);

            // This closes the connections that read. New ones may not read.
            await broker.redis.command('REPLICAOF', LOOPBACK, String(await freeTcpPort()));
            await until(() => !uses(queue, broker));
            await until(() => uses(queue, broker));
            await broker.redis.command('REPLICAOF', 'NO', 'ONE');
            await broker.push(SERVICE, ledger.next(10));

            await until(() => ledger.missing === 0);
        },
    );

    it('should go on without a broker that is in its list and announced, too', async () => {
        const [broker, other] = await scene.brokers(2);
        const cluster = [{ host: LOOPBACK, port: broker.port }];
        const manager = scene.createManager();
        const queue = await scene.queue([broker, other], { cluster, manager });
        const ledger = new Ledger(queue);

        await until(() => manager.servers.length === 2);
        broker.kill();
        await until(() => !queueOf(queue, broker));
        await Promise.all(ledger.next(10).map(message => queue.send(SERVICE, message)));

        await until(() => ledger.missing === 0);
    });

    it.each(['subscription', 'reader', 'watcher'])(
        'should get events and delayed messages again after only the %s has closed',
        async channel => {
            const broker = await scene.broker();
            const queue = await scene.queue([broker]);
            const ledger = new Ledger(queue);
            const hears = await subscribe(queue);

            await until(() => queueOf(queue, broker)[channel]?.status === 'ready');
            await broker.disconnect(new RegExp(`:${channel}:`));

            await until(() => hears(broker));
            await queue.send(SERVICE, ledger.next(1)[0], 100);
            await until(() => ledger.missing === 0);
        },
    );

    it('should get events of a broker that refused writes when it joined', async () => {
        const queue = await scene.queue([]);
        const hears = await subscribe(queue);
        const broker = await scene.broker({ args: ['--maxmemory', '1'] });

        await until(async () => /OOM/.test(await broker.redis.command('INFO', 'errorstats')));
        await broker.redis.command('CONFIG', 'SET', 'maxmemory', '0');

        await until(() => hears(broker));
    });

    it('should get an event once when it subscribes while a broker joins', async () => {
        const queue = await scene.queue([]);
        const joins = once(queue.clusterEmitter, 'initialized');
        const onEvent = jest.fn();

        queue.clusterEmitter.once('add', () => queue.subscribe('events', onEvent));
        await scene.broker();
        await joins;
        await queue.publish({}, 'events');
        await queue.publish({ isLast: true }, 'events');

        await until(() => onEvent.mock.calls.some(([event]) => event.isLast));
        expect(onEvent).toHaveBeenCalledTimes(2);
    });

    it('should leave no signal handlers behind when brokers come and go', async () => {
        const broker = await scene.broker();
        const queue = await scene.queue([broker]);
        const count = process.listenerCount('SIGTERM');

        for (let round = 0; round < 20; round += 1) {
            await broker.leave();
            await until(() => !queueOf(queue, broker));
            // Its old id would be ignored for a second.
            await broker.announce(`id-${round}`);
            await until(() => uses(queue, broker));
        }

        await until(() => process.listenerCount('SIGTERM') <= count);
    });

    it('should be destroyed although a broker hangs that is still announced', async () => {
        const broker = await scene.broker();
        const queue = await scene.queue([broker]);

        await subscribe(queue);
        await scene.hang(broker);
        await queue.destroy();
    });

    it('should be destroyed while a broker dies', async () => {
        const broker = await scene.broker();
        // Closes a connection instead of the answer to the last command.
        const dying = createServer(client => {
            const server = connect(broker.port, LOOPBACK);

            client.on('data', data => (/quit/i.test(data) ? client.destroy() : server.write(data)));
            client.on('close', () => server.destroy());
            server.pipe(client);
        }).listen(0, LOOPBACK);

        await once(dying, 'listening');
        const { port } = dying.address();
        broker.silence();
        await scene.announce(port);
        const queue = await scene.queue([{ port }]);
        await subscribe(queue);

        await queue.destroy();
        await once(dying.close(), 'close');
    });

    it('should publish although one of two brokers hangs', async () => {
        const [broker, other] = await scene.brokers(2);
        const queue = await scene.queue([broker, other]);
        const onEvent = jest.fn();

        await queue.subscribe('events', onEvent);
        await scene.hang(broker);
        broker.silence();
        await queue.publish({}, 'events');

        expect(onEvent).toHaveBeenCalledTimes(1);
    });
});
