import type { Server } from 'node:http';

import type { RustUDPClusterManager } from '../../index.js';

/** What we need from a registry. `prom-client` and its successor `@prometheus-io/client` both fit. */
export interface MetricsRegistry {
    readonly contentType: string;
    metrics(): Promise<string>;
    registerMetric(metric: object): void;
}

/**
 * Makes an HTTP server for a readiness probe and for Prometheus. Call `listen()` on the result.
 *
 * - `/ready` answers 200 while `manager.isReady` is true, and 503 otherwise.
 * - `/metrics` has all metrics of the registry, including the metrics of {@link registerMetrics}.
 *
 * @example
 * ```ts
 * const server = serveProbes(manager).listen(9464);
 * ```
 *
 * @param registry - pass your own registry to serve its metrics too.
 *     The default is a new registry
 * @throws TypeError if an argument is no manager or no registry
 * @throws Error if the registry already has the metrics of a manager
 */
export declare function serveProbes(
    manager: RustUDPClusterManager,
    registry?: MetricsRegistry,
): Server;

/**
 * Adds the numbers of `manager.stats()` and `manager.isReady` to a Prometheus registry, for a
 * service that already serves its metrics. The names begin with `imqueue_manager_`, and
 * docs/monitoring.md lists them.
 *
 * @remarks
 * The values are read at each scrape. The counters of a broker start at 0 again if that broker
 * leaves and returns.
 *
 * @throws TypeError if an argument is no manager or no registry
 * @throws Error if the registry already has the metrics of a manager
 */
export declare function registerMetrics(
    manager: RustUDPClusterManager,
    registry: MetricsRegistry,
): void;
