'use strict';

// Chart tests that need no cluster. The `kubernetes` project tests installs and upgrades.

const { execFileSync, spawnSync } = require('node:child_process');
const { cpSync, mkdtempSync, readFileSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { parse, parseAllDocuments } = require('yaml');

const { version } = require('../../package.json');
const { findServer } = require('../../lib/testing/find-server.js');
const { expectLocked } = require('../helpers/access.js');
const { modulePath } = require('../helpers/broker.js');
const { LoggedProcess } = require('../helpers/logged-process.js');
const { freePort } = require('../helpers/ports.js');
const { ROOT } = require('../helpers/run-node.js');
const { noProgram, skipIf } = require('../helpers/skip-if.js');

const it = skipIf(noProgram('helm'), test);

const CHART = join(ROOT, 'deploy/helm/imqueue-fleet');

const readChartFile = name => readFileSync(join(CHART, name), 'utf8');

const SWITCHES = [
    'alerts.enabled=true',
    'announcer.mode=module',
    'autoscaling.enabled=false',
    'dashboard.enabled=true',
    'networkPolicy.enabled=true,networkPolicy.monitoringFrom[0].ipBlock.cidr=10.0.0.0/8',
    'persistence.enabled=true',
    'podMonitor.enabled=true',
    'redis.image=valkey/valkey:9.1',
    'serviceNamespaces={apps,no,brokers}',
    'tls.enabled=true,tls.existingSecret=tls,tls.serverName=brokers',
];
const ALL = SWITCHES.join();
const PAIRS = SWITCHES.flatMap((one, index) =>
    SWITCHES.slice(index + 1).map(other => `${one},${other}`),
);

function helm(values, ...command) {
    const args = [...command, '--kube-version=1.30.0', '--namespace=brokers'];
    const set = `--set=image.registry=team,auth.existingSecret=auth,${values}`;

    return execFileSync('helm', [...args, set], { encoding: 'utf8', stdio: 'pipe' });
}

/** Reads YAML 1.1, as Kubernetes does: there, `no` without quotes is a boolean. */
function render(values, release = 'fleet', { chart = CHART, flags = [] } = {}) {
    const manifests = helm(values, 'template', release, chart, ...flags);

    return parseAllDocuments(manifests, { version: '1.1' }).map(document => {
        expect(document.errors).toEqual([]);
        return document.toJS();
    });
}

/** Copies the chart into this folder, as another version of it. */
function copyChart(folder, chartVersion) {
    const metadata = { ...parse(readChartFile('Chart.yaml')), version: chartVersion };

    cpSync(CHART, folder, { recursive: true });
    writeFileSync(join(folder, 'Chart.yaml'), JSON.stringify(metadata));
    return folder;
}

const newFolder = () => mkdtempSync(join(tmpdir(), 'imqueue-chart-'));

const ofKind = (objects, kind) => objects.filter(object => object.kind === kind);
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

/** For each object with a selector, how many of these pods it selects. */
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

it.each(['', ALL])('passes helm lint with "%s"', values => {
    helm(values, 'lint', CHART, '--strict');
});

it.each(['', ...SWITCHES, ...PAIRS, ALL])(
    'renders a signed, restricted fleet with "%s"',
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
            // The init container only copies files, and has no variables.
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
            // A rollback, and each sync of Argo CD, would undo what the autoscaler did.
            expect(spec.replicas).toBeUndefined();
        }
    },
);

it.each([
    'enabled=true',
    'alerts.enabled=true,alerts.labels=null,podMonitor.labels=null,podAnnotations=null,podLabels=null,commonLabels=null',
    'podAnnotations.kubectl\\.kubernetes\\.io/default-container=announcer',
    'redis.image=alpine-team/redis:7',
    'redis.extraArgs={--maxmemory-clients,10%}',
    'redis.resources=null,announcer.resources=null,cli.resources.requests=null',
    'extraEnv=null,extraVolumes=null,extraVolumeMounts=null,extraContainers=null,extraInitContainers=null,alerts.enabled=true',
    'redis.resources.limits.memory=384Mi,redis.resources.requests.memory=0.375Gi',
    'redis.resources.limits.memory=470M',
    'redis.resources.limits.memory=1e9',
    'redis.resources.limits.memory=1073741824',
    'redis.resources.limits.cpu=0.2',
])('accepts %s', values => {
    render(values);
});

