// @ts-check
'use strict';

const ensureRedis = require('../../testing/ensure-redis.js');
const { USER_CACHE } = require('../../testing/find-server.js');
const { startFleet } = require('../../testing/index.js');
const announce = require('./announce.js');
const { startDashboard } = require('./serve/index.js');

/** The settings that docs/deployment.md recommends. */
const ARGS = ['--notify-keyspace-events', 'Ex', '--tcp-keepalive', '15', '--maxmemory', '256mb'];

/** Runs brokers on 127.0.0.1 and the dashboard, until it is interrupted. */
exports.run = async (/** @type {import('../options.js').Settings} */ settings) => {
    ensureRedis({ cacheRoot: USER_CACHE });
    const fleet = await startFleet({ args: ARGS, brokers: 0 });

    try {
        // A test fleet has a private UDP port. These brokers go to the port of your services.
        const brokers = Array.from({ length: settings.brokers }, () =>
            fleet.add({ announce: false }),
        );
        const endpoints = await Promise.all(brokers);

        await startDashboard({ ...settings, access: {} });
        return await announce.run({ ...settings, endpoints });
    } finally {
        await fleet.stop();
    }
};
