'use strict';

// Checks what the chart renders, without a cluster. release/kubernetes/ tests installs and
// upgrades.

const { execFileSync } = require('node:child_process');
const { cpSync, readFileSync, writeFileSync } = require('node:fs');
const { join } = require('node:path');
const { parse } = require('yaml');

const { version } = require('../../../package.json');
const { findServer } = require('../../../lib/testing/find-server.js');
const { expectLocked } = require('../../support/access.js');
const { modulePath } = require('../../support/broker.js');
const { LoggedProcess } = require('../../support/logged-process.js');
const { freePort } = require('../../support/ports.js');
const { readSource } = require('../../support/repository.js');
const { noProgram, skipIf } = require('../../support/skip-if.js');
const { CHART, helm, newFolder, ofKind, render } = require('./helm.js');

const it = skipIf(noProgram('helm'), test);

const readChartFile = name => readFileSync(join(CHART, name), 'utf8');

const SWITCHES = [
    'alerts.enabled=true',
    'announcer.mode=module',
    'autoscaling.enabled=false',
    'dashboard.enabled=true',
    'networkPolicy.enabled=true,networkPolicy.monitoringFrom[0].ipBlock.cidr=10.0.0.0/8',
    'persistence.enabled=false',
    'podMonitor.enabled=true',
    'redis.image=valkey/valkey:9.1',
    'serviceNamespaces={apps,no,brokers}',
    'tls.enabled=true,tls.existingSecret=tls,tls.serverName=brokers',
];
const ALL = SWITCHES.join();
const PAIRS = SWITCHES.flatMap((one, index) =>
    SWITCHES.slice(index + 1).map(other => `${one},${other}`),
);

/** Copies the chart to `folder` and changes its version. */
function copyChart(folder, chartVersion) {
    const metadata = { ...parse(readChartFile('Chart.yaml')), version: chartVersion };

    cpSync(CHART, folder, { recursive: true });
    writeFileSync(join(folder, 'Chart.yaml'), JSON.stringify(metadata));
    return folder;
}

const podsOf = objects => [
    ...ofKind(objects, 'Pod'),
    ...objects.flatMap(({ spec }) => spec?.template ?? []),
];
const containersOf = ({ spec }) => [...(spec.initContainers ?? []), ...spec.containers];
const names = list => list.map(({ name }) => name);
const named = (list, wanted) => list.find(({ name }) => name === wanted);
const brokersOf = objects => objects.find(({ spec }) => spec?.template?.spec.serviceAccountName);
const idsOf = objects =>
    objects.map(({ kind, metadata }) => `${kind} ${metadata.namespace}/${metadata.name}`);

/** Returns how many of `pods` each selector in `objects` matches. */
function countSelected(objects, pods) {
    return objects
        .flatMap(({ spec }) => spec?.selector ?? spec?.podSelector ?? [])
        .map(selector => Object.entries(selector.matchLabels ?? selector))
        .map(
            labels =>
                pods.filter(({ metadata }) =>
                    labels.every(([key, value]) => metadata.labels[key] === value),
                ).length,
        );
}

it.each([
    ['the default values', ''],
    ['every feature enabled', ALL],
])('passes helm lint with %s', (_, values) => {
    helm(values, 'lint', CHART, '--strict');
});

it.each(['', ...SWITCHES, ...PAIRS, ALL])(
    'renders a signed, restricted fleet with values %j',
    values => {
        const objects = render(values);
        const pods = podsOf(objects);

        expect(countSelected(objects, pods)).not.toContain(0);
        for (const pod of pods) {
            expect(pod.spec.securityContext.runAsNonRoot).toBe(true);
            for (const { resources, securityContext } of containersOf(pod)) {
                const amounts = { cpu: expect.anything(), memory: expect.anything() };

                expect(resources).toEqual({ limits: amounts, requests: amounts });
                expect(securityContext.allowPrivilegeEscalation).toBe(false);
            }
            // The `prepare` container only copies files, so it has no environment variables.
            for (const { env, name } of containersOf(pod).filter(item => item.name !== 'prepare')) {
                expect(names(env).includes('IMQ_FLEET_KEY_FILE')).toBe(name !== 'dashboard');
                expect(names(env).some(item => item.endsWith('_TLS'))).toBe(values.includes('tls'));
            }
        }
        for (const { spec } of objects.filter(object => object.spec?.template)) {
            const claims = spec.volumeClaimTemplates?.map(({ metadata }) => metadata) ?? [];
            const mounts = containersOf(spec.template).flatMap(item => item.volumeMounts ?? []);

            expect(new Set(names(mounts))).toEqual(
                new Set(names([...(spec.template.spec.volumes ?? []), ...claims])),
            );
            // Otherwise, every rollback or Argo CD sync would override the autoscaler.
            expect(spec.replicas).toBeUndefined();
        }
    },
);

