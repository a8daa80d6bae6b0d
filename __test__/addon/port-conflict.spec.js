'use strict';

const dgram = require('node:dgram');
const { once } = require('node:events');

const { RustUDPClusterManager } = require('../../index.js');
const { waitForEvent } = require('../../testing/workload/wait.js');
const { createLogger } = require('../helpers/harness.js');
const { Sender, freePort } = require('../helpers/udp.js');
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

    it('should be shared with programs that allow that, in either order', async () => {
        socket = dgram.createSocket({ type: 'udp4', reuseAddr: true }).bind(port);
        await once(socket, 'listening');
        manager = new RustUDPClusterManager({ port, logger: createLogger() });
        await waitForEvent(manager, 'listening');
        const late = dgram.createSocket({ type: 'udp4', reuseAddr: true }).bind(port);
        await once(late, 'listening');

        const heard = [
            once(socket, 'message'),
            waitForEvent(manager, 'add'),
            once(late, 'message'),
        ];
        const sender = new Sender(port);
        await sender.send('imq-broker\tid-1\tup\t10.0.0.1:6379\t1', '127.255.255.255');

        await Promise.all(heard);
        sender.close();
        late.close();
    });
});
