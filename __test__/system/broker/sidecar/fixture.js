'use strict';

const { createFixture: createBrokerFixture } = require('../fixture.js');
const { Sidecar } = require('../../../support/sidecar.js');

/** A broadcast address that reaches every listener on this host without leaving it. */
const LOOPBACK_BROADCAST = '127.255.255.255';

/** Extends the broker fixture with sidecars. Redis starts without a module. */
function createFixture() {
    const fixture = createBrokerFixture({ module: null });
    const here = () => `${LOOPBACK_BROADCAST}:${fixture.port}`;

    return Object.assign(fixture, {
        /**
         * Starts a sidecar.
         *
         * @param {RedisProcess | string} redis - the server, or its address
         * @param {string[]} [args]
         * @param {object} [options] - passed to `Sidecar.start`
         * @param {string[]} [command] - the subcommand and its flags
         */
        async sidecar(redis, args = [], options = {}, command = ['unicast', '--to', here()]) {
            const address = redis.address ?? redis;
            return fixture.keep(
                await Sidecar.start(
                    [
                        ...command,
                        '--redis',
                        address,
                        ...(args.includes('--advertise') ? [] : ['--advertise', '127.0.0.1']),
                        ...args,
                    ],
                    options,
                ),
            );
        },

        /** Starts a Redis server with a sidecar, and waits for the first `up`. */
        async announced(args, options) {
            const redis = await fixture.redis(options);
            const sidecar = await fixture.sidecar(redis, args);
            const up = await fixture.recorder.up({ address: redis.address });
            return { redis, sidecar, up };
        },
    });
}

module.exports = { LOOPBACK_BROADCAST, createFixture };
