'use strict';

// Runs the documented operations on a live fleet, which starts out without persistence. The tests
// build on each other.

const { useNamespace } = require('./cluster.js');
const { Fleet, NO_PERSISTENCE } = require('./fleet.js');
const { Workload } = require('./workload.js');

jest.setTimeout(900_000);

const namespace = useNamespace();
const fleet = new Fleet(namespace, 'fleet');
const workload = new Workload(fleet);

beforeAll(async () => {
    await fleet.install(NO_PERSISTENCE);
    await workload.deploy();
});

it.each([
    'auth.existingSecret=other',
    'persistence.enabled=true',
    'tls.enabled=true,tls.existingSecret=tls,tls.serverName=brokers',
])('rejects an upgrade with %s', values =>
    expect(fleet.upgrade(values)).rejects.toThrow('second release'),
);

it('drains without loss when all broker pods are deleted', async () => {
    const pods = await fleet.brokers();
    const follower = await namespace.follow(pods[0]);

    await workload.expectNoLoss(() => fleet.kubectl('delete', 'pods', ...pods));
    await follower.logged(/is empty: \d+ messages were moved/);
});

it('rotates the password and key without loss, and keeps them after a rollback', async () => {
    const old = await fleet.secret();
    const fresh = { keys: 'another-key-of-the-fleet', password: `an"other'$password` };

    for (const [first, second] of [
        [old, fresh],
        [fresh, old],
        [fresh, fresh],
    ]) {
        const stringData = {
            keys: `${first.keys}\n${second.keys}`,
            password: first.password,
            'second-password': second.password,
        };
        const patch = JSON.stringify({ stringData });

        await workload.expectNoLoss(async () => {
            await namespace.kubectl('patch', 'secret/fleet-auth', '-p', patch);
            await fleet.kubectl('rollout', 'restart', 'deployment/fleet-broker');
            await workload.restart('service');
        });
        await workload.restart('client');
    }
    await expect(fleet.redis(() => ['AUTH', old.password])).rejects.toThrow('WRONGPASS');
    await fleet.upgrade('networkPolicy.enabled=true');
    await fleet.rollback(1);
    expect(await fleet.secret()).toMatchObject({ password: fresh.password });
});

it('migrates to a second release with persistence', () =>
    workload.expectNoLoss(async () => {
        const old = await fleet.brokers();

        fleet.name = 'durable';
        await fleet.install('fleetName=fleet,auth.existingSecret=fleet-auth');
        await namespace.kubectl('scale', 'deployment/fleet-broker', '--replicas=0');
        await namespace.kubectl('wait', 'pods', ...old, '--for=delete', '--timeout=2m');
        await namespace.helm('uninstall', 'fleet');
    }, 0.55));

it('switches from Redis to Valkey without losing persisted messages', () =>
    workload.expectNoLoss(async () => {
        await fleet.redis(() => ['BGREWRITEAOF']);
        await fleet.upgrade('redis.image=valkey/valkey:9.1');
    }, 0.5));
