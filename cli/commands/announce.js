// @ts-check
'use strict';

const { Announcer } = require('../../index.js');
const { endpointOf, isLoopback } = require('../../lib/server.js');
const { LOOPBACK_BROADCAST } = require('../../testing/broker.js');
const { interrupted } = require('../interrupted.js');
const { UsageError } = require('../options.js');

const LIMITED_BROADCAST = '255.255.255.255';

/** Announces Redis servers until it is interrupted. */
exports.run = async (/** @type {import('../options.js').Settings} */ settings) => {
    const { endpoints, keyFile, name = 'imq-broker' } = settings;
    const logger = { info() {}, warn: console.error, error: console.error };
    // Before the first heartbeat, so that each one is followed by a `down`.
    const end = interrupted();
    const started = endpoints.map(async ({ host, port }) => {
        // Other hosts cannot connect to a loopback address.
        const destination = isLoopback(host) ? LOOPBACK_BROADCAST : LIMITED_BROADCAST;
        const destinations = [`${destination}:${settings.port}`];

        return new Announcer({ destinations, host, keyFile, logger, name, port }).start();
    });
    const announcers = await Promise.all(started).catch(error => {
        throw new UsageError(error.message);
    });

    console.log(`Announcing ${endpoints.map(endpointOf).join(', ')} until you press Ctrl+C`);
    await end;
    await Promise.all(announcers.map(announcer => announcer.stop()));
    return 0;
};
