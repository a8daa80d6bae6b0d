'use strict';

const { join } = require('node:path');

const { KubernetesApi } = require('../../../testing/workload/kubernetes/fake-api.js');
const { monotonicNow, waitFor } = require('../../../testing/workload/wait.js');
const { noNamespaces, skipIf } = require('../../helpers/skip-if.js');
const { createFixture } = require('./fixture.js');

describe('a sidecar in a Kubernetes cluster', () => {
    const fixture = createFixture();
    let api;

    beforeEach(async () => {
        api = await KubernetesApi.start();
    });

    afterEach(() => api.close());

    /** Starts a Redis with a sidecar for pods. The addresses of the pods belong to this host. */
    async function start(args = []) {
        const redis = await fixture.redis();
        const sidecar = await fixture.sidecar(
            redis,
            args,
            {
                env: {
                    DEPLOYMENT_ENV: 'prod',
                    IMQ_ANNOUNCER_API_CA: join(api.files, 'ca.crt'),
                    IMQ_ANNOUNCER_API_SERVER: api.url,
                    IMQ_ANNOUNCER_API_TOKEN_FILE: join(api.files, 'token'),
                    REDIS_BROADCAST_PORT: String(fixture.port),
                },
            },
            ['kubernetes'],
        );
        return { redis, sidecar };
    }

    it('should announce `up` to its pods, and `down` when the Redis crashes', async () => {
        api.setPod('web-1', { ip: '127.0.0.2' });
        const { redis, sidecar } = await start(['--interval', '0.2']);
        const up = await fixture.recorder.up({ address: redis.address });
        await fixture.recorder.up({ id: up.id }, up.at);
        expect(await sidecar.metric('pods')).toBe(1);
        expect(await sidecar.metric('pods_age_seconds')).toBeLessThan(30);

        redis.signal('SIGKILL');
        await fixture.recorder.down({ id: up.id });
    });

    it('should announce to a new pod before the next heartbeat', async () => {
        api.setPod('web-1', { ip: '127.0.0.2' });
        await start(['--interval', '60']);
        await fixture.recorder.up();
        const added = monotonicNow();
        api.setPod('web-2', { ip: '127.0.0.3' });
        await fixture.recorder.up({}, added);
    });

    it('should be ready once the API has answered', async () => {
        api.setPod('web-1', { ip: '127.0.0.2' });
        api.fail('all', { code: 500 });
        const { sidecar } = await start();
        await sidecar.logged(/WARN the Kubernetes API answers 500/);
        expect(await sidecar.get('/readyz')).toEqual({
            status: 503,
            body: 'not announcing: the Kubernetes API has not answered yet\n',
        });
        expect(await sidecar.metric('pods_age_seconds')).toBe(undefined);

        api.restore();
        await fixture.recorder.up();
        expect(await sidecar.get('/readyz')).toMatchObject({ status: 200 });
    });

    it('should be ready before there is any service', async () => {
        const { sidecar } = await start(['--advertise', ':6379']);
        await sidecar.logged(/there is no pod with an address/);
        await waitFor(async () => (await sidecar.get('/readyz')).status === 200);
        expect(sidecar.lines.filter(line => /error/.test(line))).toEqual([]);
    });

    it('should go on announcing to the last known pods while the API fails', async () => {
        api.setPod('web-1', { ip: '127.0.0.2' });
        const { sidecar } = await start(['--interval', '0.2', '--pods-timeout', '1']);
        const up = await fixture.recorder.up();
        api.fail('all', { code: 500 });
        api.destroySockets();
        await sidecar.logged(/(WARN|ERROR) .*500/);
        await fixture.recorder.up({ id: up.id }, monotonicNow());
        expect(await sidecar.metric('pods')).toBe(1);
    });

    it('should not be ready once it has given up all addresses', async () => {
        api.setPod('web-1', { ip: '127.0.0.2' });
        const { sidecar } = await start(['--pods-max-age', '1', '--pods-timeout', '1']);
        await fixture.recorder.up();
        api.fail('all', { code: 500 });
        api.destroySockets();
        await waitFor(async () => (await sidecar.get('/readyz')).status === 503);
    });

    it('should name the permission that is missing', async () => {
        api.forbid('all');
        const { sidecar } = await start();
        await sidecar.logged(/ERROR .*system:serviceaccount:prod:redis.*list.*pods.*prod/);
    });

    // In a pod, the files of the service account have fixed paths.
    skipIf(noNamespaces('mount'), it)('should find the API as every pod does', async () => {
        api.setPod('web-1', { ip: '127.0.0.2' });
        const redis = await fixture.redis();
        await fixture.sidecar(
            redis,
            [],
            {
                env: { ...api.env, REDIS_BROADCAST_PORT: String(fixture.port) },
                within: api.inPod([]),
            },
            ['kubernetes'],
        );
        await fixture.recorder.up();
    });
});
