'use strict';

// Cores that we cannot install, and the option `discoveryOnly`.

const imqueue = require('../../../../testing/workload/imqueue.js');

/** Without our fixes, core 2.x leaves a reader open after `destroy()`, and fails when it closes. */
function releaseReaders(world) {
    world.defer(() =>
        Promise.all(world.fleet.brokers.map(one => one.call('LPUSH', 'imq:Work', '{}'))),
    );
}

for (const discoveryOnly of [false, true]) {
    exports[
        `contract of 3.7+: a broker lapses, leaves and returns, discoveryOnly ${discoveryOnly}`
    ] = {
        control: false,
        manager: { discoveryOnly },
        async run(world, broker) {
            const queue = await world.queue({ Queue: require('../newer-core.js').NewerQueue });

            await queue.subscribe('News', world.receiveEvent);
            world.traffic(() => (world.sent % 3 === 0 ? world.publish(queue) : world.send(queue)));
            for (const stop of ['silence', 'leave']) {
                await broker[stop]();
                await world.expect('one broker', () => world.manager.servers.length === 1);
                await world.flow();
                await world.push(broker, 20);
                await world.expect(
                    'it is read',
                    async () => (await broker.call('LLEN', 'imq:Work')) === 0,
                );
                await broker.announce();
                await world.used(broker);
            }
            releaseReaders(world);
        },
    };
}

exports['contract of 3.7+: a broker restarts before its old queue has ended'] = {
    control: false,
    inFlight: 6,
    async run(world, broker) {
        const queue = await world.queue({ Queue: require('../newer-core.js').NewerQueue });

        world.traffic(() => world.send(queue));
        await broker.kill();
        await broker.start();
        await world.flow(150);
        await world.used(broker);
    },
};

for (const discoveryOnly of [false, true]) {
    exports[
        discoveryOnly ? 'discoveryOnly changes nothing in core' : 'core lacks a member that we need'
    ] = {
        control: false,
        manager: { discoveryOnly },
        async run(world, broker) {
            const { prototype } = imqueue.core.RedisQueue;
            const { send, start } = prototype;

            if (!discoveryOnly) {
                delete prototype.readSafe;
            }
            const queue = await world.queue();

            world.traffic(() => world.send(queue));
            await world.used(broker);
            world.check(
                'no fix',
                queue.imqs.every(imq => imq.send === send && imq.start === start),
            );
            world.check('one warning, or none', world.warnings.length === Number(!discoveryOnly));
            world.check('it names the member', discoveryOnly || /readSafe/.test(world.warnings));
            releaseReaders(world);
        },
    };
}

exports['contract of 3.7+: events avoid a frozen broker'] = {
    control: false,
    inFlight: 10,
    settleTimeout: 500,
    async run(world, broker) {
        const queue = await world.queue({ Queue: require('../newer-core.js').NewerQueue });

        await queue.subscribe('News', world.receive);
        broker.freeze();
        world.traffic(() => world.publish(queue));
        await world.flow(200);
    },
};
