'use strict';

// Redis rejects a renewed token while the old one still works. Since 7.2, it may not send that
// rejection at all, so these scenarios are only a challenge on a current server.

const { CORE_ACL, deadLetters, leases, scenario, useList } = require('./helpers.js');

const LIFETIME_MS = 4000;
const LOCKED = ['--requirepass', 'admin'];

/**
 * Switches the world to a manager with expiring tokens, for users that only have core's
 * permissions.
 *
 * `rejectRenewals()` hands out a wrong token until Redis has had time to reject it on every
 * connection, and then checks that they all accept a good one without reconnecting.
 */
async function useTokens(world, broker, options) {
    const wrong = { password: 'secret-wrong', username: 'first' };
    let token = { password: 'secret', username: 'first' };
    let wrongCount = 0;

    for (const user of ['first', 'renewed']) {
        await broker.call('ACL', 'SETUSER', user, 'on', '>secret', '~imq*', '&*', ...CORE_ACL);
    }
    const manager = useList(world, [broker.address], {
        ...options,
        async credentials() {
            const current = token;

            if (current === wrong) {
                // Let commands and events pile up, so that Redis has other output for us.
                await broker.call('CLIENT', 'PAUSE', 100);
                await world.flow(2);
                wrongCount += 1;
            }
            return { ...current, expiresAt: Date.now() + LIFETIME_MS };
        },
    });
    const connectionsOf = async user => {
        const line = new RegExp(`(?<=^id=)\\d+(?= .* user=${user} )`, 'gm');

        return ((await broker.call('CLIENT', 'LIST')).match(line) ?? []).sort();
    };

    async function rejectRenewals() {
        const connections = await connectionsOf('first');

        token = wrong;
        await world.expectAtLeast(
            'the connections retry their renewals',
            () => wrongCount,
            2 * connections.length,
            20_000,
        );
        token = { password: 'secret', username: 'renewed' };
        await world.expectEqual(
            'the same connections accept a good token',
            () => connectionsOf('renewed'),
            connections,
            20_000,
        );
        world.checkMatch(
            'the rejection is logged',
            world.warnings,
            /rejected the renewed credentials \(WRONGPASS/,
        );
        world.checkNoMatch('no password is logged', world.warnings, /secret/);
    }
    return { manager, rejectRenewals };
}

for (const [setting, atLeastOnce, args] of [
    ['by default', false, []],
    ['with atLeastOnce', true, []],
    ['on a server without HELLO', true, ['--rename-command', 'HELLO', '']],
]) {
    exports[`rejected renewal: a worker runs every job once, ${setting}`] = scenario(
        async (world, broker) => {
            const { rejectRenewals } = await useTokens(world, broker, { atLeastOnce });

            await world.queue();
            world.traffic(() => world.push(broker, 3));
            await world.connected(atLeastOnce ? [broker] : [], ':leases:');
            await rejectRenewals();
            world.stopTraffic();
            await world.expect('every job runs', () => world.lost === 0);
            await world.expectEqual('no lease is left', () => leases(world), []);
            world.checkEqual('there are no dead letters', await deadLetters(world), []);
        },
        { args: [...LOCKED, ...args], brokers: 1 },
    );
}

exports['rejected renewal: sendAndConfirm() confirms exactly the jobs that are stored'] = scenario(
    async (world, broker) => {
        const { manager, rejectRenewals } = await useTokens(world, broker);
        const queue = world.createQueue('Sender');
        const sends = [];
        const send = name => {
            const job = world.message();

            // Nothing reads these jobs. We compare their IDs instead.
            world.receive(job);
            return manager.sendAndConfirm(queue, name, job).catch(() => []);
        };

        // Mix in jobs that Redis refuses, so that a reply that's off by one changes an outcome.
        await broker.call('SET', 'imq:Audit', 'a string');
        sends.push(await send('Work'));
        world.traffic(() => sends.push(send('Work'), send('Audit')));
        await rejectRenewals();
        world.stopTraffic();
        const confirmed = (await Promise.all(sends)).flat();
        const packets = await broker.call('LRANGE', 'imq:Work', 0, -1);

        world.checkAbove('jobs are confirmed', confirmed.length, 20);
        world.checkEqual(
            'they are stored once each, and no others are',
            packets.map(packet => JSON.parse(packet).id).sort(),
            confirmed.sort(),
        );
    },
    { args: LOCKED, brokers: 1 },
);

exports['rejected renewal: a subscriber gets every event'] = scenario(
    async (world, broker) => {
        const { rejectRenewals } = await useTokens(world, broker);
        const queue = world.createQueue();

        await queue.subscribe('News', world.receive);
        await world.subscribed(broker);
        world.traffic(() => world.publish(queue));
        await rejectRenewals();
    },
    { args: LOCKED, brokers: 1 },
);
