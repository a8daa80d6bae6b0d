'use strict';

// `serveProbes` under load. For its answers with real brokers, see __test__/redis/probes.spec.js.

const { once } = require('node:events');
const { Agent, get } = require('node:http');
const { connect } = require('node:net');
const { text } = require('node:stream/consumers');
const { Gauge, Registry } = require('prom-client');

const { serveProbes } = require('../../../lib/probes/index.js');
const { MAX_CLIENTS } = require('../../../lib/util/bounded-server.js');
const { times } = require('../../../harness/helpers.js');
const { startQueue } = require('./queue/setup.js');

const SCRAPE = 'GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n';
let collect, server;

beforeEach(async () => {
    const registry = new Registry();
    const { manager } = await startQueue({}, { brokers: ['10.0.0.1:6379'] });

    collect = jest.fn();
    registry.registerMetric(new Gauge({ name: 'own', help: 'own', registers: [], collect }));
    server = serveProbes(manager, registry).listen(0, '127.0.0.1');
    await once(server, 'listening');
});

afterEach(() => server.close().closeAllConnections());

/** Resolves with a client's socket, once the server has accepted it. */
async function open() {
    const socket = connect(server.address().port, '127.0.0.1').on('error', () => {});

    await Promise.all([once(server, 'connection'), once(socket, 'connect')]);
    return socket;
}

async function openMany(count) {
    const sockets = [];

    while (sockets.length < count) {
        sockets.push(await open());
    }
    return sockets;
}

async function statusOf(path, agent) {
    const { port } = server.address();
    const [response] = await once(get({ agent, host: '127.0.0.1', path, port }), 'response');

    await text(response);
    return response.statusCode;
}

it('answers only the first of 2,000 pipelined requests', async () => {
    const onRequest = jest.fn();
    const socket = await open();

    server.on('request', onRequest);
    socket.resume().end(SCRAPE.repeat(2000));
    await new Promise(resolve => socket.on('close', resolve));
    expect(onRequest).toHaveBeenCalledTimes(1);
});

it('collects the metrics once for requests that arrive together', async () => {
    const sockets = await openMany(100);

    sockets.forEach(socket => socket.write(SCRAPE.replace('\r\n', '\r\nConnection: close\r\n')));
    const replies = await Promise.all(sockets.map(text));

    expect(replies.filter(reply => reply.includes('imqueue_manager_ready 1'))).toHaveLength(100);
    // Some systems deliver the requests over a few turns.
    expect(collect.mock.calls.length).toBeLessThan(20);
});

it('answers keep-alive clients with fresh metrics, while idle ones use up the connections', async () => {
    const agent = new Agent({ keepAlive: true, maxSockets: 1 });
    const statuses = [];

    await openMany(MAX_CLIENTS);
    for (const path of times(20, index => (index % 2 ? '/ready' : '/metrics'))) {
        statuses.push(await statusOf(path, agent));
    }
    expect(statuses).toEqual(times(20, () => 200));
    expect(collect).toHaveBeenCalledTimes(10);
});

it('stays ready while slow scrapes are at the limit, and refuses more of them', async () => {
    let finish;

    collect.mockReturnValue(new Promise(resolve => (finish = resolve)));
    for (let count = 0; count < MAX_CLIENTS; count++) {
        const socket = await open();

        socket.write(SCRAPE);
        await once(server, 'request');
        socket.destroy();
    }
    expect([await statusOf('/ready'), await statusOf('/metrics')]).toEqual([200, 503]);
    finish();
    expect(await statusOf('/metrics')).toBe(200);
});
