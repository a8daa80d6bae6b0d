'use strict';

const { startWorkload } = require('../../harness/index.js');
const { RedisProcess } = require('./broker.js');
const { Lan } = require('./lan.js');
const { Sidecar } = require('./sidecar.js');
const { UdpRecorder } = require('./udp-recorder.js');

const PORT = 63_000;

/**
 * Creates a fresh {@link Lan} for each test, with helpers that start programs on its hosts.
 * Everything is stopped after the test.
 *
 * @param {number} hosts - the number of hosts
 * @param {object} [defaults] - default options for `RedisProcess.start`
 */
function createFixture(hosts, defaults) {
    const resources = [];
    const keep = resource => {
        resources.push(resource);
        return resource;
    };

    const fixture = {
        /** Starts a Redis that other hosts can reach. `within` is an extra command prefix. */
        async redis(host, { config = [], within = [], ...options } = {}) {
            return keep(
                await RedisProcess.start({
                    config: ['--protected-mode', 'no', ...config],
                    port: 6379,
                    within: [...fixture.lan.within(host), ...within],
                    ...defaults,
                    ...options,
                }),
            );
        },

        async sidecar(host, args, { within = [], ...options } = {}) {
            return keep(
                await Sidecar.start(args, {
                    ...options,
                    within: [...fixture.lan.within(host), ...within],
                }),
            );
        },

        /**
         * Starts a fake Kubernetes API on `host`, and registers the hosts in `pods` as its pods.
         * Resolves with options that make a Redis or sidecar on any host behave as if it were in a
         * pod. Each address is `prefix` followed by the host's number.
         */
        async kubernetes(host, pods, prefix = '10.77.0.') {
            const api = fixture.lan.run(host, 'kubernetes-api-process.js', {
                host: prefix + host,
            });
            // Shut it down gracefully so that it removes its files.
            keep({ close: () => api.end() });
            const { env } = await api.waitForEvent(({ event }) => event === 'listening');
            for (const pod of pods) {
                const ip = Array.isArray(pod) ? pod : prefix + pod;

                await api.call('setPod', { ip, name: `pod-${pod}` });
            }
            return { env, within: await api.call('inPod', []) };
        },

        /** Starts a service on the first host in `pair`, and its client on the second. */
        async workload(pair, settings) {
            const [service, client] = pair.map(host => fixture.lan.within(host));
            return keep(await startWorkload({ ...settings, within: { client, service } }));
        },

        /** Records the announcements that a host receives. */
        recorder: host =>
            UdpRecorder.open(PORT, { run: (...args) => fixture.lan.run(host, ...args) }),

        /** Starts both our manager and core's on every host. */
        async listeners() {
            const everywhere = Array.from({ length: hosts }, (_, index) => index + 1);
            return [
                ...(await fixture.lan.listen(everywhere)),
                ...(await fixture.lan.listen(everywhere, {}, { script: 'core-listen-process.js' })),
            ];
        },
    };

    beforeEach(() => {
        fixture.lan = new Lan(hosts);
    });

    afterEach(async () => {
        await Promise.all(resources.splice(0).map(resource => resource.close()));
        await fixture.lan?.close();
    });

    return fixture;
}

module.exports = { createFixture };
