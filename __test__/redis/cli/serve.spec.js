'use strict';

const { mkdtempSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { rootCertificates } = require('node:tls');
const prometheus = require('prom-client');

const { times } = require('../../../harness/helpers.js');
const { waitFor } = require('../../../harness/wait.js');
const { START } = require('../../support/simulated-fleet/cli.js');
const { packets } = require('../../support/fixtures/keys.json');
const { bury, client, push, repeat, simulate } = require('../../support/simulated-fleet/index.js');

async function serve(...brokers) {
    const fleet = await simulate(...brokers);

    await fleet.serve();
    return fleet;
}

describe('requests', () => {
    let fleet;

    beforeAll(async () => {
        fleet = await serve({ data: [push(1, 'imq:\x9b')] });
    });

    it.each([
        ['/', 'text/html'],
        ['/page.css', 'text/css'],
        ['/page.mjs', 'text/javascript'],
        ['/uplot.css', 'text/css'],
        ['/uplot.js', 'text/javascript'],
        ['/metrics', 'text/plain'],
        ['/fleet.json', 'application/json'],
    ])('serves %s as %s, with security headers', async (path, type) => {
        expect(await fleet.request(path, { method: 'HEAD' })).toMatchObject({
            headers: {
                allow: 'GET, HEAD',
                'cache-control': 'no-store',
                'content-security-policy': "default-src 'self'; img-src data:",
                'content-type': expect.stringContaining(type),
                'x-content-type-options': 'nosniff',
            },
            status: 200,
        });
    });

    it.each([
        [404, 'an unknown path', { path: '//%zz' }],
        [405, 'a write', { method: 'POST' }],
        [400, 'an unknown parameter', { path: '/queues.json?name=Q' }],
        [400, 'an empty queue name', { path: '/queues.json?queue=' }],
        [400, 'two queue names', { path: '/queues.json?queue=A&queue=B' }],
        [200, 'the longest queue name', { path: `/queues.json?queue=${'x'.repeat(2000)}` }],
        [400, 'a longer queue name', { path: `/queues.json?queue=${'x'.repeat(2001)}` }],
        ...['LOCALHOST.:80', 'localhost', '[::1]:80'].map(host => [
            200,
            host,
            { headers: { host } },
        ]),
        ...['evil.localhost', '127.0.0.1.example.com', '10.0.0.1'].map(host => [
            403,
            host,
            { headers: { host } },
        ]),
    ])('responds with %i to %s', async (status, _, options) => {
        expect(await fleet.request('/', options)).toMatchObject({ status });
    });

    it('escapes control characters', async () => {
        expect((await fleet.request('/fleet.json')).body).toContain('"name":"\\u009b"');
    });
});

it.each([
    ['[::]:80', 200, 'dashboard.example'],
    ['mine:80', 200, 'mine:80'],
    ['mine:80', 403, 'other:80'],
])('on %s, responds with %i to the host %s', async (address, status, host) => {
    const fleet = await simulate();

    fleet.dns.mine = ['127.0.0.1'];
    await fleet.serve(`--http ${address}`);
    expect(await fleet.request('/', { headers: { host } })).toMatchObject({ status });
});

describe('/queues.json', () => {
    it.each([0, 3, 2500])(
        'counts waiting, staged and due messages, and %i leases',
        async leases => {
            const staged = 'imqueue-broker:drain:1:imq:Q';
            const fleet = await serve(
                {
                    data: [
                        push(1),
                        push(5, 'imq:Q:dead-letters'),
                        `ZADD imq:Q:delayed 1 due ${2 * START} later`,
                    ],
                },
                {
                    data: [
                        push(10, staged),
                        push(50, `${staged}Other`),
                        `ZADD ${staged}:delayed 1 a 1 b`,
                        `SADD imqueue-broker:staged ${staged} ${staged}:delayed ${staged}Other`,
                        'ZADD imq:Q:lease-heartbeats 1 c',
                        // The last two entries are pops that came back empty.
                        repeat(leases + 2, '"zadd", "imq:Q:lease-index:c", i, i'),
                        repeat(leases, '"set", i, ""'),
                    ],
                    replies: { SCAN: 'NOPERM' },
                },
            );

            expect(await fleet.get('/queues.json?queue=Q')).toEqual({ Q: 14 + leases });
        },
    );

    it.each([
        ['Q', 2],
        ['shop:Q', 1],
        ['New', 3],
        ['imq-job:New', 2],
        ['shop:New', 0],
        ['sessions:alice', 0],
    ])('counts only the keys that belong to %s', async (name, count) => {
        const fleet = await serve({
            data: [
                push(2),
                ['LPUSH', 'shop:Q', packets[0]],
                ...['imq-job:Q', 'imq:shop:Q', 'sessions:alice'].map(key => push(9, key)),
            ],
        });

        await fleet.brokers[0].call(...push(1, 'imq:New'));
        await fleet.brokers[0].call(...push(2, 'imq-job:New'));
        expect(await fleet.get(`/queues.json?queue=${encodeURIComponent(name)}`)).toEqual({
            [name]: count,
        });
    });

    it('responds with 503 while a count fails, and then counts every queue', async () => {
        const counts = times(20, id => [`Q${id}`, id + 1]);
        const fleet = await serve(
            { data: counts.map(([name, count]) => push(count, `imq:${name}`)) },
            {},
        );

        fleet.brokers[1].replies.LLEN = 'NOPERM';
        for (const query of ['', ...counts.map(([name]) => `?queue=${name}`)]) {
            expect(await fleet.request(`/queues.json${query}`)).toMatchObject({
                body: '{"error":"b:1 forbids LLEN"}',
                status: 503,
            });
        }
        fleet.brokers[1].replies = {};
        expect(await fleet.get('/queues.json')).toEqual(Object.fromEntries(counts));
    });

    it('shares one count between concurrent requests', async () => {
        const fleet = await serve({
            data: [push(1), push(1, 'imq:R')],
            replies: { ZRANGE: () => fleet.clock.sleep(10).then(() => []) },
        });
        const counted = () => fleet.brokers[0].calls('ZRANGE').length;
        const one = fleet.get('/queues.json?queue=Q');

        await waitFor(counted);
        const all = fleet.get('/queues.json');

        await waitFor(() => counted() > 1);
        await fleet.clock.advance(10);
        expect([await one, await all, counted()]).toEqual([{ Q: 1 }, { Q: 1, R: 1 }, 2]);
    });

    it('leaves out aliases and lost brokers, and fails if none remain', async () => {
        const fleet = await serve(
            ...[1, 2, 2].map(id => ({ data: [push(2)], heartbeat: {}, info: { run_id: id } })),
        );

        for (const [index, count] of [4, 2, 2].entries()) {
            expect(await fleet.get('/queues.json?queue=Q')).toEqual({ Q: count });
            fleet.remove(fleet.brokers[index], 'replaced');
        }
        expect(await fleet.get('/queues.json?queue=Q')).toEqual({
            error: 'still listening for brokers',
        });
    });

    it.each([
        ['dns+pool:1', 'could not be resolved'],
        ['b:1', 'is refusing connections'],
    ])('fails if %s %s', async (entry, reason) => {
        const fleet = await simulate({});

        await fleet.serve(`--brokers a:1,${entry}`);
        await fleet.after(2);
        expect(await fleet.get('/queues.json?queue=Q')).toEqual({ error: `${entry} ${reason}` });
    });
});

it('shows the 100 latest changes, newest first, and the last 300 samples', async () => {
    const fleet = await serve();

    await fleet.after(300);
    times(102, id => fleet.announce({ host: `x${id}` }));
    const { changes, charts } = await fleet.after(1);

    expect(changes.map(({ address }) => address)).toEqual(times(100, id => `x${101 - id}:1`));
    expect(charts.rate.times).toHaveLength(300);
});

it('charts write rates and the eight longest queues, even with a broker down', async () => {
    const data = [5, 1, 9, 2, 3, 4, 6, 7, 8].map((count, id) => push(count, `imq:${id}`));
    const { charts } = await (await serve({ data }, { isDown: true })).after(0);

    expect(charts.waiting.series.map(({ peak }) => peak)).toEqual([5, 9, 2, 3, 4, 6, 7, 8]);
    expect(charts.rate.series[0]).toMatchObject({ name: 'a:1', values: [null, 0, 0, 0] });
});

it('charts the queues that are longest now, whichever spiked before', async () => {
    const spikes = times(8, id => `imq:Spike${id}`);
    const fleet = await serve({
        data: [push(5, 'imq:Steady'), ...spikes.map(key => push(90, key))],
    });

    fleet.brokers[0].clients = times(8, id => client({ queue: `Spike${id}` }));
    await fleet.after(3);
    await fleet.brokers[0].call('DEL', ...spikes);
    const { series } = (await fleet.after(3)).charts.waiting;

    expect(series.map(({ peak }) => peak)).toEqual([...times(7, () => 90), 5]);
    expect(series.at(-1).name).toBe('Steady');
});

describe("dead letters' errors", () => {
    const reasonsOf = ({ problems }) => problems.find(it => it.code === 'deadLetters').reasons;

    it('are never read in a fleet without dead letters, or by other commands', async () => {
        const healthy = await serve({ clients: [client()], data: [push(1)] });
        const failing = await simulate({ data: bury('imq:Q', 'down') });

        await failing.run('queues');
        expect([healthy, failing].flatMap(({ brokers }) => brokers[0].calls('HSCAN'))).toEqual([]);
    });

    it('are read for five queues per second, largest first, and then rest', async () => {
        const data = times(12, id => bury(`imq:Q${id}`, ...times(id + 1, () => 'down'))).flat();
        const fleet = await serve({ data });

        await fleet.after(8);
        const reads = fleet.brokers[0].calls('HSCAN');

        expect([...Map.groupBy(reads, ({ at }) => at).values()].map(it => it.length)).toEqual([
            5, 5, 2,
        ]);
        expect(reads[0].args[0]).toBe('imq:Q11:dead-letters:reasons');
    });

    it('follow the dead letters, even if their number stays the same', async () => {
        const fleet = await serve({ data: bury('imq:Q', 'old', 'old') });
        const [a] = fleet.brokers;

        for (const [error, seconds] of [
            ['new', 2],
            ['newer', 17],
        ]) {
            await a.call('FLUSHDB');
            await Promise.all(bury('imq:Q', error).map(command => a.call(...command)));
            expect(reasonsOf(await fleet.after(seconds)).errors).toEqual([{ count: 1, error }]);
        }
    });

    it("aren't needed for a complete count", async () => {
        const fleet = await serve({ data: bury('imq:Q', 'down'), replies: { HSCAN: 'NOPERM' } });
        const snapshot = await fleet.after(0);

        expect([reasonsOf(snapshot), snapshot.unknown]).toEqual([
            { errors: [], sampled: 0, total: 1 },
            [],
        ]);
    });
});

it("says that it's incomplete until it has counted the queues that it found at startup", async () => {
    const fleet = await simulate({ data: [push(1)] }, {});

    fleet.start('serve');
    await fleet.clock.advance(0);
    expect(await fleet.after(1)).toMatchObject({
        queues: [{ waiting: null }],
        unknown: [expect.any(String), expect.any(String)],
    });
});

it('reuses a page for ten times as long as it took to render', async () => {
    const fleet = await simulate();
    let renders = 0;
    class Registry extends prometheus.Registry {
        metrics() {
            fleet.clock.skip(1000);
            return String(++renders);
        }
    }

    await fleet.serve('', { modules: { 'prom-client': { ...prometheus, Registry } } });
    for (const [ms, page] of [
        [0, 1],
        [8000, 1],
        [1000, 2],
    ]) {
        await fleet.clock.advance(ms);
        expect(await fleet.get('/metrics')).toBe(page);
    }
});

describe('with --tls', () => {
    const [OLD, RENEWED] = rootCertificates;

    it.each([
        ['picks up a renewed CA', 'ca', RENEWED, RENEWED, /^$/],
        ['picks up a renewed certificate', 'cert', RENEWED, RENEWED, /^$/],
        ['rejects a corrupt certificate', 'cert', RENEWED.replace(/\n.*/, ''), OLD, /^keeping the/],
    ])('%s', async (_, option, written, expected, log) => {
        const file = join(mkdtempSync(join(tmpdir(), 'serve-')), 'tls.pem');
        const fleet = await simulate({ isDown: true });

        writeFileSync(file, OLD);
        await fleet.serve('--tls', {
            env: { IMQ_REDIS_TLS: '0', [`IMQ_REDIS_TLS_${option.toUpperCase()}_FILE`]: file },
        });
        writeFileSync(file, written);
        await fleet.after(3);
        expect(fleet.brokers[0].connections.at(-1).options.tls[option]).toBe(expected);
        fleet.cli.process.emit('SIGTERM');
        expect(await fleet.cli.finish()).toMatchObject({
            code: 0,
            stderr: expect.stringMatching(log),
        });
    });
});
