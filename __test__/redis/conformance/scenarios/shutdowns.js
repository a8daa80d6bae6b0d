'use strict';

// What `manager.shutdown()` waits for, and what it reports.

const { times } = require('../../../../harness/helpers.js');
const { sleep } = require('../../../../harness/wait.js');
const { scenario } = require('./helpers.js');
const { WITH_RPC, startProgram } = require('./program-helpers.js');

const shutDown = world => world.manager.shutdown({ signal: AbortSignal.timeout(25_000) });

/** Options for a queue that outlives the world's manager, and connects to `broker` directly. */
const directTo = (world, broker) => ({
    brokers: [broker],
    clusterManagers: [world.createManager({ brokers: [broker.address], port: undefined })],
});

exports['shutdown(): event handlers that wait for a later event get it'] = scenario(
    async (world, broker) => {
        const subscriber = await world.queue();
        const later = Promise.withResolvers();
        let waiting = 0;

        await subscriber.subscribe('News', async event => {
            if (event.isLast) {
                return later.resolve();
            }
            waiting += 1;
            await later.promise;
            world.receive(event);
        });
        await Promise.all(times(5, () => world.publish(subscriber)));
        await world.expectEqual('five handlers wait', () => waiting, 5);
        const finished = shutDown(world);

        await world.expectEqual(
            'the shutdown stops the reader',
            () => world.connections(broker, 'Work:reader'),
            [],
        );
        await broker.call('PUBLISH', 'imq:News', '{"isLast":true}');
        await world.resolves('shutdown()', finished);
        world.checkEqual('they have all finished by then', world.lost, 0);
    },
    { brokers: 1 },
);

exports['shutdown(): 3,000 unawaited events get through a slow link'] = scenario(
    async world => {
        const { broker, proxy } = await world.remoteBroker();
        const subscriber = await world.queue({ ...directTo(world, broker), name: 'Subscriber' });
        const publisher = await world.queue();
        const padding = 'x'.repeat(2000);

        await subscriber.subscribe('News', world.receive);
        // They need six seconds, which is longer than a destroyed queue waits for a silent broker.
        proxy.uplink = 1_000_000;
        times(3000, () =>
            publisher.publish({ ...world.message(), padding }, 'News').catch(() => {}),
        );
        await world.resolves('shutdown()', shutDown(world), 30_000);
        // The process would exit now, and take whatever is still in its socket with it.
        proxy.close();
    },
    { brokers: 0 },
);

exports['shutdown(): scheduled jobs leave a broker that has just frozen'] = scenario(
    async (world, frozen, healthy) => {
        const sender = await world.queue({ name: 'Sender' });
        const jobsOn = broker => broker.call('ZRANGE', 'imq:Work:delayed', 0, -1);

        await Promise.all(times(30, () => world.send(sender, 600_000)));
        await world.manager.flush();
        world.checkAbove('the broker has some of them', (await jobsOn(frozen)).length, 0);
        frozen.freeze();
        // Too short for anyone to notice.
        await sleep(200);
        await world.resolves('shutdown()', shutDown(world), 30_000);
        await frozen.kill();
        (await jobsOn(healthy)).forEach(packet => world.receive(JSON.parse(packet).message));
    },
    { manager: { atLeastOnce: true } },
);

exports["shutdown(): a call that was refused earlier doesn't make it reject"] = scenario(
    async (world, broker) => {
        const client = await world.client();

        await broker.call('SET', 'imq:Calculator', 'no list');
        const error = await client.double(1).catch(reason => reason);

        world.checkMatch('the call is refused', error.message, 'WRONGTYPE');
        await broker.call('DEL', 'imq:Calculator');
        await world.service();
        await world.call(client);
        await world.resolves('shutdown()', shutDown(world));
    },
    { brokers: 1 },
);

exports['shutdown(): `await using` stores the last jobs, and lets the script exit'] = scenario(
    async world => {
        const script = startProgram(
            world,
            `process.channel.unref();
            await mustFinish((async () => {
                await using disposed = manager;
                await queue.start();
                messages.forEach(one => queue.send('Work', one));
            })());`,
            { messages: times(200, () => world.message()), name: 'Sender' },
        );

        await script.ended(0);
        await world.queue();
    },
);

exports["shutdown(): a start() that loses the race doesn't interrupt the cleanup"] = scenario(
    async (world, broker) => {
        const client = await world.client();

        world.call(client);
        await world.expect('a call waits', () => broker.call('LLEN', 'imq:Calculator'));
        const program = startProgram(
            world,
            `${WITH_RPC}
            const service = new Calculator({ ...options, handleSignals: false });
            const [isShutDown, isStarted] = [Promise.withResolvers(), Promise.withResolvers()];
            const starting = setInterval(() => {}, 1000);
            Calculator.prototype.double = () => say('called');
            // Older versions of rpc ignore handleSignals.
            process.removeAllListeners('SIGTERM').on('SIGTERM', async () => {
                await manager.shutdown();
                isShutDown.resolve();
                await isStarted.promise;
                clearInterval(starting);
                say('cleaned');
            });
            kill('SIGTERM');
            await isShutDown.promise;
            await service.start();
            isStarted.resolve();`,
            { name: null },
        );

        // It doesn't call process.exit(), so it only ends if start() has opened nothing.
        await program.ended(0);
        world.checkEqual('it cleans up, and takes no call', program.words, ['cleaned']);
        await world.service();
    },
    { brokers: 1 },
);
