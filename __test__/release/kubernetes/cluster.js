'use strict';

// Wrappers for kubectl and helm that always use the context in KUBE_CONTEXT.

const { execFile } = require('node:child_process');
const { randomUUID } = require('node:crypto');
const { promisify } = require('node:util');

const { sleep } = require('../../../harness/wait.js');
const { LoggedProcess } = require('../../support/logged-process.js');

const CONTEXT = process.env.KUBE_CONTEXT;
const TIMEOUT_MS = 300_000;

if (!CONTEXT) {
    throw new Error('Set KUBE_CONTEXT to the kubectl context of a cluster for tests.');
}

// Over WebSockets, `kubectl exec` fails if a busy machine sends a single ping a second late.
const ENV = { ...process.env, KUBECTL_REMOTE_COMMAND_WEBSOCKETS: 'false' };

/**
 * Resolves with a program's stdout, or rejects with all its output. The promise exposes `child`.
 */
function run(program, args) {
    const running = promisify(execFile)(program, args, { env: ENV, maxBuffer: 1e8 });
    const result = running.then(
        ({ stdout }) => stdout,
        error => Promise.reject(new Error(`${error.message}${error.stdout}`)),
    );
    return Object.assign(result, { child: running.child });
}

/** Retries an assertion until it passes. It polls slowly, since each attempt spawns kubectl. */
async function eventually(assert, timeout = TIMEOUT_MS) {
    for (const deadline = Date.now() + timeout; ; await sleep(1500)) {
        try {
            return await assert();
        } catch (error) {
            if (Date.now() > deadline) {
                throw error;
            }
        }
    }
}

/**
 * Creates a namespace for the enclosing block's tests, with the `restricted` Pod Security level.
 * `helm` is the executable to use.
 */
function useNamespace({ helm = 'helm' } = {}) {
    const name = `imqueue-test-${randomUUID().slice(0, 8)}`;
    const flags = [`--context=${CONTEXT}`, `--namespace=${name}`];
    const kubectl = (...args) => run('kubectl', [...flags, ...args]);
    const followers = [];

    function create(manifest, ...args) {
        const creating = kubectl('create', '--filename=-', ...args);
        creating.child.stdin.end(JSON.stringify(manifest));
        return creating;
    }

    beforeAll(() => {
        const labels = { 'pod-security.kubernetes.io/enforce': 'restricted' };
        return create({ apiVersion: 'v1', kind: 'Namespace', metadata: { labels, name } });
    });

    afterAll(async () => {
        await Promise.all(followers.map(follower => follower.kill()));
        await kubectl('delete', 'namespace', name, '--wait=false');
    });

    return {
        create,
        kubectl,
        name,
        get: async (...args) => JSON.parse(await kubectl('get', '--output=json', ...args)),
        helm: (...args) => run(helm, [`--kube-context=${CONTEXT}`, '-n', name, ...args]),

        /**
         * Streams a pod's log from the beginning, so that it's still available after the pod is
         * gone.
         */
        async follow(pod) {
            const follower = new LoggedProcess(['kubectl', ...flags, 'logs', '--follow', pod]);
            followers.push(follower);
            await follower.logged(/./, TIMEOUT_MS);
            return follower;
        },

        /**
         * Waits until the rollouts finish and the old pods are gone, then returns the pod names.
         */
        settled(selector) {
            return eventually(async () => {
                const { items } = await this.get('deployments,statefulsets,pods', '-l', selector);
                const pods = items.filter(({ kind }) => kind === 'Pod');
                const workloads = items.filter(({ kind }) => kind !== 'Pod');

                for (const { metadata, spec, status } of workloads) {
                    expect(status).toMatchObject({
                        availableReplicas: spec.replicas,
                        observedGeneration: metadata.generation,
                        updatedReplicas: spec.replicas,
                    });
                }
                const names = pods.map(({ metadata }) => metadata.name);
                expect(names).toHaveLength(
                    workloads.reduce((sum, it) => sum + it.spec.replicas, 0),
                );
                expect(pods.some(({ metadata }) => metadata.deletionTimestamp)).toBe(false);
                return names;
            });
        },
    };
}

module.exports = { eventually, run, useNamespace };
