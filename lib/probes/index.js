'use strict';

// A readiness probe and Prometheus metrics for a service. See types.d.ts for the public API.

const cluster = /** @type {import('node:cluster').Cluster} */ (
    /** @type {unknown} */ (require('node:cluster'))
);
// Imported so that fake timers in the user's tests can't replace it.
const { setImmediate } = require('node:timers');
const { Counter, Gauge, Registry } = require('prom-client');

const validate = require('../util/validate.js');
const { createBoundedServer } = require('../util/bounded-server.js');
const { HISTOGRAMS, METRICS } = require('./metrics.js');

/** @typedef {import('../util/bounded-server.js').Reply} Reply */
/** @typedef {import('node:http').IncomingMessage} Request */

const PREFIX = 'imqueue_manager_';

/**
 * `node:cluster` workers can share a port, and then take turns answering scrapes. Without a label
 * to tell them apart, their counters would look like one that keeps resetting.
 */
const OWN_LABELS = cluster.worker ? { worker: String(cluster.worker.id) } : {};

/** @type {typeof import('./types.js').registerMetrics} */
function registerMetrics(manager, registry) {
    validate.methods(manager, 'the manager', ['stats']);
    validate.methods(registry, 'the registry', ['metrics', 'registerMetric']);
    /** @type {import('./metrics.js').Snapshot | undefined} */
    let snapshot;
    // `stats()` blocks until the native thread responds, so take just one snapshot per scrape.
    const takeSnapshot = () => {
        if (!snapshot) {
            snapshot = { ...manager.stats(), isReady: manager.isReady };
            queueMicrotask(() => (snapshot = undefined));
        }
        return snapshot;
    };

    for (const { help, labelNames = [], name, read } of METRICS) {
        const Metric = name.endsWith('_total') ? Counter : Gauge;
        /** @type {Counter | Gauge} */
        const metric = new Metric({
            name: PREFIX + name,
            help,
            labelNames: [...labelNames, ...Object.keys(OWN_LABELS)],
            registers: [],
            collect() {
                // Start from scratch, since the manager reports totals and a removed broker's
                // series has to disappear.
                metric.reset();
                for (const [value, labels = {}] of read(takeSnapshot())) {
                    // prom-client would reject anything that's been added to `Object.prototype`.
                    metric.inc(Object.assign(Object.create(null), labels, OWN_LABELS), value);
                }
            },
        });

        registry.registerMetric(metric);
    }
    for (const histogram of HISTOGRAMS) {
        registry.registerMetric(createHistogram(histogram, takeSnapshot));
    }
}

/**
 * prom-client's `Histogram` only takes one observation at a time, but ours are already counted. So
 * this implements the interface that a registry expects from any metric.
 *
 * @param {(typeof HISTOGRAMS)[number]} definition
 * @param {() => import('./metrics.js').Snapshot} takeSnapshot
 */
function createHistogram({ field, help, name: suffix }, takeSnapshot) {
    const name = PREFIX + suffix;
    const description = { aggregator: 'sum', help, name, type: 'histogram' };
    /** @type {(part: string, value: number, labels: object) => object} */
    const sample = (part, value, labels) => ({
        labels: { ...labels, ...OWN_LABELS },
        metricName: `${name}_${part}`,
        value,
    });

    async function get() {
        const values = Object.entries(takeSnapshot().queues).flatMap(([queue, stats]) => {
            const { buckets, count, sumMs } = stats[field];

            return [
                ...buckets.map(it => sample('bucket', it.count, { queue, le: it.maxMs / 1000 })),
                sample('bucket', count, { queue, le: '+Inf' }),
                sample('sum', sumMs / 1000, { queue }),
                sample('count', count, { queue }),
            ];
        });

        return { ...description, values };
    }

    // The manager owns the counts, so there's nothing to reset.
    return { ...description, get, reset() {} };
}

/** @type {typeof import('./types.js').serveProbes} */
function serveProbes(manager, registry = new Registry()) {
    registerMetrics(manager, registry);

    /** The scrape that's about to start. @type {Promise<Reply> | undefined} */
    let nextScrape;

    /** Requests that arrive in the same turn share a scrape, so a burst can't block the service. */
    function scrape() {
        nextScrape ??= new Promise(resolve => setImmediate(resolve))
            .then(async () => {
                nextScrape = undefined;
                return reply(200, await registry.metrics(), registry.contentType);
            })
            // Another metric in a shared registry can throw.
            .catch(error => reply(500, String(error)));
        return nextScrape;
    }

    /** Answers without waiting, so that slow scrapes can't make a service look unready. */
    function answerNow(/** @type {Request} */ request) {
        if (pathOf(request) === '/ready') {
            return reply(manager.isReady ? 200 : 503);
        }
        return reply(pathOf(request) === '/metrics' ? 503 : 404);
    }

    return createBoundedServer(
        async request => (pathOf(request) === '/metrics' ? scrape() : answerNow(request)),
        answerNow,
    );
}

function pathOf(/** @type {Request} */ { url = '' }) {
    return url.split('?', 1)[0];
}

/** @type {(status: number, text?: string, type?: string) => Reply} */
function reply(status, text = '', type = 'text/plain') {
    return { body: Buffer.from(text), headers: { 'content-type': type }, status };
}

// Assign each export separately so that ES modules can import it by name.
exports.registerMetrics = registerMetrics;
exports.serveProbes = serveProbes;
