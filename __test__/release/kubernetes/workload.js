'use strict';

const { join } = require('node:path');

const { version } = require('../../../package.json');
const { eventually } = require('./cluster.js');
const { REGISTRY } = require('./fleet.js');

const FOLDER = '/app/__test__/release/kubernetes';
const FILE = `${FOLDER}/pod.js`;

/** The `service` and `client` Deployments, configured only by the patch that the chart prints. */
class Workload {
    #fleet;
    #namespace;
    /** Logs by pod name, including service pods that no longer exist. */
    #logs = new Map();
    /** The current run's first call number. Numbers are unique across runs. */
    #first = 0;

    constructor(fleet, namespace = fleet.namespace) {
        this.#fleet = fleet;
        this.#namespace = namespace;
    }

    async deploy() {
        const { create, kubectl } = this.#namespace;

        await kubectl('create', 'configmap', 'program', '--from-file', join(__dirname, 'pod.js'));
        await create(deployment('service', 2, ['node', FILE, 'service']));
        await create(deployment('client', 1, ['sleep', 'infinity']));
        await this.kubectl('patch', 'deployment', 'service', 'client', '-p', this.#fleet.patch);
    }

    /** Runs kubectl and waits for the resulting rollouts. */
    async kubectl(...args) {
        await this.#namespace.kubectl(...args);
        for (const pod of await this.#namespace.settled('app in (service,client)')) {
            if (pod.startsWith('service') && !this.#logs.has(pod)) {
                this.#logs.set(pod, await this.#namespace.follow(pod));
            }
        }
    }

    restart(name) {
        return this.kubectl('rollout', 'restart', 'deployment', name);
    }

    /**
     * Sends calls before, during and after the operation, and asserts that all are answered. The
     * operation is passed a function that sets the calls per second.
     */
    async expectCallsAnswered(operation) {
        this.#first += 1e6;
        const command = ['node', FILE, 'client', this.#first];
        const client = this.#namespace.kubectl('exec', '-i', 'deployment/client', '--', ...command);
        const setRate = (rate = 50) => client.child.stdin.write(`${rate}\n`);

        try {
            setRate();
            await Promise.race([client, this.#waitForCalls(100)]);
            await operation(setRate);
            await this.#waitForCalls(this.#handled().length + 50);
        } finally {
            client.child.stdin.end();
            await client;
        }
        const { sent, ...outcome } = JSON.parse(await client);

        expect(outcome).toEqual({ answered: sent, errors: [] });
        await this.#waitForCalls(sent);
        return {
            calls: sent,
            unanswered: sent - outcome.answered,
            handledTwice: this.#handled().length - sent,
        };
    }

    /**
     * Like `expectCallsAnswered`, but first fills the brokers to `share` of their memory, and also
     * asserts that nothing is lost or duplicated.
     */
    async expectNoLoss(operation, share = 0.15) {
        let counts;
        const backlog = await this.#fleet.expectBacklogKept(share, async () => {
            counts = await this.expectCallsAnswered(operation);
        });

        report({ ...counts, ...backlog });
        expect(counts.handledTwice).toBe(0);
    }

    #handled() {
        return [...this.#logs.values()]
            .flatMap(({ lines }) => lines.map(line => Number(/^handled (\d+)/.exec(line)?.[1])))
            .filter(number => number >= this.#first);
    }

    #waitForCalls(count) {
        const distinct = () => new Set(this.#handled()).size;
        return eventually(() => expect(distinct()).toBeGreaterThanOrEqual(count), 60_000);
    }
}

function report(counts) {
    process.stdout.write(`${expect.getState().currentTestName}: ${JSON.stringify(counts)}\n`);
}

/**
 * Builds a Deployment of the `example` image, with `file` from the `program` ConfigMap mounted in
 * FOLDER.
 */
function deployment(name, replicas, command, file = 'pod.js') {
    const labels = { app: name };
    const container = {
        name: 'my-service',
        image: `${REGISTRY}/imqueue-example:${version}`,
        command,
        resources: { requests: { cpu: '10m' } },
        securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ['ALL'] } },
        volumeMounts: [{ name: 'program', mountPath: `${FOLDER}/${file}`, subPath: file }],
    };
    const pod = {
        containers: [container],
        securityContext: { runAsNonRoot: true, seccompProfile: { type: 'RuntimeDefault' } },
        terminationGracePeriodSeconds: 5,
        volumes: [{ name: 'program', configMap: { name: 'program' } }],
    };

    return {
        apiVersion: 'apps/v1',
        kind: 'Deployment',
        metadata: { labels, name },
        spec: {
            // Stands in for a readiness probe, so that a new pod connects before an old one stops.
            minReadySeconds: 5,
            replicas,
            selector: { matchLabels: labels },
            template: { metadata: { labels }, spec: pod },
        },
    };
}

module.exports = { FOLDER, Workload, deployment, report };