it('gives all pods the usual values', () => {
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

it('accepts more connections than 1,000 pods with 20 rpc clients each open', () => {
    const [redis] = brokersOf(render('')).spec.template.spec.containers;

    expect(Number(/--maxclients (\d+)/.exec(redis.command[2])[1])).toBeGreaterThan(23_000);
});

it('locks Redis, and keeps the password out of `ps`', async () => {
    const [{ command }] = brokersOf(render('dashboard.enabled=true')).spec.template.spec.containers;
    const [port, password] = [await freePort(), `chart-secret-${process.pid}`];
    const line = command.map(word => word.replace(/.*exec redis-server/, `exec ${findServer()}`));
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

it('gives the dashboard only the user of users.acl', () => {
    const objects = render('dashboard.enabled=true');
    const [, rules] = /DASHBOARD_PASSWORD (.*)/.exec(
        readFileSync(join(ROOT, 'deploy/users.acl'), 'utf8'),
    );
    const [redis, dashboard] = ofKind(objects, 'Deployment').map(({ spec }) => spec.template.spec);

    expect(redis.containers[0].command[2].replaceAll("'", '')).toContain(`${rules} --`);
    expect(JSON.stringify(dashboard).match(/"key":"[^"]*"/g)).toEqual([
        '"key":"dashboard-password"',
    ]);
});

it.each([
    ['', ''],
    ['https://git.example/fleet', 'https://git.example/fleet/'],
    ['https://git.example/fleet/', 'https://git.example/fleet/'],
])('links each alert to the runbook below "%s"', (runbookBaseUrl, prefix) => {
    const objects = render(`alerts.enabled=true,alerts.runbookBaseUrl=${runbookBaseUrl}`);
    const rules = ofKind(objects, 'PrometheusRule')[0].spec.groups.flatMap(group => group.rules);

    expect(rules.map(rule => rule.annotations.runbook_url)).toEqual(
        rules.map(rule => `${prefix}docs/troubleshooting.md#${rule.alert.toLowerCase()}`),
    );
});

it('keeps two releases apart', () => {
    const [blue, green] = [render(ALL, 'blue'), render(ALL, 'green')];
    const ids = idsOf([...blue, ...green]);
    const rules = ofKind(blue, 'PrometheusRule')[0].spec.groups.flatMap(group => group.rules);

    expect(ids).toEqual([...new Set(ids)]);
    expect(new Set(countSelected(blue, podsOf(green)))).toEqual(new Set([0]));
    rules.forEach(({ expr }) => expect(expr).toContain('{job="brokers/blue"'));
});

it('keeps two fleets of one parent chart apart', () => {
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
    const brokers = podsOf(ofKind(objects, 'Deployment'));

    expect(idsOf(objects)).toEqual([...new Set(idsOf(objects))]);
    expect(new Set(countSelected(objects, brokers))).toEqual(new Set([1]));
    expect(brokers.map(({ metadata }) => metadata.labels['imqueue-fleet'])).toEqual(aliases);
});

it.each([
    ['fullnameOverride=queues', 'queues', 'imqueue-fleet'],
    ['nameOverride=queues', 'shop-queues', 'queues'],
])('renames each object and each reference with %s', (override, fullname, label) => {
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

    it('are on each object', () => {
        for (const { metadata } of render(`${ALL},image.tag=v9@sha256:1`, 'fleet', { chart })) {
            expect(metadata.labels).toMatchObject({
                'app.kubernetes.io/managed-by': 'Helm',
                'app.kubernetes.io/version': 'v9_sha256_1',
                'helm.sh/chart': 'imqueue-fleet-9.0.0_build',
            });
        }
    });

    it('are in no selector', () => {
        const upgraded = render(`${ALL},image.tag=v9`, 'fleet', { chart });

        expect(selectorsOf(upgraded)).toEqual(selectorsOf(render(ALL)));
        expect(JSON.stringify(selectorsOf(upgraded))).not.toContain('managed-by');
    });

    it.each(['', ALL])('restart no broker for a new version of the chart, with "%s"', values => {
        expect(brokersOf(render(values, 'fleet', { chart })).spec).toEqual(
            brokersOf(render(values)).spec,
        );
    });
});

it('pulls each image by image.pullPolicy', () => {
    const containers = podsOf(render(`${ALL},image.pullPolicy=Always`)).flatMap(containersOf);

    expect(new Set(containers.map(({ imagePullPolicy }) => imagePullPolicy))).toEqual(
        new Set(['Always']),
    );
});

it('reads only the given keys of existing Secrets', () => {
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

it.each(['', 'persistence.enabled=true'])('waits for minReadySeconds, with "%s"', values => {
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

describe('additions to the pods of the brokers', () => {
    it('gives variables and mounts to Redis and to each sidecar', () => {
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

    it('starts init containers before the sidecar, with their own securityContext', () => {
        const proxy = { image: 'proxy', name: 'proxy', securityContext: { runAsUser: 1337 } };
        const flags = [`--set-json=extraInitContainers=${JSON.stringify([proxy])}`];
        const { initContainers } = brokersOf(render('', 'fleet', { flags })).spec.template.spec;

        expect(names(initContainers)).toEqual(['prepare', 'proxy', 'announcer']);
        expect(initContainers[1]).toEqual(proxy);
    });

    it('restricts the exporter of the README, and lets Prometheus scrape it', () => {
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

it('has no hook that stays after it has run', () => {
    const hooks = render(ALL).filter(({ metadata }) => metadata.annotations?.['helm.sh/hook']);

    expect(hooks).toHaveLength(2);
    for (const { metadata, spec } of hooks) {
        const policies = metadata.annotations['helm.sh/hook-delete-policy'].split(',');

        expect(policies).toContain('hook-succeeded');
        expect(policies.includes('hook-failed') || spec.ttlSecondsAfterFinished > 0).toBe(true);
    }
});

it.each([
    ['rejects a fleet that holds too much', [[55, 55, 55, 55]], 1, 'about 220 MiB'],
    ['assumes average usage for unresponsive brokers', [[55, 55, null, null]], 1, 'about 220 MiB'],
    ['retries if no broker is found or responds', [[], [null], [55, 55, 55, 55]], 1, '4 of 4'],
    ['uses the most complete attempt', [[55, 55, 55, null], []], 1, '3 of 4'],
    ['passes a fleet that fits', [[40, 40, 40, null]], 0, 'room for 163 MiB'],
    ['reports a skipped check if no broker responds', [[null, null, null, null]], 0, 'Skipped'],
    ['reports a skipped check if no broker is found', [[]], 0, 'Skipped'],
])('has a capacity hook that %s', (_, mebibytesByAttempt, exitCode, output) => {
    const [job] = ofKind(render('redis.maxmemory=64mb,autoscaling.maxReplicas=3'), 'Job');
    const [program, ...args] = job.spec.template.spec.containers[0].command;
    const cwd = newFolder();
    const replies = mebibytesByAttempt.map(sizes => ({
        brokers: sizes.map(size => ({ usedBytes: size && size * 2 ** 20 })),
    }));

    writeFileSync(join(cwd, 'replies.json'), JSON.stringify(replies));
    cpSync(join(__dirname, '../fixtures/scripted-cli.js'), join(cwd, 'lib/cli/index.js'));
    expect(spawnSync(program, args, { cwd, encoding: 'utf8' })).toMatchObject({
        status: exitCode,
        stdout: expect.stringContaining(output),
    });
});

it('lets brokers only list and watch pods, in the namespaces of services', () => {
    const rules = [{ apiGroups: [''], resources: ['pods'], verbs: ['list', 'watch'] }];

    expect(ofKind(render(ALL), 'Role')).toMatchObject(
        ['brokers', 'apps', 'no'].map(namespace => ({ metadata: { namespace }, rules })),
    );
});

it('runs the sidecar of this version, with arguments that it knows', () => {
    const sidecar = podsOf(render(''))
        .flatMap(containersOf)
        .find(({ name }) => name === 'announcer');

    expect(sidecar.image).toBe(`team/imq-announcer:${version}`);
    execFileSync(modulePath('imq-announcer'), [...sidecar.args, '--print-config']);
});

it.each([
    ['announcer.mode=promoter', 'mode'],
    [
        'announcer.resources.limits.memory=8Mi',
        'announcer.resources.requests.memory (16Mi) is above',
    ],
    ['auth.existingSecret=', 'Set auth.existingSecret'],
    ['auth.existingSecret=,auth.keyNames.keys=other', 'auth.keyNames needs auth.existingSecret'],
    ['auth.keyNames.dashboardPassword=password', 'its own key'],
    ['auth.keyNames.password=null', 'password'],
    ['autoscaling.minReplicas=1', 'minReplicas'],
    ['autoscaling.minReplicas=11', 'maxReplicas (10)'],
    ['autoscaling.minReplicas=2', 'at most 44'],
    ['autoscaling.targetMillicores=1000', 'targetMillicores'],
    ['cli.resources.requests.cpu=1', 'cli.resources.limits.cpu (500m)'],
    ['drainTimeout=5', 'drainTimeout'],
    ['extraContainers[0].name=exporter', 'image'],
    ['extraEnv[0].name=REDIS_BROADCAST_NAME', 'extraEnv contains REDIS_BROADCAST_NAME'],
    ['fullnameOverride=my.fleet', 'The name "my.fleet"'],
    ['image.pullPolicy=always', 'pullPolicy'],
    ['image.registry=', 'Set image.registry'],
    ['minReadySeconds=0', 'minReadySeconds'],
    ['networkPolicy.enabled=true,alerts.enabled=true', 'monitoringFrom'],
    ['persistance.enabled=true', 'persistance'],
    ['persistence.enabled=true,redis.maxmemory=2gb', 'persistence.size'],
    ['podDisruptionBudget.maxUnavailable=2', 'lets 2 of 3 brokers leave'],
    ['podDisruptionBudget.maxUnavailable=30%', 'lets 2 of 4 brokers leave'],
    ['redis.extraArgs={--maxmemory,1gb}', 'Set redis.maxmemory'],
    ['redis.image=redis:6.2', 'Redis 7'],
    ['redis.maxmemory=64gb', 'drainTimeout'],
    ['redis.image=redis:8-alpine', 'glibc'],
    ['redis.maxmemory=1Gi', 'maxmemory'],
    ['redis.maxmemory=1mb', 'at least 64mb'],
    [
        'redis.resources.limits.memory=128Mi',
        'is 128Mi. With a redis.maxmemory of 256mb, it must be at least 384Mi',
    ],
    ['redis.resources.limits.memory=400M', 'at least 384Mi'],
    ['redis.resources.limits.memory=512m', 'at least 384Mi'],
    ['redis.resources.limits.memory=500Mi,persistence.enabled=true', 'at least 512Mi'],
    ['redis.resources.limits.memory=100Mi,redis.maxmemory=64mb', 'at least 128Mi'],
    [
        'redis.resources.limits.memory=400Mi',
        'requests.memory (448Mi) is above redis.resources.limits.memory (400Mi)',
    ],
    [
        'redis.resources.requests.memory=1Gi',
        'requests.memory (1Gi) is above redis.resources.limits.memory (448Mi)',
    ],
    ['redis.resources.limits.cpu=100m', 'redis.resources.requests.cpu (200m) is above'],
    ['redis.resources.limits.memory=1gb', 'is "1gb". It must be a Kubernetes quantity'],
    ['serviceNamespaces={Apps}', 'serviceNamespaces'],
    ['tls.enabled=true', 'tls.existingSecret'],
])('refuses %s', (values, message) => {
    expect(() => render(values)).toThrow(
        expect.objectContaining({ stderr: expect.stringContaining(message) }),
    );
});

it('refuses a release name that is too long for a StatefulSet', () => {
    expect(() => render('', 'x'.repeat(41))).toThrow('at most 40');
});