it('applies labels, the priority class and image digests', () => {
    const objects = render(
        `${ALL},commonLabels.team=a,podLabels.tier=b,priorityClassName=high,image.digests.imqueue-cli=sha256:1`,
    );
    const images = podsOf(objects)
        .flatMap(containersOf)
        .map(({ image }) => image);

    objects.forEach(({ metadata }) => expect(metadata.labels.team).toBe('a'));
    for (const pod of podsOf(objects)) {
        expect(pod).toMatchObject({
            metadata: { labels: { team: 'a', tier: 'b' } },
            spec: { priorityClassName: 'high' },
        });
    }
    expect(images).toContain(`team/imqueue-cli:${version}@sha256:1`);
});

it('gives each broker a volume with an append-only file by default', () => {
    const objects = render('');
    const { kind, spec } = brokersOf(objects);
    const [redis] = spec.template.spec.containers;

    expect(kind).toBe('StatefulSet');
    expect(spec.volumeClaimTemplates).toMatchObject([{ metadata: { name: 'data' } }]);
    // An empty class name would turn off the cluster's default class.
    expect(spec.volumeClaimTemplates[0].spec).not.toHaveProperty('storageClassName');
    expect(redis.volumeMounts).toContainEqual({ mountPath: '/data', name: 'data' });
    expect(redis.command[2]).toContain('--dir /data --appendonly yes');
    expect(ofKind(objects, 'HorizontalPodAutoscaler')[0].spec.scaleTargetRef.kind).toBe(kind);
});

it.each(['docs/brokers.md', 'deploy/helm/imqueue-fleet/README.md'])(
    'needs no StorageClass with the opt-out in %s',
    page => {
        const text = readSource(page);
        const [, flag] = /StorageClass.* add `(--set [^`]+)`/.exec(text);
        const { kind, spec } = brokersOf(render('', 'fleet', { flags: flag.split(' ') }));

        expect(kind).toBe('Deployment');
        expect(JSON.stringify(spec)).not.toMatch(/VolumeClaim|appendonly/i);
    },
);

it('allows enough connections for 1,000 pods with 20 rpc clients each', () => {
    const [redis] = brokersOf(render('')).spec.template.spec.containers;

    expect(Number(/--maxclients (\d+)/.exec(redis.command[2])[1])).toBeGreaterThan(23_000);
});

it('requires a Redis password, and keeps it out of `ps`', async () => {
    const [{ command }] = brokersOf(render('dashboard.enabled=true')).spec.template.spec.containers;
    const [port, password] = [await freePort(), `chart-secret-${process.pid}`];
    const line = command.map(word =>
        word
            .replace(/.*exec redis-server/, `exec ${findServer()}`)
            .replace('--dir /data', `--dir ${newFolder()}`),
    );
    const redis = new LoggedProcess([...line, '--bind', '127.0.0.1', '--port', String(port)], {
        env: { DASHBOARD_PASSWORD: password, REDISCLI_AUTH: password },
    });

    try {
        await redis.logged('Ready to accept connections');
        await expectLocked({ port }, password);
    } finally {
        await redis.close();
    }
});

it('limits the dashboard to its user from users.acl', () => {
    const objects = render('dashboard.enabled=true');
    const [, rules] = /DASHBOARD_PASSWORD (.*)/.exec(readSource('deploy/users.acl'));
    const redis = brokersOf(objects).spec.template.spec;
    const dashboard = ofKind(objects, 'Deployment')[0].spec.template.spec;

    expect(redis.containers[0].command[2].replaceAll("'", '')).toContain(`${rules} --`);
    expect(JSON.stringify(dashboard).match(/"key":"[^"]*"/g)).toEqual([
        '"key":"dashboard-password"',
    ]);
});

it.each([
    ['is empty', '', ''],
    ['has no trailing slash', 'https://git.example/fleet', 'https://git.example/fleet/'],
    ['has a trailing slash', 'https://git.example/fleet/', 'https://git.example/fleet/'],
])('links each alert to the runbook when runbookBaseUrl %s', (_, runbookBaseUrl, prefix) => {
    const objects = render(`alerts.enabled=true,alerts.runbookBaseUrl=${runbookBaseUrl}`);
    const rules = ofKind(objects, 'PrometheusRule')[0].spec.groups.flatMap(group => group.rules);

    expect(rules.map(rule => rule.annotations.runbook_url)).toEqual(
        rules.map(rule => `${prefix}docs/troubleshooting.md#${rule.alert.toLowerCase()}`),
    );
});

