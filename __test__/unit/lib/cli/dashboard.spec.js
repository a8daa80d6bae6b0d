'use strict';

// The dashboard's routes, over HTTP. The tests stand in for the observer and the clock.

jest.mock('../../../../lib/cli/fleet/observer.js', () => ({ Observer: jest.fn() }));
jest.mock('../../../../lib/cli/interrupted.js');
jest.mock('node:timers', () => ({ setInterval: jest.fn(() => ({ unref() {} })) }));
jest.mock('node:v8', () => ({ ...jest.requireActual('node:v8'), setFlagsFromString() {} }));
jest.mock('../../../../lib/util/time.js', () => ({ now: jest.fn(() => 0) }));

const { EventEmitter, once } = require('node:events');
const { mkdtempSync, writeFileSync } = require('node:fs');
const { Server, request } = require('node:http');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { text } = require('node:stream/consumers');
const { setInterval } = require('node:timers');
const { rootCertificates } = require('node:tls');

const { run, startDashboard } = require('../../../../lib/cli/commands/serve/index.js');
const { Observer } = require('../../../../lib/cli/fleet/observer.js');
const { UsageError, readAccess } = require('../../../../lib/cli/options.js');
const { now } = require('../../../../lib/util/time.js');

let http, observer, server;

async function get(path, options) {
    const [response] = await once(request({ ...http, path, ...options }).end(), 'response');
    return { body: await text(response), headers: response.headers, status: response.statusCode };
}

const getJson = async path => JSON.parse((await get(path)).body);

beforeEach(async () => {
    const listen = jest.spyOn(Server.prototype, 'listen');

    observer = Object.assign(new EventEmitter(), {
        countWork: jest.fn(async () => 7),
        async discover() {},
        snapshot: {
            brokers: [{ address: 'a:1', name: 'imq', rate: 2 }],
            queues: [{ atLeast: { waiting: 3 }, brokers: [], name: 'Q' }],
            unknown: [],
        },
    });
    Observer.mockReturnValue(observer);
    jest.spyOn(console, 'log').mockImplementation();
    await startDashboard({ http: { host: '127.0.0.1', port: 0 } });
    server = listen.mock.contexts.at(-1);
    http = { host: '127.0.0.1', port: server.address().port };
    observer.emit('tick');
});

afterEach(() => {
    Server.prototype.listen.mock.contexts.forEach(listener => listener.close());
    jest.restoreAllMocks();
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
    expect(await get(path, { method: 'HEAD' })).toMatchObject({
        headers: {
            'cache-control': 'no-store',
            'content-security-policy': "default-src 'self'; img-src data:",
            'content-type': expect.stringContaining(type),
            'x-content-type-options': 'nosniff',
        },
        status: 200,
    });
});

it.each([
    [404, 'an unknown path', '/other'],
    [400, 'an empty queue name', '/queues.json?queue='],
    [400, 'two queue names', '/queues.json?queue=A&queue=B'],
    [200, 'the longest queue name', `/queues.json?queue=${'x'.repeat(2000)}`],
    [400, 'a longer queue name', `/queues.json?queue=${'x'.repeat(2001)}`],
])('responds with %i to %s', async (status, _, path) => {
    expect(await get(path)).toMatchObject({ status });
});

it.each([
    [200, 'LOCALHOST.:80'],
    [200, 'localhost'],
    [200, '[::1]:80'],
    [403, 'evil.localhost'],
    [403, 'localhost.evil.example'],
    [403, '10.0.0.1'],
])('responds with %i to the host %s', async (status, host) => {
    expect(await get('/', { headers: { host } })).toMatchObject({ status });
});

it('responds with 503 if a count fails, and counts again for the next request', async () => {
    observer.countWork.mockRejectedValueOnce(new Error('down'));
    expect(await get('/queues.json')).toMatchObject({ body: '{"error":"down"}', status: 503 });
    expect(await getJson('/queues.json')).toEqual({ Q: 7 });
});

it('shows the ten latest changes, newest first', async () => {
    [...'abcdefghijkl'].forEach(change => observer.emit('change', change));
    expect((await getJson('/fleet.json')).changes).toEqual([...'lkjihgfedc']);
});

