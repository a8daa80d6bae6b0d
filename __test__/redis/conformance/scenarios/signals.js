'use strict';

// What a signal does to the work in a process. See host-process.js for who gets to exit.

const { times } = require('../../../../harness/helpers.js');
const { backlog, distantBacklog } = require('./backlog-helpers.js');
const { onAll, scenario } = require('./helpers.js');
const { WITH_RPC, startProgram } = require('./program-helpers.js');

exports['signals: a worker whose own listener closes its database takes no more jobs'] = {
    brokers: 0,
    // Core's worker keeps reading until it has exited.
    inFlight: 5,
    settleTimeout: 1000,
    async run(world) {
        await distantBacklog(world, 1, 200);
        const worker = startProgram(
            world,
            `let isOpen = true;
            // The database's other users keep the process alive.
            setInterval(() => {}, 1000);
            process.on('SIGTERM', () => { isOpen = false; say('closed'); });
            await queue.on('message', ({ number }) => {
                if (isOpen) say(number);
                if (number === 20) kill('SIGTERM');
            }).start();`,
        );
        const readers = () => world.connections(world.fleet.brokers[0], 'Work:reader');

        await worker.said('closed');
        await world.expectEqual('the worker stops reading', readers, []);
        worker.child.kill('SIGKILL');
        world.checkAbove('the backlog is still there', await backlog(world), 0);
        await world.queue();
    },
};

exports["signals: three SIGTERMs with rpc's own listeners lose no calls from a backlog"] = {
    env: { IMQ_SHUTDOWN_TIMEOUT: '3000' },
    async run(world) {
        const client = await world.client();
        const services = [];

        times(600, () => world.call(client));
        await world.expectEqual('the calls wait', () => backlog(world, 'Calculator'), 600);
        for (let round = 0; round < 3; round += 1) {
            const service = startProgram(
                world,
                `${WITH_RPC}
                let calls = 0;
                Calculator.prototype.double = number => {
                    if (++calls === 30) { say('signaled'); kill('SIGTERM'); }
                    return sleep(20, 2 * number);
                };
                await new Calculator(options).start();`,
                { name: null },
            );

            services.push(service);
            await service.said('signaled');
        }
        await world.service();
        await Promise.all(services.map(service => service.ended(0)));
    },
};

exports["signals: a running call can still call another service, with rpc's own listeners"] =
    scenario(
        async world => {
            const { CalculatorClient } = require('../../../../harness/calculator.js');
            const client = world.own(new CalculatorClient(world.options, 'Front'));

            await Promise.all([world.service(), client.start()]);
            const front = startProgram(
                world,
                `${WITH_RPC}
                const client = new CalculatorClient(options);
                const signaled = require('node:events').once(process, 'SIGTERM');
                let calls = 0;
                Calculator.prototype.double = async number => {
                    if (++calls === 5) kill('SIGTERM');
                    await signaled;
                    // By now, rpc has begun to destroy both the service and the client.
                    await sleep(50);
                    return client.double(number);
                };
                await client.start();
                await new Calculator(options, 'Front').start();`,
                { name: null },
            );

            times(5, () => world.call(client));
            await front.ended(0);
        },
        { brokers: 1, env: { IMQ_SHUTDOWN_TIMEOUT: '3000' } },
    );

exports['signals: running event handlers finish after SIGTERM'] = scenario(
    async (world, broker) => {
        const subscriber = startProgram(
            world,
            `mustExitExplicitly();
            let events = 0;
            await queue.subscribe('News', async ({ number }) => {
                if (++events === 5) kill('SIGTERM');
                say(await sleep(300, number));
            });`,
        );
        const publish = () => onAll(world, 'PUBLISH', 'imq:News', JSON.stringify(world.message()));

        await world.subscribed(broker);
        await Promise.all(times(5, publish));
        await subscriber.ended(0);
    },
    { brokers: 1, env: { IMQ_SHUTDOWN_TIMEOUT: '10000' } },
);
