'use strict';

const { join } = require('node:path');
const { createInterface } = require('node:readline');

const { eventually } = require('./cluster.js');
const { FOLDER, deployment } = require('./workload.js');

const ORDERS = 'orders-pod.js';
const ADAPTER = 'metrics-adapter-pod.js';
const ADAPTER_PORT = 6443;
const METRICS_API = { group: 'external.metrics.k8s.io', version: 'v1beta1' };

/** Manages the service from docs/overload.md, its client, and a stand-in for KEDA. */
class Orders {
    #fleet;
    #namespace;
    #client;
    /** Finished calls, as `{ ms, pod }`. Failed ones have no `pod`. */
    calls = [];

    constructor(fleet) {
        this.#fleet = fleet;
        this.#namespace = fleet.namespace;
    }

    async deploy(replicas) {
        const { create, kubectl } = this.#namespace;
        const files = [ORDERS, ADAPTER].map(file => `--from-file=${join(__dirname, file)}`);
        const service = deployment('orders', 0, ['node', `${FOLDER}/${ORDERS}`, 'service'], ORDERS);
        const pod = service.spec.template.spec;

        // Let in-flight calls finish on scale-down. See docs/shutdown.md.
        pod.containers[0].env = [{ name: 'IMQ_SHUTDOWN_TIMEOUT', value: '3000' }];
        pod.terminationGracePeriodSeconds = 8;

        await kubectl('create', 'configmap', 'program', ...files);
        await create(service);
        await create(deployment('client', 1, ['sleep', 'infinity'], ORDERS));
        await kubectl('patch', 'deployment', 'orders', 'client', '-p', this.#fleet.patch);
        await kubectl('scale', 'deployment/orders', `--replicas=${replicas}`);
        await this.#namespace.settled('app in (orders,client)');
    }

    /** A cluster can only have one external metrics adapter, so this fails if KEDA is installed. */
    async deployMetricsAdapter() {
        const { create, get, kubectl, name: namespace } = this.#namespace;
        const command = ['node', `${FOLDER}/${ADAPTER}`, String(ADAPTER_PORT), 'Orders'];
        const name = `${METRICS_API.version}.${METRICS_API.group}`;

        await create(deployment('adapter', 1, command, ADAPTER));
        const [pod] = await this.#namespace.settled('app=adapter');
        const { status } = await get('pod', pod);

        // Use the pod's IP, so that the API server doesn't depend on kube-proxy or cluster DNS.
        await kubectl(
            'create',
            'service',
            'externalname',
            'adapter',
            '--external-name',
            status.podIP,
        );
        await create({
            apiVersion: 'apiregistration.k8s.io/v1',
            kind: 'APIService',
            metadata: { labels: { owner: namespace }, name },
            spec: {
                ...METRICS_API,
                groupPriorityMinimum: 100,
                insecureSkipTLSVerify: true,
                service: { name: 'adapter', namespace, port: ADAPTER_PORT },
                versionPriority: 100,
            },
        });
        await kubectl('wait', 'apiservice', name, '--for=condition=Available', '--timeout=2m');
    }

    /** Starts the client and waits for its first few replies. */
    async startClient() {
        const command = ['node', `${FOLDER}/${ORDERS}`, 'client'];

        this.#client = this.#namespace.kubectl('exec', '-i', 'deployment/client', '--', ...command);
        createInterface(this.#client.child.stdout).on('line', line =>
            this.calls.push(JSON.parse(line)),
        );
        await Promise.race([
            this.#client,
            eventually(() => expect(this.calls.filter(({ pod }) => pod).length).toBeGreaterThan(5)),
        ]);
    }

    setRate(callsPerSecond) {
        this.#client.child.stdin.write(`${callsPerSecond}\n`);
    }

    /** Returns the autoscaler's desired replica count. */
    async replicas() {
        return (await this.#namespace.get('deployment', 'orders')).spec.replicas;
    }

    /** Returns the names of running pods that aren't terminating. */
    async pods() {
        const running = '--field-selector=status.phase=Running';
        const { items } = await this.#namespace.get('pods', '--selector=app=orders', running);

        return items.filter(it => !it.metadata.deletionTimestamp).map(it => it.metadata.name);
    }

    /**
     * Stops the client and deletes the APIService. It's cluster-scoped, and would block namespace
     * deletion if left behind.
     */
    async close() {
        const { kubectl, name } = this.#namespace;

        this.#client?.child.stdin.end();
        await Promise.all([
            this.#client,
            kubectl('delete', 'apiservices', `--selector=owner=${name}`),
        ]);
    }
}

module.exports = { Orders };
