/**
 * Readiness probes and Prometheus metrics.
 *
 * @module imqueue-udp-cluster/probes
 */

import type { Server } from 'node:http';

import type { RustUDPClusterManager } from '../../index.js';

/** A Prometheus registry from `prom-client` or its successor, `@prometheus-io/client`. */
export interface MetricsRegistry {
    readonly contentType: string;
    metrics(): Promise<string>;
    registerMetric(metric: object): void;
}

/**
 * Creates an HTTP server for readiness probes and Prometheus. Call `listen()` to start it.
 *
 * - `/ready` responds with 200 while `manager.isReady` is `true`, and 503 otherwise.
 * - `/metrics` serves everything in the registry, including the metrics from
 *   {@link registerMetrics}.
 *
 * The server has no authentication, so restrict who can reach its port. It answers one request per
 * connection, and closes the oldest connection if there are more than 1,200.
 *
 * @param manager - The manager to report on.
 * @param registry - Pass your own registry to serve its metrics too. Defaults to a new one.
 * @throws `TypeError` if `manager` is not a manager or `registry` is not a registry.
 * @throws `Error` if the registry already contains a manager's metrics.
 *
 * @example
 * ```ts
 * const server = serveProbes(manager).listen(9465);
 * ```
 */
export declare function serveProbes(
    manager: RustUDPClusterManager,
    registry?: MetricsRegistry,
): Server;

/**
 * Exposes `manager.stats()` and `manager.isReady` through a Prometheus registry. Use it if your
 * service already has a metrics endpoint. The metrics are prefixed with `imqueue_manager_` and
 * listed in docs/monitoring.md.
 *
 * Values are read on every scrape. A broker's counters reset if it leaves and rejoins. In a
 * `node:cluster` worker, as under PM2, every metric also has a `worker` label.
 *
 * @throws `TypeError` if `manager` is not a manager or `registry` is not a registry.
 * @throws `Error` if the registry already contains a manager's metrics.
 */
export declare function registerMetrics(
    manager: RustUDPClusterManager,
    registry: MetricsRegistry,
): void;
