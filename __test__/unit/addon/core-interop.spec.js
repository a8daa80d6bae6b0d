'use strict';

const { EventEmitter } = require('node:events');
const { UDPClusterManager } = require('@imqueue/core');

const { RustUDPClusterManager } = require('../../../index.js');
const { sleep, waitForEvent } = require('../../../harness/wait.js');
const { createCluster, createLogger } = require('../../support/fake-package.js');
const { runScript } = require('../../support/run-node.js');
const { Sender, datagram, freePort } = require('../../support/udp.js');

/** Heartbeat intervals, in seconds. The short one lets a broker time out during its scenario. */
const SHORT = 0.1;
const LONG = 60;

/** A scenario step that waits for every broker with the short interval to time out. */
const TIMEOUT = 'timeout';

const up = (id, host, interval = LONG) => datagram({ id, host, interval });
const down = (id, host) => datagram({ id, host, type: 'down' });

/** The datagrams to send, and the calls that each manager should make to its cluster. */
const SCENARIOS = {
    'both add a broker once, despite repeated heartbeats': {
        sent: [up('a', 'host-1'), up('a', 'host-1'), up('a', 'host-1')],
        core: ['add a host-1'],
        ours: ['add a host-1'],
    },
    'both remove a broker that leaves': {
        sent: [up('a', 'host-1'), down('a', 'host-1')],
        core: ['add a host-1', 'remove a host-1'],
        ours: ['add a host-1', 'remove a host-1'],
    },
    'both remove a broker that crashes': {
        sent: [up('a', 'host-1', SHORT), TIMEOUT],
        core: ['add a host-1', 'remove a host-1'],
        ours: ['add a host-1', 'remove a host-1'],
    },
    'both add brokers with different names': {
        sent: [up('a', 'host-1'), datagram({ name: 'other', id: 'b', host: 'host-2' })],
        core: ['add a host-1', 'add b host-2'],
        ours: ['add a host-1', 'add b host-2'],
    },
    'only ours keeps a broker that restarts at the same address': {
        sent: [up('a', 'host-1', SHORT), up('b', 'host-1'), TIMEOUT],
        core: ['add a host-1', 'remove a host-1'],
        ours: ['add a host-1'],
    },
    "only ours removes a moved broker's old address": {
        sent: [up('a', 'host-1', SHORT), up('a', 'host-2'), TIMEOUT],
        core: ['add a host-1'],
        ours: ['add a host-1', 'remove a host-1'],
    },
    'only ours ignores a "down" with the wrong ID': {
        sent: [up('a', 'host-1'), down('b', 'host-1')],
        core: ['add a host-1', 'remove b host-1'],
        ours: ['add a host-1'],
    },
    'only ours ignores a "down" with the wrong address': {
        sent: [up('a', 'host-1'), down('a', 'host-2')],
        core: ['add a host-1', 'remove a host-2'],
        ours: ['add a host-1'],
    },
    'only ours ignores an "up" that arrives after the "down"': {
        sent: [up('a', 'host-1'), down('a', 'host-1'), up('a', 'host-1')],
        core: ['add a host-1', 'remove a host-1', 'add a host-1'],
        ours: ['add a host-1', 'remove a host-1'],
    },
    'only ours parses an IPv6 address': {
        sent: [up('a', '[fd00::1]')],
        core: ['add a [fd00'],
        ours: ['add a fd00::1'],
    },
    'only ours rejects a malformed address': {
        sent: ['imq-broker\ta\tup\thost-1:6379abc\t60'],
        core: ['add a host-1'],
        ours: [],
    },
};

const createTheirs = options => new UDPClusterManager(options);
const createOurs = options => new RustUDPClusterManager({ ...options, logger: createLogger() });

describe("our manager compared with core 2.0.26's", () => {
    afterEach(() => Promise.all(cleanups.splice(0).map(close => close())));

    it.each(Object.entries(SCENARIOS))('%s', async (_, { sent, core, ours }) => {
        expect(await play(sent, createTheirs)).toEqual(core);
        expect(await play(sent, createOurs)).toEqual(ours);
    });

    it.each(['', 'x', 'imq-broker\ta'])(
        'ours ignores the datagram %j, which crashes core',
        async content => {
            const { stderr } = await runScript(`
            const { UDPClusterManager } = require('@imqueue/core');
            const { Sender } = require('./__test__/support/udp.js');
            const port = ${await freePort()};
            const sender = new Sender(port);
            new UDPClusterManager({ port });
            setInterval(() => sender.send(${JSON.stringify(content)}), 20);
        `);

            expect(stderr).toContain("reading 'toLowerCase'");
            expect(await play([content], createOurs)).toEqual([]);
        },
    );
});

/** Cleanup functions for the current test's managers and sockets. */
const cleanups = [];

/** Plays a scenario against a new manager, and resolves with the calls made to its cluster. */
async function play(scenario, createManager) {
    const port = await freePort();
    const manager = createManager({ port, aliveTimeoutCorrection: 400 });
    const sender = new Sender(port);
    const { calls, cluster, events } = createRecordedCluster();
    let fences = 0;

    /** Announces an extra broker and waits for it, so that we know earlier steps are done. */
    const sendFence = async (event, interval) => {
        fences += 1;
        const fence = { name: 'fence', id: `fence-${fences}`, host: 'fence', port: fences };
        const happened = waitForEvent(events, event, ({ id }) => id === fence.id);
        await sender.up({ ...fence, interval });
        await happened;
    };

    cleanups.push(
        () => sender.close(),
        () => manager.destroy(),
    );
    manager.init(cluster);
    await listening(sender, events);
    for (const step of scenario) {
        if (step === TIMEOUT) {
            await sendFence('remove', SHORT);
        } else {
            await sender.send(step);
            await sendFence('add', LONG);
        }
    }
    return calls;
}

/** Core's manager has no `listening` event, so keep announcing a broker until it's added. */
async function listening(sender, events) {
    const heard = waitForEvent(events, 'add');
    do {
        await sender.up({ name: 'fence', id: 'first', host: 'first', interval: LONG });
    } while (!(await Promise.race([heard, sleep(10)])));
}

/** Imitates core 2.x's cluster and records its calls, except those for fences. */
function createRecordedCluster() {
    const cluster = createCluster();
    const events = new EventEmitter();
    const calls = [];
    const record = event => server => {
        if (server.name !== 'fence') {
            calls.push(`${event} ${server.id} ${server.host}`);
        }
        events.emit(event, server);
        return cluster[event](server);
    };

    return {
        calls,
        cluster: { ...cluster, add: record('add'), remove: record('remove') },
        events,
    };
}
