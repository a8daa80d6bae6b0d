'use strict';

const { RedisProcess } = require('../helpers/broker.js');
const { UdpRecorder } = require('../helpers/udp-recorder.js');
const { freePort } = require('../helpers/udp.js');

/**
 * A module announces `down` within this time after a signal. Redis itself checks for signals every
 * 100 ms. An idle machine needs 1 ms, or 11 ms while Redis writes an append-only file.
 */
const AT_ONCE_MS = 90;

/**
 * Opens a `recorder` for each test, starts servers when the test asks for them, and ends all of them
 * after it. Announcements stay on this host.
 *
 * @param {object} [usual] - options of each Redis, as `RedisProcess.start` takes them
 */
function createFixture({ env: usualEnv, ...usual } = {}) {
    const things = [];

    const fixture = {
        /** Closes something after the test. Returns it. */
        keep(thing) {
            things.push(thing);
            return thing;
        },

        /** Starts a Redis. Its environment is added to the usual one. */
        async redis({ env, ...options } = {}) {
            return fixture.keep(
                await RedisProcess.start({
                    ...usual,
                    ...options,
                    env: {
                        REDIS_BROADCAST_PORT: String(fixture.port),
                        SELECTED_INTERFACES: '127',
                        ...usualEnv,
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

    afterEach(() => Promise.all(things.splice(0).map(thing => thing.close())));

    return fixture;
}

module.exports = { AT_ONCE_MS, createFixture };
