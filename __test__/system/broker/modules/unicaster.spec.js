'use strict';

const { KubernetesApi } = require('../../../support/kubernetes/fake-api.js');
const { monotonicNow, waitFor } = require('../../../../harness/wait.js');
const { modulePath } = require('../../../support/broker.js');
const { noNamespaces, skipIf } = require('../../../support/skip-if.js');
const { UdpRecorder } = require('../../../support/udp-recorder.js');
const { MAX_DOWN_DELAY_MS, createFixture } = require('../fixture.js');

const MODULE = { allowed: true, module: 'unicaster.so' };
const PODS = ['127.0.0.2', '127.0.0.3'];

/** How quickly a new pod must receive its first heartbeat. An idle machine needs 200 ms. */
const MAX_JOIN_DELAY_MS = 400;

// Behavior that both modules share is tested in promoter.spec.js, against every server version.
skipIf(noNamespaces('mount'), describe)('the unicaster module', () => {
    const fixture = createFixture({ ...MODULE, env: { REDIS_BROADCAST_INTERVAL: '0.2' } });
    let api;
    let broker;
    let recorders;

    const listen = async address => fixture.keep(await UdpRecorder.open(fixture.port, { address }));

    beforeEach(async () => {
        api = fixture.keep(await KubernetesApi.start());
        recorders = await Promise.all(PODS.map(listen));
    });

    async function start({ env, ...options } = {}) {
        broker = await fixture.redis({
            env: { ...api.env, ...env },
            within: api.inPod([]),
            ...options,
        });
    }

    it('sends `up` and `down` to every pod in the documented format', async () => {
        PODS.forEach((ip, number) => api.setPod(`web-${number}`, { ip }));
        await start();
        const { id } = await recorders[0].up();
        const up = `imq-broker\t${id}\tup\t127.0.0.1:${broker.port}\t0.2\tplain`;
        expect((await recorders[1].up()).text).toBe(up);

        const since = broker.signal('SIGTERM');
        const { code } = await broker.exited;
        for (const recorder of recorders) {
            const down = await recorder.down();
            expect(down.text).toBe(`imq-broker\t${id}\tdown\t127.0.0.1:${broker.port}`);
            expect(down.at - since).toBeLessThan(MAX_DOWN_DELAY_MS);
            expect(recorder.datagrams.slice(-3).map(({ type }) => type)).toEqual([
                'down',
                'down',
                'down',
            ]);
        }
        expect(code).toBe(0);
    });

    it('announces to a new pod immediately, and stops announcing to a removed one', async () => {
        api.setPod('web-0', { ip: PODS[0] });
        await start({ env: { REDIS_BROADCAST_INTERVAL: '600' } });
        await recorders[0].up({ address: broker.address });

        const since = monotonicNow();
        api.setPod('web-1', { ip: PODS[1] });
        const { at: upAt } = await recorders[1].up({ address: broker.address });
        expect(upAt - since).toBeLessThan(MAX_JOIN_DELAY_MS);

        api.removePod('web-1');
        // Updates arrive in order, so a heartbeat to a newer pod proves the removal was processed.
        const later = await listen('127.0.0.4');
        api.setPod('web-2', { ip: '127.0.0.4' });
        await later.up({ address: broker.address });
        await broker.send('SHUTDOWN', 'NOSAVE');
        await recorders[0].down({ address: broker.address });
        await broker.exited;
        expect(recorders[1].datagrams.map(({ type }) => type)).toEqual(['up']);
    });

    it("doesn't report that it's announcing until there's a pod", async () => {
        const info = () => broker.call('INFO', 'unicaster');

        await start();
        await waitFor(() => api.count('watch') > 0);
        expect(broker.log).not.toMatch(/announced at/);
        expect(await info()).toContain('unicaster_announcing:0');
        api.setPod('web-0', { ip: PODS[0] });
        await broker.logged('announced at');
        await waitFor(async () => (await info()).includes('unicaster_announcing:1'));
    });

    it('sends `down` to the last of 10,000 pods before Redis exits', async () => {
        const many = Array.from(
            { length: 10_000 },
            (_, number) => `127.1.${number >> 8}.${number & 255}`,
        );
        many.forEach((ip, number) => api.setPod(`many-${number}`, { ip }));
        recorders.push(await listen(many.at(-1)));
        await start({ env: { REDIS_BROADCAST_INTERVAL: '600' } });
        await recorders.at(-1).up({ address: broker.address });
        const since = await broker.send('SHUTDOWN', 'NOSAVE');
        await recorders.at(-1).firstDown({ address: broker.address });
        await broker.exited;
        // Shutdown waits until every pod has been sent one `down`, but not for the repeats.
        const again = recorders
            .at(-1)
            .datagrams.filter(({ type }) => type === 'down')
            .slice(1);
        again.forEach(down => expect(down.at - since).toBeLessThan(MAX_DOWN_DELAY_MS));
    });

    it("logs an error when it isn't allowed to list pods", async () => {
        api.forbid('all');
        await start();
        const { text } = await broker.logged('cannot list');
        expect(text).toContain('<unicaster>');
        expect(text).toContain('prod');
    });

    it("logs an invalid namespace and falls back to the pod's own", async () => {
        api.setPod('web-0', { ip: PODS[0] });
        await start({ env: { DEPLOYMENT_ENV: 'Not/One' } });
        await broker.logged('DEPLOYMENT_ENV: expected the name of a Kubernetes namespace');
        await recorders[0].up({ address: broker.address });
    });

    it('stops its threads promptly on unload, even if the API hangs', async () => {
        api.hang('list');
        await start({ env: { REDIS_BROADCAST_PODS_TIMEOUT: '60' } });
        await waitFor(() => api.count('list') > 0);
        const since = monotonicNow();
        await broker.unload('unicaster');

        expect(monotonicNow() - since).toBeLessThan(1000);
    });

    it('works alongside the promoter module', async () => {
        api.setPod('web-0', { ip: PODS[0] });
        await start({
            args: ['interval', '0.3'],
            config: ['--loadmodule', modulePath('promoter.so')],
        });
        await recorders[0].up({ address: broker.address, interval: '0.3' });
        await broker.logged('<promoter> announced at');
        await broker.call('MODULE', 'UNLOAD', 'promoter');

        broker.signal('SIGTERM');
        await recorders[0].down({ address: broker.address });
        expect(await broker.exited).toMatchObject({ code: 0 });
    });
});
