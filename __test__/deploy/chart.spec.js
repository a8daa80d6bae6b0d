'use strict';

// The chart without a cluster. The project `kubernetes` runs it, and tests its upgrades.

const { execFileSync } = require('node:child_process');
const { join } = require('node:path');
const { parseAllDocuments } = require('yaml');

const { version } = require('../../package.json');
const { modulePath } = require('../helpers/broker.js');
const { ROOT } = require('../helpers/run-node.js');

const CHART = join(ROOT, 'deploy/helm/imqueue-fleet');

const SWITCHES = [
    'alerts.enabled=true',
    'announcer=module',
    'dashboard.enabled=true',
    'networkPolicy.enabled=true',
    'persistence.enabled=true',
    'persistence.migrate=true',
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
    return execFileSync('helm', [...args, `--set=auth.existingSecret=auth,${values}`], {
        encoding: 'utf8',
        stdio: 'pipe',
    });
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
            expect(pod.metadata.labels['imqueue-fleet']).toBe('fleet');
            expect(pod.spec.securityContext.runAsNonRoot).toBe(true);
            for (const { env, securityContext, volumeMounts } of containersOf(pod)) {
                expect(names(env)).toContain('IMQ_FLEET_KEY_FILE');
                expect(names(env).some(name => name.endsWith('_TLS'))).toBe(values.includes('tls'));
                expect(names(volumeMounts)).toContain('imqueue');
                expect(securityContext.allowPrivilegeEscalation).toBe(false);
            }
        }
        for (const { spec } of objects.filter(object => object.spec?.template)) {
            const claims = spec.volumeClaimTemplates?.map(({ metadata }) => metadata) ?? [];
            const mounts = containersOf(spec.template).flatMap(({ volumeMounts }) => volumeMounts);

            expect(new Set(names(mounts))).toEqual(
                new Set(names([...spec.template.spec.volumes, ...claims])),
            );
            // Each sync of Argo CD would undo what the autoscaler did.
            expect(spec.replicas).toBeUndefined();
        }
    },
);

it.each([
    'enabled=true',
    'alerts.enabled=true,alerts.labels=null,podMonitor.labels=null,podAnnotations=null',
    'podAnnotations.kubectl\\.kubernetes\\.io/default-container=announcer',
    'redis.image=alpine-team/redis:7',
])('accepts %s', values => {
    render(values);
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
    const sidecar = podsOf(render('image.registry=team'))
        .flatMap(containersOf)
        .find(({ name }) => name === 'announcer');

    expect(sidecar.image).toBe(`team/imq-announcer:${version}`);
    execFileSync(modulePath('imq-announcer'), [...sidecar.args, '--print-config']);
});

it.each([
    ['announcer=promoter', 'announcer'],
    ['auth.existingSecret=', 'Set auth.existingSecret'],
    ['auth.rotation=add', 'auth.rotation'],
    ['autoscaling.minReplicas=1', 'minReplicas'],
    ['autoscaling.minReplicas=11', 'maxReplicas (10)'],
    ['drainTimeout=5', 'drainTimeout'],
    ['persistance.enabled=true', 'persistance'],
    ['persistence.enabled=true,redis.maxmemory=2gb', 'persistence.size'],
    ['redis.cpu=fast', 'cpu'],
    ['redis.cpu=0.0', 'cpu'],
    ['redis.image=redis:5', '6.2'],
    ['redis.maxmemory=64gb', 'drainTimeout'],
    ['redis.image=redis:8-alpine', 'glibc'],
    ['redis.maxmemory=1Gi', 'maxmemory'],
    ['redis.maxmemory=1mb', 'at least 32mb'],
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
