'use strict';

// The chart rejects invalid values when it renders, and its capacity hook rejects a release that's
// too small for the messages in the fleet.

const { spawnSync } = require('node:child_process');
const { cpSync, writeFileSync } = require('node:fs');
const { join } = require('node:path');

const { noProgram, skipIf } = require('../../support/skip-if.js');
const { newFolder, ofKind, render } = require('./helm.js');

const it = skipIf(noProgram('helm'), test);

it.each([
    'enabled=true',
    'alerts.enabled=true,alerts.labels=null,podMonitor.labels=null,podAnnotations=null,podLabels=null,commonLabels=null',
    'podAnnotations.kubectl\\.kubernetes\\.io/default-container=announcer',
    'redis.image=alpine-team/redis:7',
    'redis.extraArgs={--maxmemory-clients,10%}',
    'redis.resources=null,announcer.resources=null,cli.resources.requests=null',
    'extraEnv=null,extraVolumes=null,extraVolumeMounts=null,extraContainers=null,extraInitContainers=null,alerts.enabled=true',
    'redis.resources.limits.memory=512Mi,redis.resources.requests.memory=0.5Gi',
    'redis.resources.limits.memory=604M',
    'persistence.enabled=false,redis.resources.limits.memory=448Mi',
    'persistence.enabled=false,redis.maxmemory=2gb',
    'redis.resources.limits.memory=1e9',
    'redis.resources.limits.memory=1073741824',
    'redis.resources.limits.cpu=0.2',
])('accepts %s', values => {
    render(values);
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
    ['redis.maxmemory=2gb', 'persistence.size'],
    ['podDisruptionBudget.maxUnavailable=2', 'lets 2 of 3 brokers leave'],
    ['podDisruptionBudget.maxUnavailable=30%', 'lets 2 of 4 brokers leave'],
    ['redis.extraArgs={--maxmemory,1gb}', 'Set redis.maxmemory'],
    ['redis.extraArgs={--lazyfree-lazy-expire,true}', 'extraArgs'],
    ['redis.extraArgs={--proto-max-bulk-len,9007199254740993}', 'extraArgs'],
    ['redis.image=redis:6.2', 'Redis 7'],
    ['redis.maxmemory=64gb', 'drainTimeout'],
    ['redis.image=redis:8-alpine', 'glibc'],
    ['redis.maxmemory=1Gi', 'maxmemory'],
    ['redis.maxmemory=1mb', 'at least 64mb'],
    [
        'redis.resources.limits.memory=128Mi',
        'is 128Mi. With a redis.maxmemory of 256mb, it must be at least 512Mi',
    ],
    ['redis.resources.limits.memory=530M', 'at least 512Mi'],
    ['redis.resources.limits.memory=512m', 'at least 512Mi'],
    ['redis.resources.limits.memory=380Mi,persistence.enabled=false', 'at least 384Mi'],
    ['redis.resources.limits.memory=100Mi,redis.maxmemory=64mb', 'at least 128Mi'],
    [
        'redis.resources.limits.memory=550Mi',
        'requests.memory (576Mi) is above redis.resources.limits.memory (550Mi)',
    ],
    [
        'redis.resources.requests.memory=1Gi',
        'requests.memory (1Gi) is above redis.resources.limits.memory (576Mi)',
    ],
    ['redis.resources.limits.cpu=100m', 'redis.resources.requests.cpu (200m) is above'],
    ['redis.resources.limits.memory=1gb', 'is "1gb". It must be a Kubernetes quantity'],
    ['serviceNamespaces={Apps}', 'serviceNamespaces'],
    ['tls.enabled=true', 'tls.existingSecret'],
])('rejects %s', (values, message) => {
    expect(() => render(values)).toThrow(
        expect.objectContaining({ stderr: expect.stringContaining(message) }),
    );
});

it('passes the numbers in a values file to Redis exactly', () => {
    const file = join(newFolder(), 'values.yaml');

    writeFileSync(
        file,
        'redis: {extraArgs: [--proto-max-bulk-len, 536870912, --hz, "20", --x, 0.5]}',
    );
    const [brokers] = ofKind(render('', 'fleet', { flags: ['--values', file] }), 'StatefulSet');
    const redis = brokers.spec.template.spec.containers.find(({ name }) => name === 'redis');

    expect(redis.args).toEqual(['--proto-max-bulk-len', '536870912', '--hz', '20', '--x', '0.5']);
});

it("rejects a release name that's too long for a StatefulSet", () => {
    expect(() => render('', 'x'.repeat(41))).toThrow('at most 40');
});

it.each([
    ["rejects a fleet whose messages won't fit", [[55, 55, 55, 55]], 1, 'about 220 MiB'],
    ['assumes average usage for unresponsive brokers', [[55, 55, null, null]], 1, 'about 220 MiB'],
    ['retries if no broker is found or responds', [[], [null], [55, 55, 55, 55]], 1, '4 of 4'],
    ['uses the most complete attempt', [[55, 55, 55, null], []], 1, '3 of 4'],
    ['passes a fleet that fits', [[40, 40, 40, null]], 0, 'room for 163 MiB'],
    ['reports a skipped check if no broker responds', [[null, null, null, null]], 0, 'Skipped'],
    ['reports a skipped check if no broker is found', [[]], 0, 'Skipped'],
])('the capacity hook %s', (_, mebibytesByAttempt, exitCode, output) => {
    const [job] = ofKind(render('redis.maxmemory=64mb,autoscaling.maxReplicas=3'), 'Job');
    const [program, ...args] = job.spec.template.spec.containers[0].command;
    const cwd = newFolder();
    const replies = mebibytesByAttempt.map(sizes => ({
        brokers: sizes.map(size => ({ usedBytes: size && size * 2 ** 20 })),
    }));

    writeFileSync(join(cwd, 'replies.json'), JSON.stringify(replies));
    cpSync(
        join(__dirname, '../../support/fixtures/scripted-cli.js'),
        join(cwd, 'lib/cli/index.js'),
    );
    expect(spawnSync(program, args, { cwd, encoding: 'utf8' })).toMatchObject({
        status: exitCode,
        stdout: expect.stringContaining(output),
    });
});
