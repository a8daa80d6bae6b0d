// @ts-check
'use strict';

const { errorText } = require('./logger.js');
const { endpointOf } = require('./server.js');
const { isPromise } = require('./time.js');

/** @typedef {import('./server.js').Server} Server */
/** @typedef {import('../index.js').RemovalReason} RemovalReason */
/** @typedef {Omit<import('../index.js').ClusterServer, 'id'> & { id?: string }} ServerRecord */

/**
 * @typedef {object} Cluster - core's `ICluster`, or any object like it
 * @property {string} [id]
 * @property {(record: ServerRecord) => unknown} add
 * @property {(record: ServerRecord, removal?: object) => unknown} remove
 * @property {(record: ServerRecord) => unknown} [find]
 */

/**
 * @typedef {object} Member - one broker, as one cluster has it
 * @property {ServerRecord} record - what the cluster got
 * @property {boolean} hasLeft - it left the fleet, but the cluster may keep it while it answers
 */

/**
 * After these reasons, a broker may still run. The values are the second argument of `remove`,
 * which core reads from 3.7 on.
 *
 * @type {Partial<Record<RemovalReason, { lapsed: boolean, leaving: boolean }>>}
 */
const REMOVALS = {
    lapsed: { lapsed: true, leaving: false },
    leaving: { lapsed: false, leaving: true },
    unlisted: { lapsed: false, leaving: true },
};

/**
 * Keeps the brokers of one cluster in step with the fleet, by its `add`, `remove` and `find`. This is
 * only for `discoveryOnly`, and for clusters that are not core's. As core's manager does, it calls them
 * in order, and waits for none.
 */
class ClusterSync {
    #attached = true;
    #cluster;
    #fleet;
    #logger;
    #onQueue;
    /** By endpoint. @type {Map<string, Member>} */
    #members = new Map();

    /**
     * @param {Cluster} cluster - what `init` was called with
     * @param {import('./discovery.js').Discovery} fleet
     * @param {import('./logger.js').ThrottledLogger} logger
     * @param {(name: string, hasTls: boolean) => void} onQueue - the cluster has made a queue of core for a broker
     */
    constructor(cluster, fleet, logger, onQueue) {
        this.#cluster = cluster;
        this.#fleet = fleet;
        this.#logger = logger;
        this.#onQueue = onQueue;
    }

    /** Gives the cluster a broker of the fleet, unless it has that broker already. */
    joined(/** @type {string} */ endpoint) {
        const server = this.#fleet.get(endpoint);
        const known = this.#memberAt(endpoint);

        if (!this.#attached || !server || (known && !known.hasLeft)) {
            return;
        }
        const { found, record } = this.#lookUp(server);

        this.#members.set(endpoint, { hasLeft: false, record: known?.record ?? record });
        // For a broker that is back, `add` cancels the removal.
        if (!found || known) {
            this.#add(endpoint, record);
        }
    }

    /**
     * A broker left the fleet. If it may still run, a core that can do so keeps it while it is healthy.
     *
     * @param {string} endpoint
     * @param {RemovalReason} reason
     */
    left(endpoint, reason) {
        const member = this.#memberAt(endpoint);

        // A list may still name it.
        if (!member || this.#fleet.get(endpoint)) {
            return;
        }
        const removal = REMOVALS[reason];
        // A `down` has no interval.
        const down = removal?.leaving ? /** @type {const} */ ({ type: 'down', timeout: 0 }) : {};

        member.hasLeft = true;
        if (!removal || !this.#cluster.find) {
            this.#members.delete(endpoint);
        }
        this.#call(
            () => this.#cluster.remove({ ...member.record, ...down }, removal),
            error => this.#failed('remove', endpoint, error),
        );
    }

    /** Removes the brokers that are kept without heartbeats. */
    dropSilent() {
        for (const [endpoint, { hasLeft }] of this.#members) {
            if (hasLeft) {
                this.left(endpoint, 'unauthenticated');
            }
        }
    }

    /** Repairs what changes without an event: a broker that the cluster has dropped, or a failed `add`. */
    reconcile() {
        const announced = this.#fleet.all().map(({ endpoint }) => endpoint);

        new Set([...announced, ...this.#members.keys()]).forEach(endpoint => this.joined(endpoint));
    }

    /** Stops updating the cluster, which keeps its brokers. */
    detach() {
        this.#attached = false;
        this.#members.clear();
    }

    #add(/** @type {string} */ endpoint, /** @type {ServerRecord} */ record) {
        const result = this.#call(
            () => this.#cluster.add(record),
            error => {
                this.#members.delete(endpoint);
                this.#failed('add', endpoint, error);
            },
        );
        const queue = Object.values(result ?? {}).find(one => typeof one?.send === 'function');

        if (queue) {
            this.#onQueue(String(queue.name), Boolean(queue.options?.tls));
        }
    }

    /** Forgets a member that the cluster has dropped. Some clusters cannot find a record without an id. */
    #memberAt(/** @type {string} */ endpoint) {
        const record = this.#members.get(endpoint)?.record;

        if (record?.id !== undefined && !isAt(this.#find(record, record), record)) {
            this.#members.delete(endpoint);
        }
        return this.#members.get(endpoint);
    }

    /**
     * Makes the record of a broker, and finds what the cluster has for it. Clusters also search by
     * id. If this finds another address, the record gets no id.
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
     * What the cluster has for a record.
     *
     * @param {ServerRecord} record
     * @param {ServerRecord} [otherwise] - the result if it has no `find`, or if `find` fails
     * @returns {Partial<ServerRecord> | undefined}
     */
    #find(record, otherwise) {
        const found = this.#call(
            () => (this.#cluster.find ? this.#cluster.find(record) : otherwise),
            error => this.#failed('find', endpointOf(record), error),
            otherwise,
        );
        return found ?? undefined;
    }

    /**
     * Calls the cluster, and never throws.
     *
     * @param {() => unknown} call
     * @param {(error: unknown) => void} onError
     * @param {unknown} [otherwise] - the result if the call throws, or returns a promise
     */
    #call(call, onError, otherwise) {
        try {
            const result = call();

            if (!isPromise(result)) {
                return result;
            }
            result.then(undefined, onError);
        } catch (error) {
            onError(error);
        }
        return otherwise;
    }

    /**
     * @param {string} method
     * @param {string} endpoint
     * @param {unknown} error
     */
    #failed(method, endpoint, error) {
        if (this.#attached) {
            const cause = errorText(error, { stack: true });
            const message = `${method}() of a cluster failed for ${endpoint}: ${cause}`;

            this.#logger.report('error', `${method}Failed`, message);
        }
    }
}

/**
 * If the cluster's record has no host or port, assume that they match.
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
