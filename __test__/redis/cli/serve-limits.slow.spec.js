'use strict';

// Attacks a real `serve` process and checks its peak memory. The Helm chart allows 256 MiB.

const { once } = require('node:events');
const { connect } = require('node:net');

const { times } = require('../../../harness/helpers.js');
const { waitFor } = require('../../../harness/wait.js');
const { scenarios } = require('../../support/cli.js');
const { resourceUsage } = require('../../support/resource-usage.js');
const { onLinux } = require('../../support/skip-if.js');
const { Sender } = require('../../support/udp.js');

const scenario = scenarios({
    brokers: 3,
    declare: onLinux('it needs /proc', it),
    timeout: 180_000,
});
const inParallel = (count, action) => Promise.all(times(count, action));
const head = path => `GET ${path} HTTP/1.1\r\nHost: localhost\r\n`;
const peakMegabytes = ({ pid }) => resourceUsage(pid).peakMemory / 1024;

/** Resolves with a connection that never reads. */
async function open(address) {
    const [host, port] = address.split(':');
    const socket = connect(port, host);

    await once(socket, 'connect');
    return socket.on('error', () => {});
}

scenario(
    'stays responsive and within its memory limit under attack',
    async ({ brokers, keep, serve }) => {
        await brokers[0].call('LPUSH', 'imq:Orders', 1, 2);
        const { address, command, get, url } = await serve();
        const sockets = [];
        const attack = async (count, text) => {
            const batch = await inParallel(count, () => open(address));

            sockets.push(...batch);
            batch.forEach(socket => socket.write(text));
            expect(await get('/queues.json?queue=Orders')).toEqual({ Orders: 2 });
        };
        const manyQueues = Array.from(
            { length: 1500 },
            (_, index) => `queue=${index.toString(36)}`,
        ).join('&');

        keep({ close: () => sockets.forEach(socket => socket.destroy()) });
        await waitFor(async () => (await get('/queues.json?queue=Orders')).Orders, 60_000);
        expect(
            await inParallel(
                3,
                async () => (await fetch(`${url}/queues.json?${manyQueues}`)).status,
            ),
        ).toEqual([400, 400, 400]);

        // Send pipelined requests, endless bodies, and then more unfinished requests than the
        // connection limit allows.
        await attack(100, Buffer.from(`${head('/metrics')}\r\n`.repeat(2000)));
        await attack(
            100,
            Buffer.from(`${head('/')}Content-Length: 99999999\r\n\r\n${'x'.repeat(500_000)}`),
        );
        for (let round = 0; round < 5; round++) {
            await attack(400, `${head('/')}Cookie: ${'x'.repeat(15_000)}`);
        }
        expect(resourceUsage(command.pid).descriptors).toBeLessThan(1300);
        expect(peakMegabytes(command)).toBeLessThan(150);
    },
);

scenario('serves 1,000 queues to concurrent clients', async ({ brokers, serve }) => {
    await brokers[0].call('EVAL', 'for i = 0, 999 do redis.call("lpush", "imq:Q" .. i, "") end', 0);
    const { command, get, url } = await serve();
    const read = async path => (await fetch(url + path)).text();

    await waitFor(async () => (await get('/queues.json')).Q999, 60_000);
    const [counts, totals, metrics, dashboards] = await Promise.all([
        inParallel(1000, async index => (await get(`/queues.json?queue=Q${index}`))[`Q${index}`]),
        inParallel(10, async () => Object.keys(await get('/queues.json')).length),
        inParallel(20, async () => (await read('/metrics')).includes('{queue="Q999"} 1')),
        inParallel(20, async () => (await get('/fleet.json')).queues.length),
    ]);

    expect([counts, totals, metrics, dashboards].map(values => [...new Set(values)])).toEqual([
        [1],
        [1000],
        [true],
        [1000],
    ]);
    expect(peakMegabytes(command)).toBeLessThan(200);
});

scenario(
    'forgets short-lived forged brokers, but not a real one',
    async ({ brokers, fleet, keep, serve }) => {
        const { command, get } = await serve();
        const sender = keep(new Sender(fleet.port));
        // Nothing listens on this host.
        const forge = port => ({ host: '127.0.0.2', id: `forged-${port}`, port });
        const listed = async () => (await get('/fleet.json')).brokers;

        await waitFor(async () => (await listed()).filter(it => it.isUsable).length === 3, 60_000);
        await brokers[0].leave();
        for (let first = 1; first < 2000; first += 50) {
            for (const type of ['up', 'down']) {
                await inParallel(50, index => sender[type](forge(first + index)));
                // Give `serve` time to catch up, so that it doesn't drop many datagrams.
                await get('/unknown');
            }
        }
        await waitFor(async () => {
            await sender.up(forge(3000));
            return (await listed()).some(it => it.address === '127.0.0.2:3000');
        }, 60_000);

        // Dropped `down` announcements can leave a few forged brokers up.
        expect((await listed()).filter(it => it.state !== 'up').length).toBeLessThanOrEqual(100);
        expect(await listed()).toContainEqual(
            expect.objectContaining({ address: brokers[0].address, state: 'unannounced' }),
        );
        expect(command.lines.length).toBeLessThan(20);
        expect(peakMegabytes(command)).toBeLessThan(150);
    },
);
