'use strict';

// There is no Docker and no Kubernetes here. So these tests check that the examples fit together,
// and run their commands on hosts of a `Lan`.

const { execFileSync } = require('node:child_process');
const { cpSync, existsSync, mkdtempSync, readFileSync, rmSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { basename, join } = require('node:path');
const { parseAllDocuments } = require('yaml');

const { modulePath } = require('../helpers/broker.js');
const { createFixture } = require('../helpers/lan-fixture.js');
const { describeHosts } = require('../helpers/lan.js');
const { LoggedProcess } = require('../helpers/logged-process.js');
const { describeModules } = require('./servers.js');

const root = join(__dirname, '..', '..');

const DOCKERFILE = read('Dockerfile');
const COMPOSE = documents('docker-compose.yml')[0];
const KUBERNETES = ['rbac', 'statefulset', 'deployment', 'networkpolicy'].flatMap(name =>
    documents(`kubernetes/${name}.yaml`),
);
const WORKLOADS = ['Deployment', 'StatefulSet'].map(one);
const PODS = WORKLOADS.map(({ spec }) => spec.template.spec);
const CONTAINERS = PODS.flatMap(pod => [...pod.initContainers, ...pod.containers]);
const SIDECAR = container('imq-announcer');
/** The page of `serve`, and the autoscaler that reads it. */
const [VIEW, VIEW_SERVICE] = documents('kubernetes/serve.yaml');
const [SCALED] = documents('kubernetes/scaledobject.yaml');
const PINNED = /:\d+\.\d+\.?\d*(-[a-z]+)*$/;

/** A drain takes at least six seconds. */
const DRAIN_MS = 40_000;

describe('the examples', () => {
    it('should pin their images', () => {
        const images = [
            ...Object.values(COMPOSE.services).map(({ image }) => image),
            ...[...CONTAINERS, ...VIEW.spec.template.spec.containers].map(({ image }) => image),
            ...[...DOCKERFILE.matchAll(/^FROM (\S+)/gm)].map(([, image]) => image),
        ];
        images.forEach(image => expect(image).toMatch(PINNED));
    });

    it('should allow brokers to list and watch pods, and nothing else', () => {
        const [role, binding, account] = ['Role', 'RoleBinding', 'ServiceAccount'].map(one);
        expect(role.rules).toEqual([
            { apiGroups: [''], resources: ['pods'], verbs: ['list', 'watch'] },
        ]);
        expect(binding.roleRef).toMatchObject({ kind: 'Role', name: role.metadata.name });
        expect(binding.subjects).toEqual([{ kind: 'ServiceAccount', name: account.metadata.name }]);
        PODS.forEach(pod => expect(pod.serviceAccountName).toBe(account.metadata.name));
    });

    it('should add keys to existing containers', () => {
        const patch = documents('kubernetes/keys.yaml')[0].spec.template.spec;
        const { initContainers, containers } = one('Deployment').spec.template.spec;
        const names = list => list.map(({ name }) => name);
        expect(names(initContainers)).toEqual(expect.arrayContaining(names(patch.initContainers)));
        expect(names(containers)).toEqual(names(patch.containers));
        const [volume] = patch.volumes;
        for (const { env, volumeMounts } of [...patch.initContainers, ...patch.containers]) {
            expect(volumeMounts[0].name).toBe(volume.name);
            expect(env[0].value.startsWith(`${volumeMounts[0].mountPath}/`)).toBe(true);
        }
    });

    it('should select existing pods', () => {
        for (const { metadata, spec } of WORKLOADS) {
            const { labels } = spec.template.metadata;
            const budget = KUBERNETES.find(
                it => it.kind === 'PodDisruptionBudget' && it.metadata.name === metadata.name,
            );
            const [spread] = spec.template.spec.topologySpreadConstraints;
            for (const selector of [spec.selector, budget.spec.selector, spread.labelSelector]) {
                expect(labels).toMatchObject(selector.matchLabels);
            }
            expect(labels).toMatchObject(one('NetworkPolicy').spec.podSelector.matchLabels);
        }
        const { scaleTargetRef, metrics } = one('HorizontalPodAutoscaler').spec;
        const { apiVersion, kind, metadata, spec } = one('Deployment');
        expect(scaleTargetRef).toEqual({ apiVersion, kind, name: metadata.name });
        for (const { containerResource } of metrics) {
            const scaled = spec.template.spec.containers.find(
                ({ name }) => name === containerResource.container,
            );
            expect(scaled.resources.requests).toHaveProperty(containerResource.name);
        }
    });

    it('should let Redis, announcements and metrics through to brokers', () => {
        const { ingress, podSelector, policyTypes } = one('NetworkPolicy').spec;
        const [redis, announcements, metrics] = ingress;
        const broker = podSelector.matchLabels.imqueue;
        const [{ key, values }] = redis.from[0].podSelector.matchExpressions;
        expect(policyTypes).toEqual(['Ingress']);
        expect(values).toContain(broker);
        expect(redis.ports).toEqual([{ protocol: 'TCP', port: 6379 }]);
        expect(announcements).toEqual({
            from: [{ podSelector }],
            ports: [{ protocol: 'UDP', port: 63_000 }],
        });
        expect(metrics.ports).toEqual([{ protocol: 'TCP', port: SIDECAR.ports[0].containerPort }]);
        // The sidecar has to announce to all pods that may connect to brokers.
        expect(argument(SIDECAR, '--selector')).toBe(`${key} in (${values.join(', ')})`);
    });

    it('should let Redis notice dead clients, and not kill it while it loads', () => {
        const [redis, durable] = PODS.map(({ containers }) => containers[0]);
        for (const args of [redis.args, durable.args, COMPOSE.services.redis.command]) {
            expect(args.at(args.indexOf('--tcp-keepalive') + 1)).toBe('15');
        }
        for (const { livenessProbe, readinessProbe } of [redis, durable]) {
            expect(readinessProbe.exec.command).toEqual(['redis-cli', '-e', 'ping']);
            expect(livenessProbe.exec.command).toEqual(['redis-cli', 'ping']);
        }
    });

    it('should probe the sidecar where it answers', () => {
        const [{ containerPort, name }] = SIDECAR.ports;
        expect(argument(SIDECAR, '--health-port')).toBe(String(containerPort));
        expect(SIDECAR.livenessProbe.httpGet).toEqual({ path: '/healthz', port: name });
        expect(SIDECAR.readinessProbe.httpGet).toEqual({ path: '/readyz', port: name });
        const { annotations } = one('Deployment').spec.template.metadata;
        expect(annotations['prometheus.io/port']).toBe(String(containerPort));
    });

    it('should let brokers announce themselves to the page, and KEDA ask it', () => {
        const { metadata, spec } = VIEW.spec.template;
        const [{ args, ports }] = spec.containers;
        const [{ port }] = VIEW_SERVICE.spec.ports;
        expect(argument(SIDECAR, '--selector')).toContain(metadata.labels.imqueue);
        expect(metadata.labels).toMatchObject(VIEW.spec.selector.matchLabels);
        expect(metadata.labels).toMatchObject(VIEW_SERVICE.spec.selector);
        expect(args.at(-1)).toBe(`0.0.0.0:${ports[0].containerPort}`);

        const { url, valueLocation } = SCALED.spec.triggers[0].metadata;
        const address = `http://${VIEW_SERVICE.metadata.name}.default.svc:${port}`;
        expect(url).toBe(`${address}/queues.json?queue=${valueLocation}`);
    });

    it('should end the sidecar after Redis, and give drain its time', () => {
        expect(SIDECAR.restartPolicy).toBe('Always');
        for (const { containers, terminationGracePeriodSeconds } of PODS) {
            const { command } = containers[0].lifecycle.preStop.exec;
            const timeout = Number(command.at(command.indexOf('--timeout') + 1));
            expect(timeout).toBeLessThan(terminationGracePeriodSeconds);
        }
    });

    it('should be admitted where Pod Security is "restricted"', () => {
        for (const { securityContext } of PODS) {
            expect(securityContext).toMatchObject({
                runAsNonRoot: true,
                seccompProfile: { type: 'RuntimeDefault' },
            });
        }
        for (const { securityContext } of CONTAINERS) {
            expect(securityContext).toMatchObject({
                allowPrivilegeEscalation: false,
                capabilities: { drop: ['ALL'] },
            });
        }
    });

    it('should load modules from their folder in the image', () => {
        const [, folder] = /^COPY --from=build .*\.so (\S+)$/m.exec(DOCKERFILE);
        const services = [
            COMPOSE.services.redis.command,
            one('StatefulSet').spec.template.spec.containers[0].args,
        ];
        for (const args of services) {
            expect(args.at(args.indexOf('--loadmodule') + 1)).toMatch(folder);
        }
    });

    it('should copy all sources that the build needs, and no missing ones', () => {
        const context = mkdtempSync(join(tmpdir(), 'imqueue-context-'));
        const ignored = read('Dockerfile.dockerignore').split('\n');
        const copied = [...DOCKERFILE.matchAll(/^COPY ((?!--from).*) \S+$/gm)].flatMap(
            ([, sources]) => sources.split(' '),
        );
        try {
            for (const source of copied) {
                expect(ignored).toContain(`!${source}`);
                cpSync(join(root, source), join(context, source), { recursive: true });
            }
            // Fails if the manifest of a crate names a missing file.
            execFileSync('cargo', ['metadata', '--format-version', '1', '--no-deps', '--offline'], {
                cwd: context,
                stdio: ['ignore', 'ignore', 'inherit'],
            });
            const [, script] = /^RUN node (\S+)$/m.exec(DOCKERFILE);
            expect(existsSync(join(context, script))).toBe(true);
        } finally {
            rmSync(context, { recursive: true });
        }
    });
});

describeModules('the sidecar of the examples', () => {
    it('should understand its arguments', () => {
        const check = () =>
            execFileSync(modulePath('imq-announcer'), [...SIDECAR.args, '--print-config']);
        // An unknown argument makes it exit with code 2.
        expect(check).not.toThrow();
    });
});

describeHosts('the examples, when they are run', () => {
    const fixture = createFixture(3);
    let service;

    afterEach(() => service?.kill());

    it.each(WORKLOADS.map(({ kind, spec }) => [kind, spec.template.spec.containers[0]]))(
        'should move the messages of a pod before it ends: %s',
        async (kind, redis) => {
            const pod = await fixture.kubernetes(3, [1, 2]);
            const env = {
                ...process.env,
                ...Object.fromEntries(redis.env.map(({ name }) => [name, 'secret'])),
            };
            const run = (host, [file, ...args]) => {
                const program = file.startsWith('/imqueue/') ? modulePath(basename(file)) : file;
                const [command, ...rest] = [...fixture.lan.within(host), program, ...args];
                return execFileSync(command, rest, { encoding: 'utf8', env });
            };
            for (const host of [1, 2]) {
                const broker = await fixture.redis(host, { ...pod, ...server(redis.args) });
                if (kind === 'Deployment') {
                    const sidecar = await fixture.sidecar(host, [SIDECAR.args[0]], {
                        ...pod,
                        env: { ...env, ...pod.env },
                    });
                    await sidecar.logged(/announced at/);
                } else {
                    await broker.logged('announced at');
                }
            }
            expect(run(1, redis.readinessProbe.exec.command)).toBe('PONG\n');
            run(1, ['redis-cli', 'lpush', 'imq:A', 'message']);

            run(1, redis.lifecycle.preStop.exec.command);
            expect(run(1, ['redis-cli', 'llen', 'imq:A'])).toBe('0\n');
            expect(run(2, ['redis-cli', 'llen', 'imq:A'])).toBe('1\n');
        },
        DRAIN_MS,
    );

    it('should print which brokers join and leave: the service of compose', async () => {
        const { redis, service: example } = COMPOSE.services;
        service = new LoggedProcess(example.command, {
            within: [...fixture.lan.within(1), 'env', '-C', root],
        });
        await service.logged(/^listening$/);

        const broker = await fixture.redis(2, server(redis.command));
        await service.logged(/^joined 10\.77\.0\.2:6379$/);
        broker.signal('SIGTERM');
        await service.logged(/^left 10\.77\.0\.2:6379$/);
        service.signal('SIGTERM');
        expect(await service.exited).toEqual({ code: 0, signal: null });
    });
});

/** Options to start the Redis of an example in a temporary directory. */
function server([program, ...args]) {
    const config = args.map(text => text.replace(/^\$\(\w+\)$/, 'secret'));
    const [, module] = ['--dir', '--loadmodule'].map(name => {
        const place = config.indexOf(name);
        return place < 0 ? null : config.splice(place, 2)[1];
    });
    return { config, module: module && basename(module), server: program };
}

function container(wanted) {
    return CONTAINERS.find(({ name }) => name === wanted);
}

function argument({ args }, name) {
    return args[args.indexOf(name) + 1];
}

function one(kind) {
    return KUBERNETES.find(document => document.kind === kind);
}

/** Read as YAML 1.1, as Kubernetes does: `yes` without quotes is no text. */
function documents(file) {
    return parseAllDocuments(read(file), { version: '1.1' }).map(document => {
        const [problem] = [...document.errors, ...document.warnings];
        if (problem) {
            throw problem;
        }
        return document.toJS();
    });
}

function read(file) {
    return readFileSync(join(root, 'examples', file), 'utf8');
}
