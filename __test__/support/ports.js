'use strict';

const ports = require('../../lib/testing/ports.js');

/** Three workers pay off even on two cores, since specs spend most of their time waiting. */
const JEST_WORKERS = 3;

/**
 * Finds a free port in this Jest worker's share of the port range. A port also looks free while its
 * server is starting or restarting, so workers that shared one range could take each other's ports.
 */
function freePort() {
    const size = Math.floor((ports.PORT_RANGE.end - ports.PORT_RANGE.start) / JEST_WORKERS);
    const share = Number(process.env.JEST_WORKER_ID ?? 0) % JEST_WORKERS;
    const start = ports.PORT_RANGE.start + share * size;

    return ports.freePort({ start, end: start + size });
}

module.exports = { JEST_WORKERS, freePort };
