'use strict';

const { debug } = require('../util/debug.js');
const { errorDetails } = require('../util/error-text.js');
const { endpointOf } = require('../util/server.js');
const { isPromise } = require('../util/time.js');

/** @typedef {import('../util/server.js').Server} Server */
/** @typedef {import('../../index.js').RemovalReason} RemovalReason */
/** @typedef {Omit<import('../../index.js').ClusterServer, 'id'> & { id?: string }} ServerRecord */

/**
 * @typedef {object} Cluster - core's `ICluster`, or any object like it
 * @property {string} [id]
 * @property {(record: ServerRecord) => unknown} add
 * @property {(record: ServerRecord, removal?: object) => unknown} remove
 * @property {(record: ServerRecord) => unknown} [find]
 */

/**
 * @typedef {object} Member - a broker that we've added to the cluster
 * @property {ServerRecord} record - what we passed to the cluster's `add`
 * @property {boolean} hasLeft - whether the broker has left the fleet. The cluster may keep using
 *     it for as long as it responds
 */

/**
 * The removal reasons that may leave the broker running. The values are passed as the second
 * argument to the cluster's `remove`, which core 3.7 and newer understands.
 *
 * @type {Partial<Record<RemovalReason, { lapsed: boolean, leaving: boolean }>>}
 */
const REMOVALS = {
    lapsed: { lapsed: true, leaving: false },
    leaving: { lapsed: false, leaving: true },
    unlisted: { lapsed: false, leaving: true },
};

/**
 * Keeps a cluster in sync with the fleet by calling its `add`, `remove` and `find` methods. Like
 * core's manager, it calls them in order but doesn't await them.
 *
 * This is only for clusters that don't use our transport, either because they're in discovery-only
 * mode or because they aren't core's.
 */
class ClusterSync {
    #isAttached = true;
    #cluster;
    #discovery;
    #logger;
    #onQueue;
    /** The brokers we've added to the cluster, by endpoint. @type {Map<string, Member>} */
    #members = new Map();

    /**
     * @param {Cluster} cluster - the argument to `init()`
     * @param {import('./index.js').Discovery} discovery
     * @param {import('../util/logger.js').ThrottledLogger} logger
     * @param {(queue: any) => void} onQueue - called if `add` returns a queue, which means that
     *     the cluster is core's
     */
    constructor(cluster, discovery, logger, onQueue) {
        this.#cluster = cluster;
        this.#discovery = discovery;
        this.#logger = logger;
        this.#onQueue = onQueue;
    }

    /** Adds a broker to the cluster, unless it's already there. */
    joined(/** @type {string} */ endpoint) {
        const server = this.#discovery.get(endpoint);
        const known = this.#memberAt(endpoint);

        if (!this.#isAttached || !server || (known && !known.hasLeft)) {
            return;
        }
        const { found, record } = this.#lookUp(server);

        this.#members.set(endpoint, { hasLeft: false, record: known?.record ?? record });
        // If a broker comes back before the cluster has dropped it, `add` cancels the removal.
        if (!found || known) {
            this.#add(endpoint, record);
        }
    }

    /**
     * Removes a broker that has left the fleet. If it may still be running, core 3.7 and newer
     * keeps it for as long as it's healthy.
     *
     * @param {string} endpoint
     * @param {RemovalReason} reason
     */
    left(endpoint, reason) {
        const member = this.#memberAt(endpoint);

        // A broker in the `brokers` option stays even if its heartbeats stop.
        if (!member || this.#discovery.get(endpoint)) {
            return;
        }
        const removal = REMOVALS[reason];
        // Mimic a `down` announcement, which has no heartbeat interval.
        const down = removal?.leaving ? /** @type {const} */ ({ type: 'down', timeout: 0 }) : {};

        debug('cluster %s: remove(%s), reason: %s', this.#cluster.id, endpoint, reason);
        member.hasLeft = true;
        if (!removal || !this.#cluster.find) {
            this.#members.delete(endpoint);
        }
        this.#call(
            () => this.#cluster.remove({ ...member.record, ...down }, removal),
            error => this.#logFailure('remove', endpoint, error),
        );
    }

