'use strict';

const { eventually, useNamespace } = require('./cluster.js');
const { Fleet } = require('./fleet.js');
const { Workload } = require('./workload.js');

jest.setTimeout(900_000);

describe('the default values', () => {
    const namespace = useNamespace();
    const fleet = new Fleet(namespace, 'fleet');
    const workload = new Workload(fleet);
    const create = (kind, spec) =>
        namespace.create({ apiVersion: 'v1', kind, metadata: { name: 'test' }, spec });

    // One CPU is about all that's left on a two-CPU laptop cluster, since Kubernetes itself
    // requests nearly one.
    it('install and upgrade under a LimitRange and a one-CPU ResourceQuota', async () => {
        const hard = { 'limits.cpu': 8, 'limits.memory': '4Gi', 'requests.cpu': 1 };
        const limits = [{ type: 'Container', default: { cpu: '500m', memory: '200Mi' } }];

        await create('ResourceQuota', { hard });
        await fleet.install('', { defaults: true });
        await namespace.helm('test', 'fleet', '--logs');
        // Add the LimitRange last, since its defaults would mask a container without limits.
        await create('LimitRange', { limits });
        await workload.deploy();
        await workload.expectNoLoss(() => fleet.upgrade('redis.extraArgs={--maxclients,4000}'));
        expect(await fleet.redis(() => ['CONFIG', 'GET', 'maxclients'])).toContain('4000');
    });

    // No sender has a copy of the backlog, as after a deploy.
    it('keep waiting and scheduled messages when every broker stops without a drain', () =>
        fleet.expectBacklogKept(0.15, async () => {
            const pods = await fleet.brokers();

            // Redis is process 1, so it can't be killed from inside. kubectl may fail as it exits.
            await Promise.allSettled(
                pods.map(pod =>
                    namespace.kubectl('exec', pod, '--', 'redis-cli', 'SHUTDOWN', 'NOSAVE', 'NOW'),
                ),
            );
            await eventually(async () => {
                for (const { status } of (await namespace.get('pods', ...pods)).items) {
                    expect(status.containerStatuses).toMatchObject([
                        { ready: true, restartCount: 1 },
                    ]);
                }
            });
        }));
});

describe('the autoscaler', () => {
    const namespace = useNamespace();
    const fleet = new Fleet(namespace, 'fleet');
    const workload = new Workload(fleet);

    it('adds brokers under CPU load, and removes them afterward', async () => {
        // On a slow machine, a broker uses about 100 millicores at 1,000 calls per second, and still
        // uses 18 at 20 calls per second.
        await fleet.install('autoscaling.targetMillicores=25,autoscaling.scaleDownSeconds=15');
        await workload.deploy();
        await workload.expectNoLoss(async setRate => {
            setRate(1000);
            await fleet.upgrade('autoscaling.maxReplicas=4');
            await fleet.reaches(4);
            setRate(5);
            await fleet.reaches(3);
        }, 0.05);
    });
});
