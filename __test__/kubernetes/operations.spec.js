'use strict';

// What operators do to a running fleet. The tests of a fleet build on each other.

const { useNamespace } = require('./cluster.js');
const { Fleet } = require('./fleet.js');
const { Workload, report } = require('./workload.js');

jest.setTimeout(900_000);

describe.each([
    ['with the defaults', { tls: false }],
    ['with TLS', { tls: true }],
])('a fleet %s', (_, options) => {
    const namespace = useNamespace();
    const fleet = new Fleet(namespace, 'fleet');
    const workload = new Workload(fleet);

    beforeAll(async () => {
        await fleet.install('', options);
        await workload.deploy();
    });

    it('passes helm test', () => fleet.doctor());

    it('scales from 2 to 4 to 2', () =>
        workload.expectNoLoss(async () => {
            expect(await fleet.kubectl('scale', 'deployment', '--replicas=4')).toHaveLength(4);
            expect(await fleet.kubectl('scale', 'deployment', '--replicas=2')).toHaveLength(2);
        }));

    it('rolls brokers that are 60 % full', () =>
        workload.expectNoLoss(() => fleet.kubectl('rollout', 'restart', 'deployment'), 0.6));

    it('rolls the service', () => workload.expectNoLoss(() => workload.restart('service')));

    it('drains, and logs it, when all broker pods are deleted', async () => {
        const follower = await namespace.follow((await fleet.brokers())[0]);

        await workload.expectNoLoss(() => fleet.kubectl('delete', 'pods'));
        await follower.logged(/moved/i);
    });

    it('rotates password and key', async () => {
        const old = await fleet.secret();

        for (const step of ['add', 'switch']) {
            await workload.expectNoLoss(async () => {
                await fleet.upgrade(`auth.rotation=${step}`);
                await workload.restart('service');
            });
            await expect(fleet.upgrade('auth.rotation=done')).rejects.toThrow(
                /client-\S+ is older/,
            );
            await workload.restart('client');
        }
        await workload.expectNoLoss(() => fleet.upgrade('auth.rotation=done'));
        await expect(fleet.redis(() => ['AUTH', old.password])).rejects.toThrow('WRONGPASS');
        expect((await fleet.secret()).keys).not.toContain(old.keys);
    });

    it('answers each call with redeliver, when a broker pod is force-deleted', async () => {
        const setEnv = text => workload.kubectl('set', 'env', 'deployment', '-l', 'app', text);
        const [pod] = await fleet.brokers();

        await setEnv('REDELIVER=true');
        const counts = await workload.expectCallsAnswered(async () => {
            // The kubelet may still run the preStop hook. This keeps `drain` from saving anything.
            await namespace.kubectl(
                'exec',
                pod,
                '--',
                ...fleet.redisCli,
                'ACL',
                'SETUSER',
                'default',
                'off',
            );
            await namespace.kubectl('delete', 'pod', pod, '--force', '--grace-period=0');
            await fleet.brokers();
        });
        report(counts);
        await setEnv('REDELIVER=false');
    });

    it('switches persistence on', async () => {
        await workload.expectNoLoss(async () => {
            await fleet.upgrade('persistence.enabled=true,persistence.migrate=true');
            await fleet.upgrade('persistence.migrate=false');
        }, 0.6);
        expect(await fleet.brokers()).toEqual(['fleet-broker-aof-0', 'fleet-broker-aof-1']);
    });

    it('rolls persistent brokers that are 60 % full', () =>
        workload.expectNoLoss(() => fleet.kubectl('rollout', 'restart', 'statefulset'), 0.6));
});
