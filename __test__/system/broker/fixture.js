'use strict';

const { RedisProcess } = require('../../support/broker.js');
const { UdpRecorder } = require('../../support/udp-recorder.js');
const { freePort } = require('../../support/udp.js');

/**
 * How quickly a module must announce `down` after a signal. It's less than the 100 ms that Redis
 * itself can take to react. An idle machine needs 1 ms, or 11 ms while Redis is writing an AOF.
 */
const MAX_DOWN_DELAY_MS = 90;

/**
 * Gives each test a `recorder` and a way to start servers, and cleans up afterward. Announcements
 * never leave this host.
 *
 * @param {object} [defaults] - default options for `RedisProcess.start`
 */
function createFixture({ env: defaultEnv, ...defaults } = {}) {
    const resources = [];

    const fixture = {
        /** Registers a resource to close after the test, and returns it. */
        keep(resource) {
            resources.push(resource);
            return resource;
        },

        /** Starts a Redis server. `env` is merged with the default environment. */
        async redis({ env, ...options } = {}) {
            return fixture.keep(
                await RedisProcess.start({
                    ...defaults,
                    ...options,
                    env: {
                        REDIS_BROADCAST_PORT: String(fixture.port),
                        SELECTED_INTERFACES: '127',
                        ...defaultEnv,
                        ...env,
                    },
                }),
            );
        },
    };

    beforeEach(async () => {
        fixture.port = await freePort();
        fixture.recorder = fixture.keep(await UdpRecorder.open(fixture.port));
    });

    afterEach(() => Promise.all(resources.splice(0).map(resource => resource.close())));

    return fixture;
}

module.exports = { MAX_DOWN_DELAY_MS, createFixture };
