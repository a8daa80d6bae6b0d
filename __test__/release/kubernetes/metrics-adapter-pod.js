'use strict';

// Stands in for KEDA's metrics adapter, in the `example` image. When the autoscaler asks for a
// namespace's external metric, it queries the fleet dashboard there.

const { execFileSync } = require('node:child_process');
const { createServer } = require('node:https');

const API = 'external.metrics.k8s.io/v1beta1';
const [port, queue] = process.argv.slice(2);

/** Rejects if the dashboard has no value, which makes the autoscaler leave the pod count alone. */
async function readMetric(namespace, metricName) {
    const url = `http://fleet-dashboard.${namespace}.svc:8080/queues.json?queue=${queue}`;
    const response = await fetch(url, { signal: AbortSignal.timeout(3000) });

    if (!response.ok) {
        throw new Error(`${url} answers ${response.status}: ${await response.text()}`);
    }
    const value = String((await response.json())[queue]);
    const items = [{ metricName, timestamp: new Date(), value }];

    console.log(`${namespace}: ${value}`);
    return { apiVersion: API, kind: 'ExternalMetricValueList', items };
}

async function answer(path) {
    const [, namespace, metricName] = /\/namespaces\/([^/]+)\/([^/]+)$/.exec(path) ?? [];

    if (namespace) {
        return [200, await readMetric(namespace, metricName)];
    }
    // Kubernetes requests this list to check that the API is available.
    if (path === `/apis/${API}`) {
        const resources = [
            { kind: 'ExternalMetricValueList', name: 'work', namespaced: true, verbs: ['get'] },
        ];
        return [200, { apiVersion: 'v1', kind: 'APIResourceList', groupVersion: API, resources }];
    }
    return failure(404, 'unknown path');
}

function failure(code, message) {
    return [code, { apiVersion: 'v1', kind: 'Status', code, message, status: 'Failure' }];
}

// Kubernetes requires TLS, but the APIService skips certificate verification.
const NEW_CERTIFICATE = 'req -x509 -newkey rsa:2048 -nodes -subj /CN=adapter -keyout -';
const pem = execFileSync('openssl', NEW_CERTIFICATE.split(' '), { stdio: 'pipe' });

createServer({ cert: pem, key: pem }, async (request, response) => {
    const [path] = request.url.split('?');
    const [status, body] = await answer(path).catch(error => failure(503, error.message));

    response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
}).listen(Number(port));
