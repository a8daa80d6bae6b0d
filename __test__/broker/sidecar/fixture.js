'use strict';

const { createFixture: createBrokerFixture } = require('../fixture.js');
const { Sidecar } = require('../../helpers/sidecar.js');

/** Reaches every listener on this host, and no other host. */
const HERE = '127.255.255.255';

/** A broker fixture without modules. Starts sidecars when a test asks for them. */
function createFixture() {
    const fixture = createBrokerFixture({ module: null });
    const here = () => `${HERE}:${fixture.port}`;

    return Object.assign(fixture, {
        /**
         * Starts a sidecar.
         *
         * @param {RedisProcess | string} redis - or its address
         * @param {string[]} [args]
         * @param {object} [options] - of the sidecar
         * @param {string[]} [command] - with its flags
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

        /** Starts a Redis with a sidecar. Resolves once it is announced. */
        async announced(args, options) {
            const redis = await fixture.redis(options);
            const sidecar = await fixture.sidecar(redis, args);
            const up = await fixture.recorder.up({ address: redis.address });
            return { redis, sidecar, up };
        },
    });
}

module.exports = { HERE, createFixture };