it('links to the runbook of its own version, as the release workflow packages it', () => {
    const { steps } = parse(readSource('.github/workflows/release.yml')).jobs.pack;
    const { run } = steps.find(step => step.name === 'Package the chart');
    const env = { ...process.env, GITHUB_REF_NAME: 'v1', REPOSITORY_URL: 'https://git.example/a' };
    const cwd = newFolder();

    cpSync(CHART, join(cwd, 'deploy/helm/imqueue-fleet'), { recursive: true });
    execFileSync('bash', ['-ec', run], { cwd, env });
    const chart = join(cwd, `imqueue-fleet-${version}.tgz`);

    expect(JSON.stringify(render('alerts.enabled=true', 'fleet', { chart }))).toContain(
        '"https://git.example/a/blob/v1/docs/troubleshooting.md#imqueuenobrokers"',
    );
});

it('sets the threshold of each alert that has one', () => {
    const thresholds = { CallsFailing: 0.25, HandlersFailing: 0.5, TooFewBrokers: 4 };
    const values = Object.entries(thresholds).map(
        ([name, value]) => `alerts.thresholds.Imqueue${name}=${value}`,
    );
    const [{ spec }] = ofKind(render(`alerts.enabled=true,${values}`), 'PrometheusRule');
    const exprOf = name => spec.groups[0].rules.find(rule => rule.alert === `Imqueue${name}`).expr;

    expect(Object.keys(thresholds).map(name => /[<>] \S+$/.exec(exprOf(name))[0])).toEqual([
        '> 0.25',
        '> 0.5',
        '< 4',
    ]);
    // The default share must be gone, even from a rule that has a second number.
    expect(exprOf('HandlersFailing')).not.toContain('> 0.1');
});

it('lets Prometheus and the documented ScaledObject reach their ports', () => {
    const objects = render(
        'podMonitor.enabled=true,networkPolicy.enabled=true,networkPolicy.monitoringFrom[0].ipBlock.cidr=10.0.0.0/8',
    );
    const page = readSource('docs/overload.md');
    const [trigger] = parse(/```yaml\n(apiVersion: keda.*?)```/s.exec(page)[1]).spec.triggers;
    const { hostname, port } = new URL(trigger.metadata.url);
    const service = ofKind(objects, 'Service').find(
        ({ metadata }) => hostname === `${metadata.name}.default.svc`,
    );
    const [monitor] = ofKind(objects, 'PodMonitor');
    const [policy] = ofKind(objects, 'NetworkPolicy');
    const [{ port: portName }] = monitor.spec.podMetricsEndpoints;
    const pods = [brokersOf(objects), ...ofKind(objects, 'Deployment')].map(
        ({ spec }) => spec.template,
    );
    const [sidecarPort, dashboardPort] = pods.map(
        pod =>
            named(
                containersOf(pod).flatMap(({ ports }) => ports ?? []),
                portName,
            ).containerPort,
    );

    expect(countSelected([monitor, policy, service], pods)).toEqual([2, 2, 1]);
    expect([Number(port), service.spec.ports[0].port]).toEqual([dashboardPort, dashboardPort]);
    expect(policy.spec.ingress[1].ports.map(rule => rule.port)).toEqual([
        sidecarPort,
        dashboardPort,
    ]);
});

it('keeps two releases from colliding', () => {
    const [blue, green] = [render(ALL, 'blue'), render(ALL, 'green')];
    const ids = idsOf([...blue, ...green]);
    const rules = ofKind(blue, 'PrometheusRule')[0].spec.groups.flatMap(group => group.rules);

    expect(ids).toEqual([...new Set(ids)]);
    expect(new Set(countSelected(blue, podsOf(green)))).toEqual(new Set([0]));
    // Only the metrics from the user's own pods are left unrestricted.
    for (const [selector] of rules.flatMap(({ expr }) => [
        ...expr.matchAll(/\bimq\w+(\{.*?\})?/g),
    ])) {
        expect(selector.includes('{job="brokers/blue"')).toBe(!selector.includes('_manager_'));
    }
});