    /**
     * Removes brokers that have left the fleet but are still in the cluster. Called when a signing
     * key is revoked, since without heartbeats we can't tell whether their key is still valid.
     */
    dropBrokersWithoutHeartbeats() {
        for (const [endpoint, { hasLeft }] of this.#members) {
            if (hasLeft) {
                this.left(endpoint, 'unauthenticated');
            }
        }
    }

    /** Adds any brokers that the cluster is missing, because it dropped them or `add` failed. */
    reconcile() {
        const announced = this.#discovery.all().map(({ endpoint }) => endpoint);

        new Set([...announced, ...this.#members.keys()]).forEach(endpoint => this.joined(endpoint));
    }

    /** Stops updating the cluster, which keeps its brokers. */
    detach() {
        this.#isAttached = false;
        this.#members.clear();
    }

    #add(/** @type {string} */ endpoint, /** @type {ServerRecord} */ record) {
        debug('cluster %s: add(%s)', this.#cluster.id, endpoint);
        const result = this.#call(
            () => this.#cluster.add(record),
            error => {
                this.#members.delete(endpoint);
                this.#logFailure('add', endpoint, error);
            },
        );
        const queue = Object.values(result ?? {}).find(value => typeof value?.send === 'function');

        if (queue) {
            this.#onQueue(queue);
        }
    }

    /**
     * Returns the member at an endpoint, unless the cluster has dropped it. Records without an ID
     * are assumed to be present, since some clusters can't look them up.
     */
    #memberAt(/** @type {string} */ endpoint) {
        const record = this.#members.get(endpoint)?.record;

        if (record?.id !== undefined && !isAt(this.#find(record, record), record)) {
            this.#members.delete(endpoint);
        }
        return this.#members.get(endpoint);
    }

    /**
     * Builds a broker's record and checks whether the cluster already has it. Clusters also match
     * by ID, so we omit the ID if it's already in use at another address.
     */
    #lookUp(/** @type {Server} */ server) {
        /** @type {ServerRecord} */
        const record = server.toRecord('up');
        const found = this.#find(record);

        if (!found || isAt(found, record)) {
            return { found, record };
        }
        delete record.id;
        return { found: undefined, record };
    }

    /**
     * Calls the cluster's `find`.
     *
     * @param {ServerRecord} record
     * @param {ServerRecord} [defaultResult] - returned if `find` is missing or fails
     * @returns {Partial<ServerRecord> | undefined}
     */
    #find(record, defaultResult) {
        const found = this.#call(
            () => (this.#cluster.find ? this.#cluster.find(record) : defaultResult),
            error => this.#logFailure('find', endpointOf(record), error),
            defaultResult,
        );
        return found ?? undefined;
    }

    /**
     * Calls one of the cluster's methods, passing any error to `onError`.
     *
     * @param {() => unknown} action
     * @param {(error: unknown) => void} onError
     * @param {unknown} [defaultResult] - returned if the action throws or returns a promise
     */
    #call(action, onError, defaultResult) {
        try {
            const result = action();

            if (!isPromise(result)) {
                return result;
            }
            result.then(undefined, onError);
        } catch (error) {
            onError(error);
        }
        return defaultResult;
    }

    /**
     * @param {'add' | 'find' | 'remove'} method
     * @param {string} endpoint
     * @param {unknown} error
     */
    #logFailure(method, endpoint, error) {
        if (this.#isAttached) {
            const cause = errorDetails(error);
            const message = `a cluster's ${method}() failed for ${endpoint}: ${cause}`;

            this.#logger.report('error', 'clusterFailed', message, method);
        }
    }
}

/**
 * Whether a result from `find` has the record's address. A missing host or port matches anything.
 *
 * @param {Partial<ServerRecord> | undefined} found
 * @param {ServerRecord} record
 */
function isAt(found, { host, port }) {
    return (
        found !== undefined && (found.host ?? host) === host && Number(found.port ?? port) === port
    );
}

exports.ClusterSync = ClusterSync;
