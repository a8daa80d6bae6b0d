'use strict';

const { once } = require('node:events');

const { RustUDPClusterManager } = require('../../../index.js');
const { waitForEvent } = require('../../../harness/wait.js');
const { createLogger } = require('../../support/fake-package.js');
const { Sender, freePort } = require('../../support/udp.js');
const { LogRecords } = require('./log-records.js');

/**
 * Starts a real manager on a free port, along with a sender that targets it.
 *
 * @param {object} [options] - passed to the manager
 */
async function startListener(options) {
    const port = options?.port ?? (await freePort());
    const logger = createLogger();
    const logRecords = new LogRecords();
    const manager = new RustUDPClusterManager({ port, relay: false, logger, ...options });
    const sender = new Sender(port);
    let fences = 0;

    await once(manager, 'listening');
    return {
        logger,
        manager,
        logRecords,
        port,
        sender,

        /** Waits for all earlier datagrams to be processed, by announcing one more broker. */
        async fence() {
            fences += 1;
            const id = `fence-${fences}`;
            const added = waitForEvent(manager, 'add', server => server.id === id);
            await sender.up({ id, host: 'fence', port: fences, name: 'fence', interval: 600 });
            await added;
        },

        async close() {
            sender.close();
            await manager.destroy();
            logRecords.close();
        },
    };
}

/** Collects a manager's events as `[event, server]`, leaving out the fences. */
function collect(manager) {
    const events = [];
    for (const event of ['add', 'remove', 'update']) {
        manager.on(event, server => {
            if (server.name !== 'fence') {
                events.push([event, server]);
            }
        });
    }
    return events;
}

module.exports = { collect, startListener };