it('keeps two fleets in one parent chart from colliding', () => {
    const chart = newFolder();
    const aliases = ['blue', 'green'];
    const dependencies = aliases.map(alias => ({ alias, name: 'imqueue-fleet', version }));
    const values = aliases.map(
        alias =>
            `${alias}.fullnameOverride=${alias},${alias}.image.registry=team,${alias}.auth.existingSecret=${alias}`,
    );

    copyChart(join(chart, 'charts/imqueue-fleet'), version);
    writeFileSync(
        join(chart, 'Chart.yaml'),
        JSON.stringify({ apiVersion: 'v2', dependencies, name: 'shop', version }),
    );
    const objects = render(values.join(), 'shop', { chart });
    const brokers = podsOf(ofKind(objects, 'StatefulSet'));

    expect(idsOf(objects)).toEqual([...new Set(idsOf(objects))]);
    expect(new Set(countSelected(objects, brokers))).toEqual(new Set([1]));
    expect(brokers.map(({ metadata }) => metadata.labels['imqueue-fleet'])).toEqual(aliases);
});

it.each([
    ['fullnameOverride=queues', 'queues', 'imqueue-fleet'],
    ['nameOverride=queues', 'shop-queues', 'queues'],
])('renames every object and reference with %s', (override, fullname, label) => {
    const withoutLabels = objects =>
        JSON.stringify(objects, (key, value) =>
            /^(app.kubernetes.io|imqueue-fleet)\//.test(key) ? undefined : value,
        );
    const objects = render(`${ALL},${override}`, 'shop');

    expect(withoutLabels(objects)).toBe(withoutLabels(render(ALL, fullname)));
    expect(countSelected(objects, podsOf(objects))).not.toContain(0);
    expect(brokersOf(objects).spec.selector.matchLabels).toMatchObject({
        'app.kubernetes.io/instance': 'shop',
        'app.kubernetes.io/name': label,
    });
});

describe('the standard labels', () => {
    const selectorsOf = objects => objects.map(({ spec }) => spec?.selector ?? spec?.podSelector);
    let chart;

    beforeAll(() => {
        chart = copyChart(newFolder(), '9.0.0+build');
    });

    it('are set on every object', () => {
        for (const { metadata } of render(`${ALL},image.tag=v9@sha256:1`, 'fleet', { chart })) {
            expect(metadata.labels).toMatchObject({
                'app.kubernetes.io/managed-by': 'Helm',
                'app.kubernetes.io/version': 'v9_sha256_1',
                'helm.sh/chart': 'imqueue-fleet-9.0.0_build',
            });
        }
    });

    it("don't change any selector in an upgrade", () => {
        const upgraded = render(`${ALL},image.tag=v9`, 'fleet', { chart });

        expect(selectorsOf(upgraded)).toEqual(selectorsOf(render(ALL)));
        expect(JSON.stringify(selectorsOf(upgraded))).not.toContain('managed-by');
    });

    it.each([
        ['the default values', ''],
        ['every feature enabled', ALL],
    ])("don't restart brokers when the chart version changes, with %s", (_, values) => {
        expect(brokersOf(render(values, 'fleet', { chart })).spec).toEqual(
            brokersOf(render(values)).spec,
        );
    });
});

it('applies image.pullPolicy to every container', () => {
    const containers = podsOf(render(`${ALL},image.pullPolicy=Always`)).flatMap(containersOf);

    expect(new Set(containers.map(({ imagePullPolicy }) => imagePullPolicy))).toEqual(
        new Set(['Always']),
    );
});

it('reads existing Secrets by the configured key names', () => {
    const auth = ['password', 'secondPassword', 'keys', 'dashboardPassword'];
    const tls = ['certificate', 'privateKey', 'ca'];
    const values = [
        ...auth.map(name => `auth.keyNames.${name}=my-${name}`),
        ...tls.map(name => `tls.keyNames.${name}=my-${name}`),
    ];
    const volumesAndVariables = podsOf(render(`${ALL},${values}`)).map(pod => [
        pod.spec.volumes,
        containersOf(pod).map(({ env }) => env),
    ]);
    const keys = JSON.stringify(volumesAndVariables).match(/(?<="key":")[^"]*/g);

    expect(new Set(keys)).toEqual(new Set([...auth, ...tls].map(name => `my-${name}`)));
});

it.each([
    ['without persistence', 'persistence.enabled=false'],
    ['with persistence', ''],
])('sets minReadySeconds on the brokers %s', (_, values) => {
    expect(brokersOf(render(`minReadySeconds=35,${values}`)).spec.minReadySeconds).toBe(35);
});

it('annotates the ServiceAccount', () => {
    const [account] = ofKind(render('serviceAccount.annotations.role=brokers'), 'ServiceAccount');

    expect(account.metadata.annotations).toEqual({ role: 'brokers' });
});

