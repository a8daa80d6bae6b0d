'use strict';

// A customized fleet, with different names and Secret keys and an extra container. The tests build
// on each other.

const { eventually, useNamespace } = require('./cluster.js');
const { Fleet, NO_PERSISTENCE } = require('./fleet.js');
const { Workload } = require('./workload.js');

jest.setTimeout(900_000);

const namespace = useNamespace();
const fleet = new Fleet(namespace, 'fleet');
const workload = new Workload(fleet);

const VALUES = [
    'fullnameOverride=queues,image.pullPolicy=IfNotPresent',
    'auth.existingSecret=mine,auth.keyNames.password=redis,auth.keyNames.keys=signing',
    'extraVolumes[0].name=notes,extraVolumes[0].emptyDir.medium=Memory',
    'extraVolumeMounts[0].name=notes,extraVolumeMounts[0].mountPath=/notes',
    'extraContainers[0].name=writer,extraContainers[0].image=redis:7.4.12-bookworm',
    'extraContainers[0].volumeMounts[0].name=notes,extraContainers[0].volumeMounts[0].mountPath=/notes',
    'extraContainers[0].command={sh,-c,trap exit TERM; echo hello >/notes/file; sleep infinity & wait}',
];

beforeAll(async () => {
    const keys = ['--from-literal=redis=a-password', '--from-literal=signing=a-key-of-this-fleet'];

    await namespace.kubectl('create', 'secret', 'generic', 'mine', ...keys);
    await fleet.install(VALUES.join());
    await workload.deploy();
});

it('shares a volume between Redis and the extra container', async () => {
    const command = ['exec', 'statefulset/queues-broker', '--', 'cat', '/notes/file'];

    expect(await namespace.kubectl(...command)).toBe('hello\n');
});

it('rolls out a new environment variable without losing messages', async () => {
    await workload.expectNoLoss(() =>
        fleet.upgrade('extraEnv[0].name=IMQ_ANNOUNCER_LOG_FORMAT,extraEnv[0].value=json'),
    );
    const log = await namespace.kubectl('logs', 'statefulset/queues-broker', '-c', 'announcer');

    expect(log).toMatch(/^\{.*announced at/m);
});

it.each([
    NO_PERSISTENCE,
    'fullnameOverride=other',
    'nameOverride=other',
    'auth.keyNames.password=other',
])('rejects an upgrade with %s', values =>
    expect(fleet.upgrade(values)).rejects.toThrow('second release'),
);

it('leaves no pods behind after an upgrade, helm test and helm uninstall', async () => {
    const selector = '--selector=app.kubernetes.io/instance=fleet';

    expect(await namespace.helm('test', 'fleet', '--logs')).toContain('POD LOGS: queues-doctor');
    await namespace.helm('uninstall', 'fleet');
    await eventually(async () =>
        expect(await namespace.kubectl('get', 'all', selector, '--output=name')).toBe(''),
    );
});
