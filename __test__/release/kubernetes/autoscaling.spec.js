'use strict';

// Tests the "Autoscaling" recipe in docs/overload.md with the real Kubernetes autoscaler and
// dashboard. Only KEDA is faked (see metrics-adapter-pod.js). The tests build on each other.
// Run this spec alone, because its calls time out on a saturated machine.
//
// A call takes 0.5 s, so 40 calls per second keep 20 handlers busy. At 7 per pod, that's 3 pods,
// but often 4 because calls arrive randomly and the highest recent reading wins.

const { sleep } = require('../../../harness/wait.js');
const { useNamespace } = require('./cluster.js');
const { Fleet } = require('./fleet.js');
const { Orders } = require('./orders.js');
const { report } = require('./workload.js');

jest.setTimeout(900_000);

/** How long load must stay low before scaling down. The default of 300 would slow the test down. */
const STABILIZATION_SECONDS = 60;

/** The HPA that KEDA would generate from the documented ScaledObject. */
const AUTOSCALER = {
    apiVersion: 'autoscaling/v2',
    kind: 'HorizontalPodAutoscaler',
    metadata: { name: 'orders' },
    spec: {
        scaleTargetRef: { apiVersion: 'apps/v1', kind: 'Deployment', name: 'orders' },
        minReplicas: 2,
        maxReplicas: 10,
        metrics: [
            {
                type: 'External',
                external: {
                    metric: { name: 'work' },
                    target: { type: 'AverageValue', averageValue: '7' },
                },
            },
        ],
        behavior: { scaleDown: { stabilizationWindowSeconds: STABILIZATION_SECONDS } },
    },
};

const namespace = useNamespace();
const fleet = new Fleet(namespace, 'fleet');
const orders = new Orders(fleet);

beforeAll(async () => {
    await fleet.install('dashboard.enabled=true');
    await orders.deploy(5);
    await Promise.all([orders.deployMetricsAdapter(), orders.startClient()]);
    await namespace.create(AUTOSCALER);
});

afterAll(() => orders.close());

/** Applies a load and reports on the calls that finish, and on when the pod count changed. */
async function observe({ rate, seconds }) {
    const [start, firstCall] = [Date.now(), orders.calls.length];
    const replicasAt = {};

    orders.setRate(rate);
    for (let second = 0; second < seconds; second = Math.round((Date.now() - start) / 1000)) {
        const replicas = await orders.replicas();

        if (replicas !== Object.values(replicasAt).at(-1)) {
            replicasAt[second] = replicas;
        }
        await sleep(3000);
    }
    const calls = orders.calls.slice(firstCall);
    const answered = calls.filter(({ pod }) => pod);
    const failed = calls.length - answered.length;
    const slowestMs = Math.max(...answered.map(({ ms }) => ms));
    const callsByPod = {};

    for (const { pod } of answered) {
        callsByPod[pod] = (callsByPod[pod] ?? 0) + 1;
    }
    report({ rate, seconds, calls: calls.length, failed, slowestMs, replicasAt, callsByPod });
    // Make sure the client is still running, or there'd be no failures to count.
    expect(calls.length).toBeGreaterThan(0.8 * rate * seconds);
    return { callsByPod, failed, replicas: Object.values(replicasAt) };
}

it('scales down under constant load without failing any calls', async () => {
    const { failed, replicas } = await observe({ rate: 40, seconds: 3 * STABILIZATION_SECONDS });

    expect(failed).toBe(0);
    expect(replicas[0]).toBe(5);
    // The backlog is nearly empty, so scaling on that alone would leave the minimum of 2 pods.
    expect([3, 4]).toContain(Math.min(...replicas));
});

it('scales up when the load doubles, and spreads calls across the new pods', async () => {
    const oldPods = await orders.pods();

    // Calls may fail until the new pods are running, so we report this phase without judging it.
    await observe({ rate: 80, seconds: 60 });

    const podsBefore = await orders.pods();
    const { callsByPod, failed, replicas } = await observe({ rate: 80, seconds: 60 });
    // The backlog can make the autoscaler overshoot, so only count pods that ran the whole time.
    const pods = (await orders.pods()).filter(pod => podsBefore.includes(pod));
    const counts = pods.map(pod => callsByPod[pod] ?? 0);

    expect(failed).toBe(0);
    expect(Math.min(...replicas)).toBeGreaterThanOrEqual(5);
    expect(oldPods).not.toEqual(expect.arrayContaining(pods));
    expect(Math.min(...counts)).toBeGreaterThan(Math.max(...counts) / 2);
});
