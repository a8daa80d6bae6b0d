'use strict';

const { Announcer } = require('../../../index.js');
const { endpointOf } = require('../../util/server.js');
const { interrupted } = require('../interrupted.js');
const { UsageError } = require('../options.js');

/** @typedef {import('../options.js').Settings} Settings */

const LIMITED_BROADCAST = '255.255.255.255';

/** Announces Redis servers until the command is interrupted. */
async function run(/** @type {Settings} */ settings) {
    const { endpoints } = settings;
    // Trap signals before the first heartbeat, so that every `up` is followed by a `down`.
    const interrupt = interrupted();
    const announcers = await Promise.all(
        endpoints.map(endpoint => startAnnouncer(endpoint, settings)),
    );

    console.log(`Announcing ${endpoints.map(endpointOf).join(', ')} until you press Ctrl+C`);
    await interrupt;
    await Promise.all(announcers.map(announcer => announcer.stop()));
    return 0;
}

/**
 * @type {(endpoint: Settings['http'], settings: Settings) =>
 *     Promise<import('../../../index.js').Announcer>}
 */
async function startAnnouncer({ host, port }, settings) {
    const { keyFile, name = 'imq-broker' } = settings;
    const logger = { info() {}, warn: console.error, error: console.error };
    const destinations = [`${LIMITED_BROADCAST}:${settings.port}`];

    try {
        return await new Announcer({ destinations, host, keyFile, logger, name, port }).start();
    } catch (/** @type {any} */ error) {
        throw new UsageError(error.message);
    }
}

module.exports = { run, startAnnouncer };
