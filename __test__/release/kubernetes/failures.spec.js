'use strict';

// Injects failures into a fleet that uses the module and TLS, with services in another namespace.

const { eventually, useNamespace } = require('./cluster.js');
const { Fleet, NO_PERSISTENCE } = require('./fleet.js');
const { Workload, report } = require('./workload.js');

jest.setTimeout(900_000);

describe.each([
    ['with persistence', 'statefulset', []],
    ['without persistence', 'deployment', [NO_PERSISTENCE]],
])('%s', (_name, kind, values) => {
    const [namespace, apps] = [useNamespace(), useNamespace()];
    const { kubectl } = namespace;
    const fleet = new Fleet(namespace, 'fleet');
    const workload = new Workload(fleet, apps);

    /**
     * This fleet's pods only run on nodes labeled with its namespace. Removing that label cordons the
     * nodes for this fleet without affecting other tests.
     */
    const uncordon = () => kubectl('label', 'nodes', '--all', `${namespace.name}=open`);
    const cordon = () => kubectl('label', 'nodes', '--all', `${namespace.name}-`);

    /** Unlike `fleet.brokers()`, this doesn't wait for the fleet to settle. */
    const brokerPods = async () =>
        (await namespace.get('pods', '-l', 'app.kubernetes.io/component=broker')).items;

    beforeAll(async () => {
        await uncordon();
        await fleet.install(
            [
                'announcer.mode=module,dashboard.enabled=true',
                `nodeSelector.${namespace.name}=open,serviceNamespaces={${apps.name}}`,
                ...values,
            ].join(),
            { tls: true },
        );
        const { data } = await namespace.get('secret', 'tls');
        const authority = `--from-literal=ca.crt=${atob(data['ca.crt'])}`;
        await apps.kubectl('create', 'secret', 'generic', 'tls', authority);
        await workload.deploy();
    });

    afterAll(cordon);

    it('lets the dashboard count messages, but not write them', async () => {
        const url = `/api/v1/namespaces/${namespace.name}/services/fleet-dashboard:http/proxy`;
        const credentials = [
            '--user',
            'dashboard',
            '--pass',
            (await fleet.secret())['dashboard-password'],
        ];

        await fleet.redis(() => ['LPUSH', 'imq:Idle', '{"id":"1","from":"test","message":1}']);
        await eventually(async () => {
            const metrics = await kubectl('get', '--raw', `${url}/metrics`);

            expect(metrics).toContain('imqueue_fleet_waiting_messages{queue="Idle"} 3');
            expect(metrics).toContain('imqueue_fleet_complete 1');
            expect(metrics.match(/^imqueue_broker_writable.* 1$/gm)).toHaveLength(3);
        });
        await expect(
            fleet.redis(() => [...credentials, 'LPUSHX', 'imq:Idle', 'x']),
        ).rejects.toThrow('NOPERM');
    });

    it('passes helm test even if a queue has no consumer', () =>
        namespace.helm('test', 'fleet', '--logs'));

    it.each([
        ['the module', namespace],
        ['the sidecar for the other namespace', apps],
    ])("halts a rollout if %s can't list pods", (_, target) =>
        workload.expectNoLoss(async () => {
            const old = await fleet.uids();
            // A Deployment adds a pod first, while a StatefulSet replaces its last one.
            const kept = kind === 'deployment' ? old : old.slice(0, -1);
            const binding = await target.get('rolebinding', 'fleet-broker');

            // The new Redis is running, but its pod isn't ready.
            const expectHalted = async () => {
                const pods = await brokerPods();
                const ready = pods.filter(({ status }) =>
                    status.conditions.every(it => it.status === 'True'),
                );

                expect(
                    pods.filter(({ status }) => status.containerStatuses[0].started),
                ).toHaveLength(kept.length + 1);
                expect(ready.map(({ metadata }) => metadata.uid)).toEqual(kept);
            };

            await target.kubectl('delete', 'rolebinding', 'fleet-broker');
            await kubectl('rollout', 'restart', kind, 'fleet-broker');
            await eventually(expectHalted, 120_000);
            await expect(
                kubectl('rollout', 'status', kind, 'fleet-broker', '--timeout=20s'),
            ).rejects.toThrow('timed out');
            await expectHalted();
            await target.create(binding);
        }),
    );

    it('survives a node drain with no room to reschedule, just below the scale-up threshold', () =>
        workload.expectNoLoss(async () => {
            const [first, second] = await fleet.brokers();
            const evict = name =>
                namespace.create(
                    { apiVersion: 'policy/v1', kind: 'Eviction', metadata: { name } },
                    `--raw=/api/v1/namespaces/${namespace.name}/pods/${name}/eviction`,
                );

            await cordon();
            await evict(first);
            // Wait until the evicted pod is gone. A StatefulSet gives its name to the replacement.
            await eventually(async () => {
                const phases = (await brokerPods()).map(({ status }) => status.phase);

                expect(phases.sort()).toEqual(['Pending', 'Running', 'Running']);
            }, 120_000);
            await expect(evict(second)).rejects.toThrow('disruption budget');
            await uncordon();
        }, 0.55));

    it('answers every call with atLeastOnce when a broker pod is force-deleted', async () => {
        const [pod] = await fleet.brokers();

        await workload.kubectl('set', 'env', 'deployment', '-l', 'app', 'AT_LEAST_ONCE=true');
        const counts = await workload.expectCallsAnswered(async () => {
            // The kubelet may still run the preStop hook, so lock the drain out of Redis.
            await kubectl(
                'exec',
                pod,
                '--',
                ...fleet.redisCli,
                ...'ACL SETUSER default off'.split(' '),
            );
            await fleet.kubectl('delete', 'pod', pod, '--force', '--grace-period=0');
        });
        report(counts);
    });
});