it.each([
    ['enabled=true', [{ maxUnavailable: 1 }]],
    ['enabled=false', []],
    ['maxUnavailable=0', [{ maxUnavailable: 0 }]],
    ['maxUnavailable=2,autoscaling.minReplicas=5', [{ maxUnavailable: 2 }]],
    ['maxUnavailable=25%', [{ maxUnavailable: '25%' }]],
    ['unhealthyPodEvictionPolicy=AlwaysAllow', [{ unhealthyPodEvictionPolicy: 'AlwaysAllow' }]],
])('renders podDisruptionBudget.%s', (values, specs) => {
    const budgets = ofKind(render(`podDisruptionBudget.${values}`), 'PodDisruptionBudget');

    expect(budgets.map(({ spec }) => spec)).toMatchObject(specs);
});

describe('extras for the broker pods', () => {
    it('adds variables and mounts to Redis and every sidecar', () => {
        const values = [
            'extraEnv[0].name=IMQ_ANNOUNCER_LOG_FORMAT,extraEnv[0].value=json',
            'extraVolumeMounts[0].name=files,extraVolumeMounts[0].mountPath=/files',
            'extraVolumes[0].name=files,extraVolumes[0].configMap.name=mine',
        ];
        const { template } = brokersOf(render(`serviceNamespaces={apps},${values}`)).spec;

        expect(template.spec.volumes).toContainEqual({
            configMap: { name: 'mine' },
            name: 'files',
        });
        for (const name of ['redis', 'announcer', 'announcer-1']) {
            const { env, volumeMounts } = named(containersOf(template), name);

            expect(env).toContainEqual({ name: 'IMQ_ANNOUNCER_LOG_FORMAT', value: 'json' });
            expect(volumeMounts).toContainEqual({ mountPath: '/files', name: 'files' });
        }
    });

    it('runs init containers before the sidecar, keeping their securityContext', () => {
        const proxy = { image: 'proxy', name: 'proxy', securityContext: { runAsUser: 1337 } };
        const flags = [`--set-json=extraInitContainers=${JSON.stringify([proxy])}`];
        const { initContainers } = brokersOf(render('', 'fleet', { flags })).spec.template.spec;

        expect(names(initContainers)).toEqual(['prepare', 'proxy', 'announcer']);
        expect(initContainers[1]).toEqual(proxy);
    });

    it("locks down the README's exporter, and lets Prometheus scrape it", () => {
        const { extraContainers } = parse(
            /```yaml\n([^`]+)```/.exec(readChartFile('README.md'))[1],
        );
        const flags = [`--set-json=extraContainers=${JSON.stringify(extraContainers)}`];
        const objects = render(ALL, 'fleet', { flags });
        const [redis, exporter] = brokersOf(objects).spec.template.spec.containers;
        const [{ spec: monitor }] = ofKind(objects, 'PodMonitor');
        const [{ spec: policy }] = ofKind(objects, 'NetworkPolicy');

        expect(exporter).toEqual({ ...extraContainers[0], securityContext: redis.securityContext });
        expect(monitor.podMetricsEndpoints).toContainEqual({ port: 'metrics' });
        expect(policy.ingress[1].ports).toContainEqual({ port: 'metrics', protocol: 'TCP' });
    });
});

it('cleans up every hook after it runs', () => {
    const hooks = render(ALL).filter(({ metadata }) => metadata.annotations?.['helm.sh/hook']);

    expect(hooks).toHaveLength(2);
    for (const { metadata, spec } of hooks) {
        const policies = metadata.annotations['helm.sh/hook-delete-policy'].split(',');

        expect(policies).toContain('hook-succeeded');
        expect(policies.includes('hook-failed') || spec.ttlSecondsAfterFinished > 0).toBe(true);
    }
});

it('only lets brokers list and watch pods, in their own and the service namespaces', () => {
    const rules = [{ apiGroups: [''], resources: ['pods'], verbs: ['list', 'watch'] }];

    expect(ofKind(render(ALL), 'Role')).toMatchObject(
        ['brokers', 'apps', 'no'].map(namespace => ({ metadata: { namespace }, rules })),
    );
});

it('runs this version of the sidecar, with valid arguments', () => {
    const sidecar = podsOf(render(''))
        .flatMap(containersOf)
        .find(({ name }) => name === 'announcer');

    expect(sidecar.image).toBe(`team/imq-announcer:${version}`);
    execFileSync(modulePath('imq-announcer'), [...sidecar.args, '--print-config']);
});
