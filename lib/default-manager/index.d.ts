/**
 * Gives a manager to queues that you can't pass one to, such as those of `@imqueue/job`. See
 * docs/imqueue-job.md.
 *
 * @module imqueue-udp-cluster/default-manager
 */

import type { RustUDPClusterManager } from '../../index.js';

/**
 * Sets the manager for queues that have no Redis address or manager of their own.
 *
 * Call it in a module of its own, such as `setup.js`, and add `import './setup.js'` to every module
 * that creates a queue. Without that line, a queue can silently use `localhost:6379` instead.
 *
 * The default can't be replaced, even after it's destroyed: it restarts for the next queue. Passing
 * the same manager again does nothing. Each worker thread and Jest test file has its own default.
 *
 * @param manager - Its options determine the brokers and the delivery mode. To read those from
 * environment variables, pass `clusterOptions().clusterManagers[0]`.
 * @throws `TypeError` if `manager` is not a `RustUDPClusterManager`.
 * @throws `Error` with code `ERR_REGISTER` if a different manager is already the default. That
 * happens after an earlier call, or if a queue was created between this module's import (or the
 * preload) and the call, since that queue gets a manager from environment variables.
 *
 * @example
 * ```ts
 * // setup.js
 * export const manager = new RustUDPClusterManager({ atLeastOnce: true, concurrency: { Mail: 10 } });
 *
 * setDefaultManager(manager);
 * ```
 */
export declare function setDefaultManager(manager: RustUDPClusterManager): void;
