'use strict';

// A readiness probe and Prometheus metrics for a service. See types.d.ts for the public API.

const cluster = /** @type {import('node:cluster').Cluster} */ (
    /** @type {unknown} */ (require('node:cluster'))
);
const { createServer } = require('node:http');
const { Counter, Gauge, Registry } = require('prom-client');

const validate = require('../util/validate.js');
const { HISTOGRAMS, METRICS } = require('./metrics.js');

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
                    metric.inc({ ...labels, ...OWN_LABELS }, value);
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

    return createServer(async ({ url = '' }, response) => {
        const [path] = url.split('?');

        if (path === '/ready') {
            response.writeHead(manager.isReady ? 200 : 503).end();
        } else if (path === '/metrics') {
            await registry.metrics().then(
                text => response.writeHead(200, { 'content-type': registry.contentType }).end(text),
                // Another metric in a shared registry can throw.
                error => response.writeHead(500).end(String(error)),
            );
        } else {
            response.writeHead(404).end();
        }
    });
}

// Assign each export separately so that ES modules can import it by name.
exports.registerMetrics = registerMetrics;
exports.serveProbes = serveProbes;
