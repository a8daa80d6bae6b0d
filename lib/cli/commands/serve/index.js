'use strict';

const { once } = require('node:events');
const { readFileSync } = require('node:fs');
const { createSecureContext } = require('node:tls');
const { setFlagsFromString } = require('node:v8');

const { MAX_CLIENTS, createBoundedServer } = require('../../../util/bounded-server.js');
const { readVariables, watchFiles } = require('../../../transport/tls.js');
const { endpointOf, isLoopback } = require('../../../util/server.js');
const { Observer } = require('../../fleet/observer.js');
const { now } = require('../../../util/time.js');
const { MAX_NAME_LENGTH } = require('../../fleet/keys.js');
const { printableJson } = require('../../format.js');
const { interrupted } = require('../../interrupted.js');
const { UsageError } = require('../../options.js');
const { withAdvice } = require('../doctor/advice.js');
const { History } = require('./history.js');
const { collectMetrics } = require('./metrics.js');
const { WorkCounter } = require('./work.js');

/** @typedef {import('../../options.js').Settings} Settings */
/** @typedef {import('../../../util/bounded-server.js').Reply} Reply */
/** @typedef {Record<string, (query: URLSearchParams) => Reply | Promise<Reply>>} Routes */

/** A restart takes several, and the one about its lost messages must outlast the others' restarts. */
const MAX_CHANGES = 100;
const SCRIPTS = [
    'page.mjs',
    'banner.mjs',
    'charts.mjs',
    'dom.mjs',
    'sortable-table.mjs',
    'tables.mjs',
];

/** The maximum fraction of time to spend rendering each page, however often it's requested. */
const RENDER_SHARE = 0.1;

/**
 * The `Host` headers to accept when we listen on loopback. Any other name could be a DNS rebinding
 * attack, in which a web page tries to read the dashboard.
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
    const interrupt = interrupted();

    // By default, V8 lets the heap grow to several times the live data, which would exceed the Helm
    // chart's memory limit.
    setFlagsFromString('--semi-space-growth-factor=1');
    setFlagsFromString('--heap-growing-percent=30');
    reloadTlsFiles(settings.access.tls);
    await startDashboard(settings);
    await interrupt;
    return 0;
}

/** Like a service, `serve` can outlive its certificates. New connections use the renewed ones. */
function reloadTlsFiles(/** @type {Settings['access']['tls']} */ tls) {
    if (tls?.options.ca || tls?.options.cert) {
        watchFiles(
            () => readVariables({ ...process.env, IMQ_REDIS_TLS: '1' }).options,
            tls.options,
            options => {
                // Throws if only the certificate or only the key has been renewed so far.
                createSecureContext(options);
                tls.options = options;
            },
            console.error,
        );
    }
}

/** @throws {UsageError} if the server can't listen on the address */
async function startDashboard(/** @type {Settings} */ settings) {
    const address = endpointOf(settings.http);
    const observer = new Observer({ ...settings, readsErrors: true }).on('log', console.error);
    const routes = createRoutes(observer, settings);
    // Without a host, Node.js listens on `::`, or on 0.0.0.0 if the system has no IPv6.
    const bind = settings.http.host === '::' ? { port: settings.http.port } : settings.http;
    const server = createBoundedServer(answer, () => json({ error: 'Too many requests' }, 503));

    /** @type {(request: import('node:http').IncomingMessage) => Promise<Reply>} */
    async function answer(request) {
        const { host = '' } = request.headers;

        return isLocal && host !== address && !LOOPBACK_HOST.test(host)
            ? json({ error: 'The Host header does not refer to this machine' }, 403)
            : route(routes, request).catch(({ message }) => json({ error: message }, 503));
    }

    server.listen({ ...bind, backlog: MAX_CLIENTS });
    await once(server, 'listening').catch(({ code }) => {
        throw new UsageError(
            `Cannot serve on port ${settings.http.port} (${code}). Use --http to choose another address`,
        );
    });
    const isLocal = isLoopback(
        /** @type {import('node:net').AddressInfo} */ (server.address()).address,
    );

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
function createRoutes(/** @type {Observer} */ observer, /** @type {Settings} */ settings) {
    // Right after startup, `/queues.json` waits for the brokers to be discovered.
    const started = observer.discover({ expect: 1, wait: 5 }).then(() => once(observer, 'tick'));
    const charts = { rate: new History(), waiting: new History() };
    /** @type {import('../../fleet/types.js').Change[]} */
    let changes = [];
    const work = new WorkCounter(observer);
    /** @type {Promise<Reply> | undefined} */
    let allWork;

    observer.on('change', change => (changes = [change, ...changes].slice(0, MAX_CHANGES)));
    observer.on('tick', () => {
        charts.rate.record(observer.snapshot.brokers.map(broker => [broker.address, broker.rate]));
        charts.waiting.record(
            observer.snapshot.queues.map(queue => [
                queue.name,
                queue.atLeast.waiting,
                queue.waiting === null,
            ]),
        );
    });
    return {
        '/': file('./page/index.html', 'html'),
        '/page.css': file('./page/page.css', 'css'),
        ...Object.fromEntries(
            SCRIPTS.map(name => [`/${name}`, file(`./page/${name}`, 'javascript')]),
        ),
        '/uplot.css': file('uplot/dist/uPlot.min.css', 'css'),
        '/uplot.js': file('uplot/dist/uPlot.iife.min.js', 'javascript'),
        '/fleet.json': cached(observer, () => {
            const { snapshot } = observer;
            const problems = withAdvice(snapshot.problems, settings);

            return json({ ...snapshot, problems, changes, charts });
        }),
        '/metrics': cached(observer, async () => {
            const registry = collectMetrics(observer.snapshot);
            return reply(registry.contentType, await registry.metrics());
        }),
        '/queues.json': async query => {
            const name = query.get('queue');

            if (query.size > (name ? 1 : 0) || Number(name?.length) > MAX_NAME_LENGTH) {
                return json({ error: 'Expected one ?queue=NAME, or no query' }, 400);
            }
            await started;
            if (name) {
                return json({ [name]: await work.countOne(name) });
            }
            // Concurrent requests share one reply.
            allWork ??= work
                .countAll()
                .then(json)
                .finally(() => (allWork = undefined));
            return allWork;
        },
    };
}

/** Large pages are slow to render, so requests share a copy until at least the next poll. */
function cached(
    /** @type {Observer} */ observer,
    /** @type {() => Reply | Promise<Reply>} */ render,
) {
    /** @type {Promise<Reply> | undefined} */
    let page;
    let keptUntil = 0;

    observer.on('tick', () => {
        if (now() >= keptUntil) {
            page = undefined;
        }
    });
    return () => {
        const start = now();

        page ??= Promise.resolve(render()).finally(() => {
            keptUntil = start + (now() - start) / RENDER_SHARE;
        });
        return page;
    };
}

function file(/** @type {string} */ path, /** @type {string} */ subtype) {
    const page = reply(
        `text/${subtype}; charset=utf-8`,
        readFileSync(require.resolve(path), 'utf8'),
    );
    return () => page;
}

function json(/** @type {object} */ value, status = 200) {
    return reply('application/json', printableJson(value), status);
}

/** @type {(type: string, text: string, status?: number) => Reply} */
function reply(type, text, status = 200) {
    return { body: Buffer.from(text), headers: { ...HEADERS, 'content-type': type }, status };
}

module.exports = { run, startDashboard };
