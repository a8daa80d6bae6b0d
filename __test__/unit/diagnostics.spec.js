'use strict';

const { subscribe, unsubscribe } = require('node:diagnostics_channel');

const { aRecord, aServer, createHarness } = require('../helpers/harness.js');

describe('diagnostics channels', () => {
    const received = [];
    const subscriptions = ['add', 'remove', 'update', 'notice'].map(name => {
        return [`imqueue-udp-cluster:${name}`, message => received.push([name, message])];
    });
    let harness;
    let manager;

    beforeEach(() => {
        subscriptions.forEach(subscription => subscribe(...subscription));
        harness = createHarness();
        manager = harness.createManager();
        received.length = 0;
    });

    afterEach(async () => {
        subscriptions.forEach(subscription => unsubscribe(...subscription));
        await manager.destroy();
    });

    it('should publish which brokers join, restart and leave', () => {
        harness.listener.adds(aServer(1)).wake();
        harness.listener.hears('update', aServer(1, { id: 'id-2' }), 'id-1').wake();
        harness.listener.hears('remove', aServer(1, { id: 'id-2' }), 'lapsed').wake();

        const server = aRecord(1, { id: 'id-2' });
        expect(received).toEqual([
            ['add', { manager, server: aRecord(1) }],
            ['update', { manager, server, previousId: 'id-1' }],
            ['remove', { manager, server, reason: 'lapsed' }],
        ]);
    });

    it('should publish the lines of the log with their codes', async () => {
        harness.listener.notices('warn', 'bindFailed', 'no port').wake();
        manager.init({ add: () => Promise.reject(new Error('no')), remove() {} });
        harness.listener.adds(aServer(1)).wake();
        await new Promise(setImmediate);

        const notices = received.filter(([name]) => name === 'notice').map(([, notice]) => notice);
        expect(notices).toEqual([
            { level: 'warn', code: 'bindFailed', message: 'RustUDPClusterManager: no port' },
            { level: 'error', code: 'addFailed', message: expect.stringContaining('10.0.0.1') },
        ]);
    });
});
