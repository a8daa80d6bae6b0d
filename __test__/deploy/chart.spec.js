'use strict';

// The chart without a cluster. The project `kubernetes` runs it, and tests its upgrades.

const { execFileSync } = require('node:child_process');
const { readFileSync } = require('node:fs');
const { join } = require('node:path');
const { parseAllDocuments } = require('yaml');

const { version } = require('../../package.json');
const { modulePath } = require('../helpers/broker.js');
const { ROOT } = require('../helpers/run-node.js');

const CHART = join(ROOT, 'deploy/helm/imqueue-fleet');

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
    const args = [...command, CHART, '--kube-version=1.30.0', '--namespace=brokers'];
    const set = `--set=image.registry=team,auth.existingSecret=auth,${values}`;

    return execFileSync('helm', [...args, set], { encoding: 'utf8', stdio: 'pipe' });
}

/** Reads YAML 1.1, as Kubernetes does: there, `no` without quotes is a boolean. */
function render(values, release = 'fleet') {
    return parseAllDocuments(helm(values, 'template', release), { version: '1.1' }).map(
        document => {
            expect(document.errors).toEqual([]);
            return document.toJS();
        },
    );
}

const ofKind = (objects, kind) => objects.filter(object => object.kind === kind);
const podsOf = objects => [
    ...ofKind(objects, 'Pod'),
    ...objects.flatMap(({ spec }) => spec?.template ?? []),
];
const containersOf = ({ spec }) => [...(spec.initContainers ?? []), ...spec.containers];
const names = list => list.map(({ name }) => name);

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
    helm(values, 'lint', '--strict');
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
            for (const { env, name } of containersOf(pod).filter(it => it.name !== 'prepare')) {
                expect(names(env).includes('IMQ_FLEET_KEY_FILE')).toBe(name !== 'dashboard');
                expect(names(env).some(it => it.endsWith('_TLS'))).toBe(values.includes('tls'));
            }
        }
        for (const { spec } of objects.filter(object => object.spec?.template)) {
            const claims = spec.volumeClaimTemplates?.map(({ metadata }) => metadata) ?? [];
            const mounts = containersOf(spec.template).flatMap(it => it.volumeMounts ?? []);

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

it('keeps two releases apart', () => {
    const [blue, green] = [render(ALL, 'blue'), render(ALL, 'green')];
    const ids = [...blue, ...green].map(
        ({ kind, metadata }) => `${kind} ${metadata.namespace}/${metadata.name}`,
    );
    const rules = ofKind(blue, 'PrometheusRule')[0].spec.groups.flatMap(group => group.rules);

    expect(ids).toEqual([...new Set(ids)]);
    expect(new Set(countSelected(blue, podsOf(green)))).toEqual(new Set([0]));
    rules.forEach(({ expr }) => expect(expr).toContain('{job="brokers/blue"'));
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
    ['auth.existingSecret=', 'Set auth.existingSecret'],
    ['autoscaling.minReplicas=1', 'minReplicas'],
    ['autoscaling.minReplicas=11', 'maxReplicas (10)'],
    ['autoscaling.minReplicas=2', 'at most 44'],
    ['autoscaling.targetMillicores=1000', 'targetMillicores'],
    ['drainTimeout=5', 'drainTimeout'],
    ['image.registry=', 'Set image.registry'],
    ['networkPolicy.enabled=true,alerts.enabled=true', 'monitoringFrom'],
    ['persistance.enabled=true', 'persistance'],
    ['persistence.enabled=true,redis.maxmemory=2gb', 'persistence.size'],
    ['redis.image=redis:6.2', 'Redis 7'],
    ['redis.maxmemory=64gb', 'drainTimeout'],
    ['redis.image=redis:8-alpine', 'glibc'],
    ['redis.maxmemory=1Gi', 'maxmemory'],
    ['redis.maxmemory=1mb', 'at least 64mb'],
    ['serviceNamespaces={Apps}', 'serviceNamespaces'],
    ['tls.enabled=true', 'tls.existingSecret'],
])('refuses %s', (values, named) => {
    expect(() => render(values)).toThrow(
        expect.objectContaining({ stderr: expect.stringContaining(named) }),
    );
});

it('refuses a release name that is too long for a StatefulSet', () => {
    expect(() => render('', 'x'.repeat(41))).toThrow('at most 40');
});
