'use strict';

const { eventually, useNamespace } = require('./cluster.js');
const { Fleet } = require('./fleet.js');
const { Workload } = require('./workload.js');

jest.setTimeout(900_000);

describe('an upgrade', () => {
    const namespace = useNamespace();
    const fleet = new Fleet(namespace, 'fleet');
    const writeSecret = (name, stringData) =>
        namespace.kubectl('patch', 'secret', name, '--patch', JSON.stringify({ stringData }));
    const other = { keys: 'another-key-of-the-fleet', password: `an"other'$password` };

    beforeAll(async () => {
        expect(await fleet.install()).toHaveLength(2);
        await fleet.kubectl('scale', 'deployment', '--replicas=3');
        await namespace.kubectl('create', 'secret', 'generic', 'other');
        await writeSecret('other', { ...other, 'ca.crt': '-', 'tls.crt': '-', 'tls.key': '-' });
    });

    it('keeps the credentials, and the brokers that were added', async () => {
        const before = [await fleet.brokers(), await fleet.secret()];
        expect([await fleet.upgrade('dashboard.enabled=true'), await fleet.secret()]).toEqual(
            before,
        );
    });

    it.each([
        ['auth.existingSecret=missing', 'no Secret "missing"'],
        ['auth.existingSecret=other', 'auth.rotation=add'],
        ['auth.rotation=switch', 'auth.rotation=add'],
        ['autoscaling.maxReplicas=2', 'more brokers run'],
        ['persistence.enabled=true', 'persistence.migrate=true'],
        ['redis.maxmemory=32mb', 'from 64mb to 32mb'],
        ['tls.enabled=true,tls.existingSecret=other,tls.serverName=a', 'second release'],
    ])('is refused with %s', (values, advice) =>
        expect(fleet.upgrade(values)).rejects.toThrow(advice),
    );

    it('can be forced, but only once', async () => {
        const { message } = await fleet.upgrade('autoscaling.maxReplicas=2').catch(error => error);

        await fleet.upgrade(`autoscaling.maxReplicas=2,${/forceRevision=\d+/.exec(message)}`);
        await eventually(async () => expect(await fleet.brokers()).toHaveLength(2));
        await expect(fleet.upgrade('redis.maxmemory=32mb')).rejects.toThrow('can lose messages');
    });

    it('is refused while the volumes for persistence are missing', async () => {
        await fleet.startUpgrade(
            'persistence.enabled=true,persistence.migrate=true,persistence.storageClass=missing',
        );
        await expect(fleet.upgrade('persistence.migrate=false')).rejects.toThrow('has 0 ready');
        await fleet.upgrade('persistence.enabled=false,persistence.migrate=false');
    });

    it('is refused if it removes brokers that are not ready', async () => {
        const pods = await fleet.brokers();
        const replicaOf = (...args) =>
            Promise.all(
                pods.map(pod =>
                    namespace.kubectl('exec', pod, '--', 'redis-cli', 'REPLICAOF', ...args),
                ),
            );

        await replicaOf('127.0.0.1', 1);
        await namespace.kubectl(
            'wait',
            'deployment/fleet-broker',
            '--for=jsonpath={.status.unavailableReplicas}=2',
            '--timeout=2m',
        );
        await expect(fleet.upgrade('persistence.enabled=true')).rejects.toThrow('would stop');
        await replicaOf('NO', 'ONE');
    });

    it('is refused if it ends a rotation that has not switched', async () => {
        await fleet.upgrade('auth.rotation=add');
        const { message } = await fleet.upgrade('auth.rotation=done').catch(error => error);

        expect(message).toContain('comes switch');
        await fleet.upgrade(`auth.rotation=done,${/forceRevision=\d+/.exec(message)}`);
    });

    it.each(['password', 'keys'])('by hand halts if the Secret has new %s', async entry => {
        const old = await fleet.secret();

        await fleet.expectBacklogKept(0.15, async () => {
            await writeSecret('fleet-auth', { [entry]: other[entry] });
            await namespace.kubectl('rollout', 'restart', 'deployment/fleet-broker');
            await eventually(async () => {
                const { items } = await namespace.get('pods');
                expect(JSON.stringify(items.map(pod => pod.status))).toContain('Restore it');
            });
            await writeSecret('fleet-auth', old);
        });
    });

    it('rotates an existing Secret', async () => {
        const old = await fleet.secret();

        await fleet.expectBacklogKept(0.15, async () => {
            for (const [first, second] of [
                [old, other],
                [other, old],
                [other, other],
            ]) {
                await writeSecret('other', {
                    keys: `# A comment\n${first.keys}\n${second.keys}`,
                    password: first.password,
                    'second-password': second.password,
                });
                await fleet.upgrade('auth.existingSecret=other');
            }
        });
        await expect(fleet.redis(() => ['AUTH', old.password])).rejects.toThrow('WRONGPASS');
    });
});

