'use strict';

// Runs `doctor` and `serve` against 1,000 pods, which are simulated with idle sockets.

const { once } = require('node:events');
const { connect } = require('node:net');

const { countCommand } = require('../../../harness/info.js');
const { startFleet } = require('../../../lib/testing/index.js');
const { sleep, waitFor } = require('../../../harness/wait.js');
const { RunningCli, runCli } = require('../../support/cli.js');
const { freePort } = require('../../support/ports.js');

jest.setTimeout(120_000);

const [PODS, SERVICES, CLIENTS_PER_POD, DEAD_HOLDERS] = [1000, 100, 3, 1500];
const RECOMMENDED = ['--notify-keyspace-events', 'Ex', '--tcp-keepalive', '15'];

const sockets = [];
let fleet, a, b;

const serviceOf = pod => `imq:Service${pod % SERVICES}`;
const ownerOf = pod => `pid:1:host:checkout-service-${pod % SERVICES}-7d9f8c6b5d-${10_000 + pod}`;
const replyQueueOf = (pod, client) =>
    `${serviceOf(pod + client + 1)}Client-${String(pod).padStart(32, 'f')}-${client}:client`;
const listOf = brokers => ['--brokers', brokers.map(({ address }) => address).join()];
const repeat = (broker, count, command) =>
    broker.call('EVAL', `for i = 1, ${count} do redis.call(${command}) end`, 0);
const summarize = problems => problems.map(it => `${it.level} ${it.code} ${it.subject}`).sort();

/** Opens a named connection. A reader blocks on an unused key, so it takes no messages. */
async function open({ host, port }, queue, channel, pod) {
    const socket = connect(port, host);
    const block = channel === 'reader' ? 'BLMOVE unused unused RIGHT LEFT 0\r\n' : '';

    sockets.push(socket);
    socket.write(`CLIENT SETNAME ${queue}:${channel}:${ownerOf(pod)}\r\n${block}`);
    await once(socket, 'data');
}

/** Opens the six connections of a pod with one service and three clients. */
function connectPod(broker, pod, readsService) {
    const replyQueues = Array.from({ length: CLIENTS_PER_POD }, (_, id) => replyQueueOf(pod, id));

    return Promise.all([
        open(broker, serviceOf(pod), 'writer+outbox', pod),
        open(broker, serviceOf(pod), 'leases', pod),
        open(broker, serviceOf(pod), readsService ? 'reader' : 'subscription', pod),
        ...replyQueues.map(queue => open(broker, queue, 'reader', pod)),
    ]);
}

async function doctor(...brokers) {
    return JSON.parse((await runCli(['doctor', '--json', ...listOf(brokers)])).stdout);
}

beforeAll(async () => {
    fleet = await startFleet({ brokers: 2, args: RECOMMENDED });
    [a, b] = fleet.brokers;
    for (let pod = 0; pod < PODS; pod++) {
        // Service7 doesn't read the second broker.
        await Promise.all([connectPod(a, pod, true), connectPod(b, pod, pod % SERVICES !== 7)]);
    }
    for (const broker of [a, b]) {
        await repeat(broker, 4000, '"set", "imq:Queue" .. i .. ":reader-presence", ""');
        await repeat(broker, 3, '"set", "imq:Queue" .. i .. ":sweeper", ""');
    }
    await b.call('LPUSH', 'imq:Service7', 'x');
    await b.call('LPUSH', 'imq:Abandoned', 'x');
});

afterAll(async () => {
    sockets.forEach(socket => socket.destroy());
    await fleet?.stop();
});

it('doctor passes on a healthy broker without repeatedly listing its connections', async () => {
    expect(await doctor(a)).toMatchObject({ findings: [], skipped: [] });
    // A slow machine may take long enough to need a second listing.
    expect(await countCommand(a, 'client|list')).toBeLessThanOrEqual(2);
});

it('serve reports real problems, but none for a service that has just started', async () => {
    const address = `127.0.0.1:${await freePort()}`;
    const serve = new RunningCli(['serve', '--http', address, ...listOf([a, b])]);
    const get = async path => (await fetch(`http://${address}${path}`)).json();
    const expected = ['error missedBroker Service7', 'error noConsumer Abandoned'];
    const seen = new Set();

    try {
        await serve.logged('The dashboard is at');
        await waitFor(async () => (await get('/queues.json')).Abandoned === 1, 30_000);
        await Promise.all([a, b].map(broker => open(broker, 'imq:New', 'reader', 0)));
        await a.call('LPUSH', 'imq:New', 'x');
        const snapshot = await waitFor(async () => {
            await sleep(250);
            const latest = await get('/fleet.json');
            const isNewRead = latest.queues.find(({ name }) => name === 'New')?.consumers === 1;

            summarize(latest.problems.filter(({ code }) => code !== 'slow')).forEach(it =>
                seen.add(it),
            );
            return isNewRead && expected.every(it => seen.has(it)) && latest;
        }, 60_000);

        expect([...seen].sort()).toEqual(expected);
        expect(snapshot.unknown).toEqual([]);
        expect(snapshot.queues).toHaveLength(SERVICES + 2);
        expect(await countCommand(b, 'client|list')).toBeLessThanOrEqual(3);
    } finally {
        await serve.close();
    }
});

it('doctor finds every stranded reply and orphaned lease when a broker has no consumers', async () => {
    const unread = await fleet.add();
    const replyQueues = [0, PODS / 2, PODS - 1].map(pod => replyQueueOf(pod, 0));
    const consumer = 'string.format("%08x-3f41-8d6a-8c1e", i)';

    await Promise.all(replyQueues.map(key => unread.call('LPUSH', key, 'x')));
    await repeat(
        a,
        DEAD_HOLDERS,
        `"lpush", "imq:Service1:worker:" .. ${consumer} .. "-5a7d2e8f4b60:1000000000000", ""`,
    );
    await repeat(a, DEAD_HOLDERS, `"zadd", "imq:Service1:lease-index:" .. ${consumer}, 1, ""`);
    const { findings, skipped } = await doctor(a, unread);
    const errors = findings.filter(({ level }) => level === 'error');

    expect(summarize(errors)).toEqual(
        [
            'error orphanedLeases Service1',
            ...replyQueues.map(key => `error missedBroker ${key}`),
        ].sort(),
    );
    expect(errors.find(({ code }) => code === 'orphanedLeases').message).toMatch(
        `has ${DEAD_HOLDERS} leases`,
    );
    expect(skipped).toEqual([]);
});
