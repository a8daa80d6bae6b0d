'use strict';

const dgram = require('node:dgram');
const { once } = require('node:events');

const { RustUDPClusterManager } = require('../../index.js');
const { waitForEvent } = require('../../testing/workload/wait.js');
const { createLogger } = require('../helpers/harness.js');
const { freePort } = require('../helpers/udp.js');
const { Notices } = require('./notices.js');

describe('a port that is taken', () => {
    let port;
    let manager;
    let socket;

    beforeEach(async () => {
        port = await freePort();
    });

    afterEach(async () => {
        await manager.destroy();
        socket?.close();
        socket = undefined;
    });

    it('should be logged, and be used as soon as it is free', async () => {
        socket = dgram.createSocket('udp4').bind(port);
        await once(socket, 'listening');

        const notices = new Notices();
        const logged = notices.next('bindFailed');
        manager = new RustUDPClusterManager({ port, logger: createLogger() });
        await logged;
        notices.close();
        expect(manager.listening).toBe(false);

        const listening = waitForEvent(manager, 'listening');
        socket.close();
        socket = undefined;
        await listening;
        expect(manager.listening).toBe(true);
    }, 20_000);
});