it('charts the last 300 samples of the eight busiest brokers', async () => {
    const rates = [5, 1, 9, 2, 3, 4, 6, 7, 8];

    observer.snapshot.brokers = rates.map(rate => ({ address: `a:${rate}`, rate }));
    for (let tick = 0; tick < 300; tick++) {
        observer.emit('tick');
    }
    const { rate, waiting } = (await getJson('/fleet.json')).charts;

    expect(rate.series.map(({ values }) => values[0])).toEqual([5, 9, 2, 3, 4, 6, 7, 8]);
    expect(waiting.series).toMatchObject([{ name: 'Q', values: Array(300).fill(3) }]);
});

it('reuses a page for ten times as long as it took to render', async () => {
    const changesAt = async ms => {
        now.mockReturnValue(ms);
        observer.emit('tick');
        return (await getJson('/fleet.json')).changes;
    };

    now.mockReturnValueOnce(1000).mockReturnValueOnce(1200);
    await get('/fleet.json');
    observer.emit('change', 'new');
    expect([await changesAt(2999), await changesAt(3000)]).toEqual([[], ['new']]);
});

it('reports a busy port as a usage error', async () => {
    await expect(startDashboard({ http })).rejects.toThrow(UsageError);
});

it('counts only the requested queue', async () => {
    expect(await getJson('/queues.json?queue=shop%3AMail')).toEqual({ 'shop:Mail': 7 });
    expect(observer.countWork.mock.calls).toEqual([['shop:Mail']]);
});

it('serves the snapshot with its control characters escaped', async () => {
    observer.snapshot.unknown = ['\x9b'];
    expect((await get('/fleet.json')).body).toContain('"unknown":["\\u009b"]');
});

it('responds with 405 to a write, and names the methods it allows', async () => {
    expect(await get('/', { method: 'PUT' })).toMatchObject({
        headers: { allow: 'GET, HEAD' },
        status: 405,
    });
});

it.each([
    [200, 'any host on a public address', '10.0.0.1', 'dashboard.example'],
    [200, 'its own name on loopback', '127.0.0.1', 'mine:80'],
    [403, 'another name on loopback', '127.0.0.1', 'other:80'],
])('responds with %i to %s', async (status, _, address, host) => {
    // Pretend to be at `address`, while really listening on loopback.
    Server.prototype.listen.mockImplementationOnce(function () {
        server = this.listen(0, '127.0.0.1');
    });
    jest.spyOn(Server.prototype, 'address').mockReturnValueOnce({ address });
    await startDashboard({ http: { host: 'mine', port: 80 } });
    expect(await get('/', { headers: { host }, port: server.address().port })).toMatchObject({
        status,
    });
});

describe('serve --tls', () => {
    const [OLD, RENEWED] = rootCertificates;

    it.each([
        ['picks up a renewed CA', 'ca', RENEWED, RENEWED, 0],
        ['picks up a renewed certificate', 'cert', RENEWED, RENEWED, 0],
        [
            'reports a corrupt certificate and keeps the old one',
            'cert',
            RENEWED.replace(/\n.*/, ''),
            OLD,
            1,
        ],
    ])('%s', async (_, option, written, expected, errors) => {
        const file = join(mkdtempSync(join(tmpdir(), 'serve-')), 'tls.pem');

        writeFileSync(file, OLD);
        jest.spyOn(console, 'error').mockImplementation();
        jest.replaceProperty(process, 'env', {
            IMQ_REDIS_TLS: '0',
            [`IMQ_REDIS_TLS_${option.toUpperCase()}_FILE`]: file,
        });
        const access = readAccess({ tls: true }, process.env);

        expect(await run({ access, http: { ...http, port: 0 } })).toBe(0);
        const [checkFiles] = setInterval.mock.lastCall;

        writeFileSync(file, written);
        checkFiles();
        expect(String(Observer.mock.lastCall[0].access.tls.options[option])).toBe(expected);
        expect(console.error).toHaveBeenCalledTimes(errors);
    });
});