describe('a fleet with all switches', () => {
    const [namespace, apps] = [useNamespace(), useNamespace()];
    const fleet = new Fleet(namespace, 'fleet');
    const workload = new Workload(fleet, apps);

    beforeAll(async () => {
        const switches = ['dashboard', 'networkPolicy', 'persistence'].map(
            it => `${it}.enabled=true`,
        );

        await fleet.install(`${switches},announcer=module,serviceNamespaces={${apps.name}}`, {
            tls: true,
        });
        const { data } = await namespace.get('secret', 'tls');
        await apps.kubectl(
            'create',
            'secret',
            'generic',
            'tls',
            `--from-literal=ca.crt=${atob(data['ca.crt'])}`,
        );
        await workload.deploy();
    });

    it('stays apart from a second release with the same credentials', async () => {
        const second = new Fleet(namespace, 'second');

        await second.install('announcer=module,auth.existingSecret=fleet-auth');
        // Only one of them has TLS. So `doctor` fails on a broker of the other.
        await Promise.all([fleet.doctor(), second.doctor()]);
        await namespace.helm('uninstall', 'second');
    });

    it('shows its queues on the dashboard', async () => {
        const url = `/api/v1/namespaces/${namespace.name}/services/fleet-dashboard:http/proxy/queues.json?queue=Idle`;

        await fleet.redis(() => ['LPUSH', 'imq:Idle', '{"id":"1","from":"test","message":1}']);
        await eventually(async () => {
            expect(JSON.parse(await namespace.kubectl('get', '--raw', url))).toEqual({ Idle: 2 });
        });
    });

    it('refuses to drop a namespace that has services', () =>
        expect(fleet.upgrade(`serviceNamespaces={${namespace.name}}`)).rejects.toThrow(
            `${apps.name} would lose`,
        ));

    it('refuses another CA', async () => {
        const entries = ['ca.crt', 'tls.crt', 'tls.key'].map(name => `--from-literal=${name}=-`);

        await namespace.kubectl('create', 'secret', 'generic', 'other', ...entries);
        await expect(fleet.upgrade('tls.existingSecret=other')).rejects.toThrow('another CA');
    });

    it('changes from Redis to Valkey', () =>
        workload.expectNoLoss(async () => {
            await fleet.redis(() => ['BGREWRITEAOF']);
            await fleet.upgrade('redis.image=valkey/valkey:9.1');
        }));

    it('keeps its backlog when all broker pods are deleted', () =>
        fleet.expectBacklogKept(0.15, () => fleet.kubectl('delete', 'pods')));

    it('refuses to end a migration while the messages do not fit', async () => {
        // As if the Metrics Server had measured it. The autoscaler overwrites that at times.
        const measure = averageValue => {
            const containerResource = {
                container: 'redis',
                current: { averageValue },
                name: 'memory',
            };
            const status = { currentMetrics: [{ containerResource, type: 'ContainerResource' }] };
            return namespace.kubectl(
                'patch',
                'hpa',
                'fleet-broker',
                'fleet-broker-aof',
                '--subresource=status',
                '-p',
                JSON.stringify({ status }),
            );
        };

        await fleet.upgrade('persistence.migrate=true');
        await eventually(async () => {
            await measure('39063Ki');
            await expect(
                fleet.startUpgrade('persistence.migrate=false', '--dry-run=server'),
            ).rejects.toThrow('use 160 MB');
        }, 60_000);
        await measure('10M');
    });

    it('switches persistence off, and from the module to the sidecar', () =>
        workload.expectNoLoss(async () => {
            await fleet.upgrade('persistence.enabled=false,persistence.migrate=true');
            await fleet.upgrade('persistence.migrate=false,announcer=sidecar');
        }));
});
