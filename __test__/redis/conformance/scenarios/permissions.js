'use strict';

// Restrictive ACLs. describe-scenarios.js also runs many other scenarios under core's ACL.

const { startFakeTcpServer } = require('../../../support/fake-tcp-server.js');
const { SAFE, scenario } = require('./helpers.js');

const CREDENTIALS = { password: 'secret', username: 'app' };

const allowAllBut = (broker, ...rules) =>
    broker.call(
        'ACL',
        'SETUSER',
        'app',
        'on',
        '>secret',
        '~imq:Work*',
        '~imq:Calc*',
        '&*',
        '+@all',
        ...rules,
    );

exports['permissions: a forbidden EVAL logs one warning that explains the cost'] = scenario(
    async (world, ...brokers) => {
        await Promise.all(brokers.map(broker => allowAllBut(broker, '-eval')));
        await Promise.all(brokers.map(broker => world.push(broker, 200)));
        await world.queue(CREDENTIALS);
        await world.expect('all messages arrive', () => world.lost === 0);
        world.checkEqual('one warning is logged', world.warnings.length, 1);
        world.checkMatch(
            'it names the command and the cost',
            world.warnings,
            /forbids EVAL.*at most two messages/,
        );
    },
    { manager: { concurrency: 100 } },
);

exports['permissions: a client shuts down promptly without CLIENT UNBLOCK'] = scenario(
    async (world, broker) => {
        await allowAllBut(broker, '-client|unblock');
        await world.service(CREDENTIALS);
        for (const options of [CREDENTIALS, { ...CREDENTIALS, ...SAFE }]) {
            const client = await world.client(options);

            await world.call(client);
            await world.expectMatch(
                "the client's reader blocks in a long pop",
                () => broker.call('CLIENT', 'LIST'),
                /:client:reader.* age=[1-9].* flags=b/,
            );
            await world.destroy(client, 1500);
        }
    },
    { brokers: 1 },
);

exports['permissions: the manager stays ready after a write to a forbidden key'] = scenario(
    async (world, broker) => {
        await allowAllBut(broker);
        const queue = await world.queue(CREDENTIALS);
        const error = await new Promise(resolve => queue.send('Secret', {}, 0, resolve));

        world.checkMatch('the send fails', error.message, /NOPERM/);
        world.check('the manager stays ready', world.manager.isReady);
        await world.send(queue);
    },
    { brokers: 1 },
);

exports["permissions: the write probe doesn't create or change any keys"] = scenario(
    async (world, broker) => {
        await broker.call('LPUSH', 'imq:Work:probe', 'a');
        await world.send(await world.queue());
        await world.expectAtLeast('two probes run', () => world.count(broker, 'zadd'), 2);
        world.checkEqual('no key is added', await broker.call('KEYS', '*'), ['imq:Work:probe']);
        world.checkEqual('no packet is added', await broker.call('LLEN', 'imq:Work:probe'), 1);
    },
    { brokers: 1 },
);

exports['permissions: the password is never logged, even if a server echoes it'] = scenario(
    async world => {
        const password = 'hunter2-and-more';

        for (const error of [
            `unknown command 'AUTH', with args beginning with: '${password}'`,
            `bad: ${password}`,
        ]) {
            const server = await startFakeTcpServer(`-ERR ${error}\r\n`);

            world.defer(() => server.close());
            await world.announce(server.port);
        }
        await world.send(await world.queue({ password }));
        await world.expectEqual(
            'both failures are logged',
            () => world.warnings.filter(line => /cannot connect/.test(line)).length,
            2,
        );
        world.checkNoMatch(
            'the password stays out of the log and stats',
            JSON.stringify([world.warnings, world.manager.stats()]),
            'hunt',
        );
    },
);
