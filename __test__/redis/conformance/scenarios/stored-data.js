'use strict';

// What earlier versions left in Redis. Never change their entries in the fixture, only add new ones.

const { runCli } = require('../../../support/cli.js');
const { versions } = require('../../../support/fixtures/stored-data.json');
const { deadLetters, reasons, scenario, withoutBackoff } = require('./helpers.js');

for (const [commit, commands] of Object.entries(versions)) {
    exports[`stored data: everything from ${commit} opens whole`] = scenario(
        async (world, broker) => {
            const run = async (...args) =>
                JSON.parse((await runCli([...args, '--json', '--brokers', broker.address])).stdout);
            const received = [];

            await Promise.all(commands.map(command => broker.call(...command)));
            world.checkEqual(
                'the dead letter is listed',
                (await run('dead-letters')).deadLetters.map(({ message }) => message),
                [{ what: 'dead', text: 'é😀' }],
            );
            world.checkEqual('and requeued', (await run('requeue', 'Work')).requeued, 1);
            const worker = await world
                .createQueue()
                .removeAllListeners('message')
                .on('message', ({ text, what }, _, from) => {
                    received.push(`${what} ${text} ${from}`);
                    if (what === 'retried') {
                        throw new Error('again');
                    }
                })
                .start();
            await world.expectEqual(
                'every message runs once',
                withoutBackoff(world, () => received.toSorted()),
                ['dead', 'gzip', 'leased', 'plain', 'retried', 'scheduled', 'zstd'].map(
                    what => `${what} é😀 Shop`,
                ),
            );
            await world.expect('the retry fails', async () => (await deadLetters(world)).length);
            world.checkEqual(
                'its first failure still counts',
                (await reasons(world))[0].attempts,
                2,
            );
            await world.send(worker.removeAllListeners('message').on('message', world.receive));
        },
        { brokers: 1, manager: { atLeastOnce: true, retryDelays: [0] } },
    );
}
