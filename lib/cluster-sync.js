// @ts-check
'use strict';

const { errorText } = require('./logger.js');
const { endpointOf } = require('./server.js');
const { isPromise, sleep, withTimeout } = require('./time.js');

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
 * @property {string} endpoint
 * @property {number} steps - how many steps are running
 * @property {ServerRecord} [record] - what the cluster got, while it has the broker
 * @property {RemovalReason} [leftBecause] - why it left the fleet, until it is back
 * @property {RemovalReason} [removedBecause] - the last such reason that we have acted on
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

/** The retry delay after a call of a cluster has failed. */
const RETRY_MS = 3000;
const CALL_TIMEOUT_MS = 10_000;

/**
 * Keeps the brokers of one cluster in step with the fleet, by its `add`, `remove` and `find`. This is
 * only for `discoveryOnly`, and for clusters that are not core's.
 *
 * `#sync` compares what the fleet says about a broker with what the cluster has, and does the next
 * step. A step that takes time calls `#sync` again when it ends.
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
     * @param {(name: string) => void} onQueue - the cluster has made a queue of core for a broker
     */
    constructor(cluster, fleet, logger, onQueue) {
        this.#cluster = cluster;
        this.#fleet = fleet;
        this.#logger = logger;
        this.#onQueue = onQueue;
    }

    /** A broker announces itself, for the first time or again. */
    joined(/** @type {string} */ endpoint) {
        const member = this.#members.get(endpoint) ?? { endpoint, steps: 0 };

        this.#members.set(endpoint, member);
        this.#sync(member);
    }

    /**
     * A broker left the fleet.
     *
     * @param {string} endpoint
     * @param {RemovalReason} reason
     */
    left(endpoint, reason) {
        const member = this.#members.get(endpoint);

        if (member) {
            member.leftBecause = reason;
            this.#sync(member);
        }
    }

    /** Removes the brokers that are kept without heartbeats. */
    dropSilent() {
        for (const { endpoint, leftBecause } of this.#members.values()) {
            if (leftBecause) {
                this.left(endpoint, 'unauthenticated');
            }
        }
    }

    /** Repairs what changes without an event, such as a broker that the cluster has dropped. */
    reconcile() {
        for (const member of this.#members.values()) {
            this.#sync(member);
        }
    }

    /** Stops updating the cluster, which keeps its brokers. */
    detach() {
        this.#attached = false;
        this.#members.clear();
    }

    #sync(/** @type {Member} */ member) {
        if (!this.#attached || member.steps > 0) {
            return;
        }
        const server = this.#fleet.get(member.endpoint);

        if (!this.#isInCluster(member)) {
            member.record = undefined;
        }
        if (server) {
            if (!member.record || member.leftBecause) {
                this.#add(member, server);
            }
        } else if (!member.record) {
            this.#members.delete(member.endpoint);
        } else if (member.removedBecause !== member.leftBecause) {
            this.#remove(member, member.record);
        }
    }

    /**
     * Until this step has ended, no other one starts for this broker.
     *
     * @param {Member} member
     * @param {Promise<unknown>} step
     */
    async #runStep(member, step) {
        member.steps += 1;
        await step;
        member.steps -= 1;
        this.#sync(member);
    }

    /**
     * For a broker that is back, this calls `add` even if the cluster has it. That cancels a removal.
     *
     * @param {Member} member
     * @param {Server} server
     */
    #add(member, server) {
        const { found, record } = this.#lookUp(server);
        const add = () => (found && !member.leftBecause ? found : this.#cluster.add(record));

        this.#call('add', member, add, result => {
            const queue = Object.values(result ?? {}).find(one => typeof one?.send === 'function');

            if (queue) {
                this.#onQueue(String(queue.name));
            }
            member.record ??= record;
            member.removedBecause = undefined;
            // It may have left again while it was added.
            if (this.#fleet.get(member.endpoint)) {
                member.leftBecause = undefined;
            }
        });
    }

    /**
     * A broker that may still run is kept while it is healthy, by a core that can do that.
     *
     * @param {Member} member
     * @param {ServerRecord} record
     */
    #remove(member, record) {
        const { leftBecause } = member;
        const removal = leftBecause && REMOVALS[leftBecause];

        // A `down` has no interval.
        const down = removal?.leaving ? /** @type {const} */ ({ type: 'down', timeout: 0 }) : {};
        const remove = () => this.#cluster.remove({ ...record, ...down }, removal);

        this.#call('remove', member, remove, () => {
            member.removedBecause = leftBecause;
            if (!removal || !this.#cluster.find) {
                member.record = undefined;
            }
            this.#sync(member);
        });
    }

    #isInCluster(/** @type {Member} */ { record }) {
        // Some clusters cannot find a record without an id.
        return (
            record !== undefined &&
            (record.id === undefined || isAt(this.#find(record, record), record))
        );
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
        try {
            const found = this.#cluster.find ? this.#cluster.find(record) : otherwise;

            if (!isPromise(found)) {
                return found ?? undefined;
            }
            Promise.resolve(found).catch(error => this.#failed('find', endpointOf(record), error));
        } catch (error) {
            this.#failed('find', endpointOf(record), error);
        }
        return otherwise;
    }

    /**
     * Calls the cluster. Logs an error, and does not throw it.
     *
     * @param {'add' | 'remove'} method
     * @param {Member} member
     * @param {() => unknown} call
     * @param {(result: unknown) => void} done
     */
    #call(method, member, call, done) {
        const failed = (/** @type {unknown} */ error) => {
            this.#failed(method, member.endpoint, error);
            return sleep(RETRY_MS);
        };

        try {
            const result = call();

            if (isPromise(result)) {
                this.#runStep(
                    member,
                    withTimeout(CALL_TIMEOUT_MS, result.then(done)).catch(failed),
                );
            } else {
                done(result);
            }
        } catch (error) {
            this.#runStep(member, failed(error));
        }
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
