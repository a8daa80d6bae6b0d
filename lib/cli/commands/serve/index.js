// @ts-check
'use strict';

const { once } = require('node:events');
const { readFileSync } = require('node:fs');
const { createServer } = require('node:http');

const { endpointOf, isLoopback } = require('../../../util/server.js');
const { Observer } = require('../../fleet/observer.js');
const { printableJson } = require('../../format.js');
const { interrupted } = require('../../interrupted.js');
const { UsageError } = require('../../options.js');
const { History } = require('./history.js');
const { collectMetrics } = require('./metrics.js');

/** @typedef {import('../../options.js').Settings} Settings */
/** @typedef {{ status?: number, type: string, body: string }} Reply */
/** @typedef {Record<string, (query: URLSearchParams) => Reply | Promise<Reply>>} Routes */

const MAX_CHANGES = 10;

/**
 * The `Host` headers that a server on loopback accepts. Any other name may be DNS rebinding, by
 * which a foreign web page tries to read the dashboard.
 */
const LOOPBACK_HOST = /^(localhost\.?|127(\.\d+){3}|\[::1\])(:\d+)?$/i;

const HEADERS = {
    allow: 'GET, HEAD',
    'cache-control': 'no-store',
    'content-security-policy': "default-src 'self'; img-src data:",
    'x-content-type-options': 'nosniff',
};

/** Serves the dashboard until the command is interrupted. */
async function run(/** @type {Settings} */ settings) {
    const end = interrupted();

    await startDashboard(settings);
    await end;
    return 0;
}

/** @throws {UsageError} if the server cannot listen on the address */
async function startDashboard(/** @type {Settings} */ settings) {
    const address = endpointOf(settings.http);
    const routes = createRoutes(new Observer(settings).on('notice', console.error));
    // Without a host, Node.js listens on `::`, or on 0.0.0.0 if the system has no IPv6.
    const bind = settings.http.host === '::' ? { port: settings.http.port } : settings.http;
    const server = createServer().listen(bind);

    await once(server, 'listening').catch(({ code }) => {
        throw new UsageError(
            `Cannot serve on port ${settings.http.port} (${code}). Choose another --http`,
        );
    });
    const isLocal = isLoopback(
        /** @type {import('node:net').AddressInfo} */ (server.address()).address,
    );

    server.on('request', async (request, response) => {
        const { host = '' } = request.headers;
        const reply =
            isLocal && host !== address && !LOOPBACK_HOST.test(host)
                ? json({ error: `The Host header "${host}" does not refer to this machine` }, 403)
                : await route(routes, request).catch(({ message }) =>
                      json({ error: message }, 503),
                  );

        response.writeHead(reply.status ?? 200, { ...HEADERS, 'content-type': reply.type });
        response.end(reply.body);
    });
    console.log(`The dashboard is at http://${address}`);
}

/** @type {(routes: Routes, request: import('node:http').IncomingMessage) => Promise<Reply>} */
async function route(routes, { method, url = '' }) {
    const [path] = url.split('?');

    if (method !== 'GET' && method !== 'HEAD') {
        return json({ error: 'This server is read-only' }, 405);
    }
    return Object.hasOwn(routes, path)
        ? routes[path](new URLSearchParams(url.slice(path.length)))
        : json({ error: 'Unknown path. Try /, /metrics, /queues.json or /fleet.json' }, 404);
}

/** @returns {Routes} */
function createRoutes(/** @type {Observer} */ observer) {
    // A request right after the start waits for the brokers.
    const started = observer.discover({ expect: 1, wait: 5 }).then(() => once(observer, 'tick'));
    const charts = { rate: new History(), waiting: new History() };
    /** @type {import('../../fleet/types.js').Change[]} */
    let changes = [];

    observer.on('change', change => (changes = [change, ...changes].slice(0, MAX_CHANGES)));
    observer.on('tick', () => {
        charts.rate.record(observer.snapshot.brokers.map(broker => [broker.address, broker.rate]));
        charts.waiting.record(
            observer.snapshot.queues.map(queue => [queue.name, queue.atLeast.waiting]),
        );
    });
    return {
        '/': file('./page/index.html', 'html'),
        '/page.css': file('./page/page.css', 'css'),
        '/page.mjs': file('./page/page.mjs', 'javascript'),
        '/uplot.css': file('uplot/dist/uPlot.min.css', 'css'),
        '/uplot.js': file('uplot/dist/uPlot.iife.min.js', 'javascript'),
        '/fleet.json': () => json({ ...observer.snapshot, changes, charts }),
        '/metrics': async () => {
            const registry = collectMetrics(observer.snapshot);
            return { type: registry.contentType, body: await registry.metrics() };
        },
        '/queues.json': query => started.then(() => workByQueue(observer, query)),
    };
}

/**
 * Answers `/queues.json` with the messages that wait or run. A service that keeps up has an empty
 * queue, and must not be scaled in for that. Rejects if a number is unknown, because an autoscaler
 * would take 0 for an idle queue.
 */
async function workByQueue(/** @type {Observer} */ observer, /** @type {URLSearchParams} */ query) {
    const { queues, unknown } = observer.snapshot;

    if ([...query].some(([key, value]) => key !== 'queue' || value === '')) {
        return json({ error: `Expected ?queue=NAME, got ?${query}` }, 400);
    }
    if (query.size === 0 && unknown.length > 0) {
        throw new Error(unknown[0]);
    }
    const names = query.size === 0 ? queues.map(({ name }) => name) : query.getAll('queue');
    const entries = await Promise.all(
        names.map(async name => [name, await observer.countWork(name)]),
    );

    return json(Object.fromEntries(entries));
}

function file(/** @type {string} */ path, /** @type {string} */ subtype) {
    const body = readFileSync(require.resolve(path), 'utf8');
    return () => ({ type: `text/${subtype}; charset=utf-8`, body });
}

function json(/** @type {object} */ value, status = 200) {
    return { status, type: 'application/json', body: printableJson(value) };
}

module.exports = { run, startDashboard };
