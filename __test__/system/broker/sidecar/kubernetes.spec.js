'use strict';

const { join } = require('node:path');

const { KubernetesApi } = require('../../../support/kubernetes/fake-api.js');
const { monotonicNow, waitFor } = require('../../../../harness/wait.js');
const { createFixture } = require('./fixture.js');

describe('a sidecar in a Kubernetes cluster', () => {
    const fixture = createFixture();
    let api;

    beforeEach(async () => {
        api = await KubernetesApi.start();
    });

    afterEach(() => api.close());

    /** Starts Redis with a sidecar in `kubernetes` mode. The fake pods have loopback addresses. */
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

    it('announces `up` to pods, and `down` when Redis crashes', async () => {
        api.setPod('web-1', { ip: '127.0.0.2' });
        const { redis, sidecar } = await start(['--interval', '0.2']);
        const up = await fixture.recorder.up({ address: redis.address });
        await fixture.recorder.up({ id: up.id }, up.at);
        expect(await sidecar.metric('pods')).toBe(1);
        expect(await sidecar.metric('pods_age_seconds')).toBeLessThan(30);

        redis.signal('SIGKILL');
        await fixture.recorder.down({ id: up.id });
    });

    it("isn't ready until the API has responded", async () => {
        api.setPod('web-1', { ip: '127.0.0.2' });
        api.fail('all', { code: 500 });
        const { sidecar } = await start();
        await sidecar.logged(/WARN the Kubernetes API returned 500/);
        // The API can fail before the sidecar's first check of Redis has finished.
        await waitFor(
            async () => !/waiting for it to start/.test((await sidecar.get('/readyz')).body),
        );
        expect(await sidecar.get('/readyz')).toEqual({
            status: 503,
            body: 'not announcing: the Kubernetes API has not answered yet\n',
        });
        expect(await sidecar.metric('pods_age_seconds')).toBe(undefined);

        api.restore();
        await fixture.recorder.up();
        expect(await sidecar.get('/readyz')).toMatchObject({ status: 200 });
    });

    it('is ready even if there are no service pods yet', async () => {
        const { sidecar } = await start(['--advertise', ':6379']);
        await sidecar.logged(/there is no pod with an address/);
        await waitFor(async () => (await sidecar.get('/readyz')).status === 200);
        expect(sidecar.lines.filter(line => /error/.test(line))).toEqual([]);
    });

    it('keeps announcing to the last known pods while the API is failing', async () => {
        api.setPod('web-1', { ip: '127.0.0.2' });
        const { sidecar } = await start(['--interval', '0.2', '--pods-timeout', '1']);
        const up = await fixture.recorder.up();
        api.fail('all', { code: 500 });
        api.destroySockets();
        await sidecar.logged(/(WARN|ERROR) .*500/);
        await fixture.recorder.up({ id: up.id }, monotonicNow());
        expect(await sidecar.metric('pods')).toBe(1);
    });

    describe.each([
        ['has a service', ['127.0.0.2']],
        ['is empty', []],
    ])('in a namespace that %s', (_, ips) => {
        async function startReady(args = []) {
            ips.forEach(ip => api.setPod('web-1', { ip }));
            const { sidecar } = await start(args);
            await waitFor(async () => (await sidecar.get('/readyz')).status === 200);
            return sidecar;
        }

        it('stays ready when it loses permission to list pods', async () => {
            const sidecar = await startReady();
            api.forbid('all');
            api.destroySockets();
            await sidecar.logged(/ERROR .*may not list pods/);
            expect(await sidecar.get('/readyz')).toMatchObject({ status: 200 });
        });

        it("isn't ready while the pod list is older than --pods-max-age", async () => {
            const sidecar = await startReady(['--pods-max-age', '1', '--pods-timeout', '1']);
            api.fail('all', { code: 500 });
            api.destroySockets();
            await waitFor(async () => (await sidecar.get('/readyz')).status === 503);
            expect((await sidecar.get('/readyz')).body).toContain('older than --pods-max-age');

            api.restore();
            await waitFor(async () => (await sidecar.get('/readyz')).status === 200);
        });
    });

    it.each([
        [
            'is unreachable',
            /cannot be reached: .*refused/i,
            () => api.stopListening(),
            () => api.listen(),
        ],
        ['throttles requests', /returned 429: Too many requests/, () => api.throttle('all')],
        ['denies access', /ERROR .*may not list pods in namespace prod/, () => api.forbid('all')],
        ['returns a web page', /unexpected response: /, () => api.sendWebPage('all')],
        ['hangs', /did not answer within 1s/, () => api.hang('all')],
        [
            'expects a new token',
            /ERROR .*rejected the service account token/,
            () => api.rotateToken(),
            () => api.writeToken(),
        ],
        [
            'has a new certificate',
            /cannot be reached: .*certificate/,
            () => api.rotateAuthority(),
            () => api.writeAuthority(),
        ],
    ])(
        'logs the error and retries when the API %s',
        async (_, line, injectFault, clearFault = () => api.restore()) => {
            api.setPod('web-1', { ip: '127.0.0.2' });
            await injectFault();
            const { sidecar } = await start(['--pods-timeout', '1']);
            await sidecar.logged(line);

            await clearFault();
            await fixture.recorder.up();
        },
    );

    it('waits as long as a 429 asks it to', async () => {
        api.setPod('web-1', { ip: '127.0.0.2' });
        api.throttle('all', 4);
        const startedAt = monotonicNow();
        const { sidecar } = await start();
        await sidecar.logged(/returned 429/);
        api.restore();

        const { at } = await fixture.recorder.up({}, 0, 15_000);
        expect(at - startedAt).toBeGreaterThanOrEqual(4000);
        expect(api.count('list')).toBe(2);
    });

    it('resumes an interrupted watch, and only counts pods that match --selector', async () => {
        const setPod = (number, app) =>
            api.setPod(`pod-${number}`, { ip: `127.0.0.${number}`, labels: { app } });
        setPod(2, 'web');
        setPod(3, 'other');
        const { sidecar } = await start(['--selector', 'app=web']);
        await waitFor(() => api.count('watch') === 1);
        api.destroySockets();
        setPod(4, 'other');
        setPod(5, 'web');

        await waitFor(async () => (await sidecar.metric('pods')) === 2);
        expect(api.count('list')).toBe(1);
    });

    it("falls back to polling if it isn't allowed to watch pods", async () => {
        api.forbid('watch');
        await start(['--pods-refresh', '1']);
        await waitFor(() => api.count('watch') > 0);

        api.setPod('web-1', { ip: '127.0.0.2' });
        await fixture.recorder.up();
    });

    it('reports the missing service account outside a pod', async () => {
        const env = { KUBERNETES_SERVICE_HOST: '' };
        const sidecar = await fixture.sidecar('127.0.0.1:1', [], { env }, ['kubernetes']);

        await sidecar.logged(/ERROR the service account cannot be read: /);
    });
});
