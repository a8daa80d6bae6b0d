'use strict';

// A readiness probe and Prometheus metrics for a service: `serveProbes(manager).listen(9464)`.

const { createServer } = require('node:http');
const { Gauge, Registry } = require('prom-client');

/** Each number in an object, with its path: `outbox_bytes`. A state is a number too: `state_ready` is 1. */
function* numbers(stats, prefix = '') {
    for (const [key, value] of Object.entries(stats)) {
        if (typeof value === 'number') {
            yield [prefix + key, value];
        } else if (key === 'state' || key === 'circuit') {
            yield [`${key}_${value}`, 1];
        } else if (typeof value === 'object') {
            yield* numbers(value, `${prefix}${key}_`);
        }
    }
}

function serveProbes(manager, registry = new Registry()) {
    const gauge = new Gauge({
        name: 'imqueue_manager',
        help: 'The counters of the cluster manager',
        labelNames: ['counter', 'broker'],
        registers: [registry],
        collect() {
            const { brokers, ...own } = { ...manager.stats(), ready: Number(manager.isReady) };

            gauge.reset();
            for (const [broker, stats] of [['', own], ...Object.entries(brokers)]) {
                [...numbers(stats)].forEach(([counter, value]) =>
                    gauge.set({ counter, broker }, value),
                );
            }
        },
    });

    return createServer(async ({ url }, response) => {
        if (url === '/metrics') {
            response.setHeader('content-type', registry.contentType).end(await registry.metrics());
        } else {
            response.writeHead(url !== '/ready' ? 404 : manager.isReady ? 200 : 503).end();
        }
    });
}

module.exports = { serveProbes };
