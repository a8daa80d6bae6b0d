// @ts-check
'use strict';

const { errorText } = require('./logger.js');
const { Guard } = require('./older-cores/guard.js');
const { isPromise, now, sleep, withTimeout } = require('./time.js');
const connections = require('./queue-connections.js');
const { endpointOf } = require('./server.js');

/**
 * The second argument of the cluster's `remove`, by the reason why a broker left the fleet. For
 * other reasons there is none, and the cluster removes the broker at once.
 */
const REMOVALS = {
    lapsed: { lapsed: true, leaving: false },
    leaving: { lapsed: false, leaving: true },
};

/** The pause after a call of a cluster has failed. */
const RETRY_MS = 3000;
/** The additional pause after a broker refused the connection (password, `maxclients`). */
const REFUSED_MS = 5000;
/** How often to look whether a lost broker has announced itself again. */
const RETURN_CHECK_MS = 100;
/** How long to wait for a call of a cluster. */
const CALL_LIMIT_MS = 10_000;

/** One broker, as one cluster has it. */
class Broker {
    /** Set when its connection closed: announcements before this time do not count. */
    ignoreUpsUntil;
    /** Why it left the fleet, until the cluster gets it again. */
    leftBecause;
    /** Its queue, if the cluster shows one. */
    queue;
    /** The record that the cluster has of it. */
    record;
    /** How many steps are running. */
    steps = 0;
    /** The reason of the last `remove`, until the cluster gets the broker again. */
    removedBecause;
    /** Stops following its connection. */
    unfollow = () => {};

    constructor(endpoint) {
        this.endpoint = endpoint;
    }

    /** The cluster no longer has it. */
    clear() {
        this.unfollow();
        this.unfollow = () => {};
        this.queue = undefined;
        this.record = undefined;
    }
}

/**
 * Keeps the brokers of one cluster in step with the fleet.
 *
 * `#sync` compares what the fleet says about a broker with what the cluster has, and does the next
 * step. A step that takes time calls `#sync` again when it ends. `#drop` removes a broker whose
 * connection is closed or dead; `#sync` then adds it again when it is back.
 */
class ClusterSync {
    #attached = true;
    /** By endpoint. */
    #brokers = new Map();
    #cluster;
    #fleet;
    #report;
    /** Does what newer versions of core do by themselves. */
    #guard;

    /**
     * @param {object} cluster - what `init` was called with
     * @param {object} fleet - the brokers that announce themselves
     * @param {(endpoint: string) => import('./server.js').Server | undefined} fleet.get
     * @param {(server: import('./server.js').Server) => number} fleet.silence - ms since its last `up`
     * @param {import('./logger.js').Report} report - writes to the log
     */
    constructor(cluster, fleet, report) {
        this.#cluster = cluster;
        this.#fleet = fleet;
        this.#guard = new Guard(report);
        this.#report = report;
    }

    /** A broker announces itself, for the first time or again. */
    joined(endpoint) {
        if (!this.#brokers.has(endpoint)) {
            this.#brokers.set(endpoint, new Broker(endpoint));
        }
        this.#sync(this.#brokers.get(endpoint));
    }

    /**
     * A broker left the fleet.
     *
     * @param {string} endpoint
     * @param {import('../index.js').RemovalReason} reason
     */
    left(endpoint, reason) {
        const broker = this.#brokers.get(endpoint);

        if (broker) {
            broker.leftBecause = reason;
            this.#sync(broker);
        }
    }

    /** A broker announces itself under a new id, so it restarted. */
    restarted(endpoint) {
        const broker = this.#brokers.get(endpoint);

        if (broker?.queue && broker.steps === 0) {
            this.#runStep(broker, this.#dropIfDead(broker));
        }
    }

    /** Removes brokers that are kept only because they answer. */
    dropSilent() {
        for (const broker of this.#brokers.values()) {
            if (broker.leftBecause) {
                broker.leftBecause = 'distrusted';
                this.#sync(broker);
            }
        }
    }

    /** Adds brokers again that the cluster has lost. There is no event for that. */
    review() {
        this.#brokers.forEach(broker => this.#sync(broker));
    }

    /**
     * Stops updating the cluster, which keeps its brokers. Resolves when the queues of leaving
     * brokers have ended.
     */
    detach() {
        this.#attached = false;
        this.#brokers.forEach(broker => broker.clear());
        this.#brokers.clear();
        return this.#guard.detach();
    }

    #sync(broker) {
        if (!this.#attached || broker.steps > 0) {
            return;
        }
        const server = this.#fleet.get(broker.endpoint);

        if (!this.#isMember(broker)) {
            broker.clear();
        }
        if (server && (!broker.record || broker.leftBecause)) {
            this.#add(broker, server);
        } else if (!server && !broker.record) {
            this.#brokers.delete(broker.endpoint);
        } else if (!server && broker.removedBecause !== broker.leftBecause) {
            this.#remove(broker);
        }
    }

    /** Until this step has ended, no other one starts for this broker. */
    async #runStep(broker, step) {
        broker.steps += 1;
        await step;
        broker.steps -= 1;
        this.#sync(broker);
    }

    /** Adds a broker. After a `remove`, it always calls `add`, which cancels the removal. */
    #add(broker, server) {
        const waitFor = connections.whenEnded(broker.endpoint) ?? this.#whenBack(broker);

        if (waitFor) {
            this.#runStep(broker, waitFor);
            return;
        }
        const { found, record } = this.#lookUp(server);

        if (found && !broker.leftBecause) {
            this.#guard.protect(found.imq, broker.endpoint);
            this.#added(broker, record, found);
        } else {
            const add = () => this.#cluster.add(record);
            const guarded = () => this.#guard.add(broker.endpoint, add);
            this.#call('add', broker, guarded, result => this.#added(broker, record, result));
        }
    }

    /** The cluster has the broker. If it kept the old queue, its connections may be dead. */
    #added(broker, record, result) {
        const queue = result?.imq;

        broker.removedBecause = undefined;
        // It may have left again while it was added.
        if (this.#fleet.get(broker.endpoint)) {
            broker.leftBecause = undefined;
        }
        if (broker.record && broker.queue === queue) {
            return this.#dropIfDead(broker);
        }
        broker.clear();
        broker.record = record;
        if (queue) {
            broker.queue = queue;
            connections.followEnding(queue, broker.endpoint);
            broker.unfollow = connections.followConnections(queue, loss =>
                this.#disconnected(broker, loss),
            );
        }
        return undefined;
    }

    /** Calls the cluster's `remove` with the reason. The cluster may keep the broker. */
    #remove(broker) {
        const { leftBecause, queue } = broker;
        // A `down` has no interval.
        const down = leftBecause === 'leaving' ? { type: 'down', timeout: 0 } : undefined;
        const record = { ...broker.record, ...down };
        const removal = REMOVALS[leftBecause];
        const remove = () => this.#cluster.remove(record, removal);
        const isMember = () => isAt(this.#find(record), record);
        const guarded = () => this.#guard.remove({ record, queue, removal, isMember }, remove);

        this.#call('remove', broker, guarded, () => {
            broker.removedBecause = leftBecause;
            if (!this.#cluster.find) {
                broker.clear();
            }
            this.#sync(broker);
        });
    }

    /** Removes a broker that cannot be reached. */
    #drop(broker) {
        const { queue, record } = broker;
        const remove = () => this.#cluster.remove(record);
        const guarded = () => this.#guard.remove({ record, queue }, remove);

        broker.clear();
        this.#call('remove', broker, guarded, () => this.#sync(broker));
    }

    /**
     * Replaces connections that do not answer. If the host of a broker restarted while the network
     * was down, nothing closes them.
     */
    async #dropIfDead(broker) {
        const { queue } = broker;

        if (
            queue &&
            connections.openConnection(queue) &&
            !(await connections.answers(queue)) &&
            this.#attached &&
            broker.queue === queue
        ) {
            broker.unfollow();
            connections.cut(queue);
            this.#drop(broker);
        }
    }

    /**
     * The connection to a broker closed. Another Redis may soon have its address, so no message
     * goes there until the broker announces itself again.
     *
     * @param {Broker} broker
     * @param {{ error?: Error, wasReady: boolean }} loss
     */
    #disconnected(broker, loss) {
        // A broker that is checked after its restart has announced itself already.
        if (broker.steps === 0) {
            broker.ignoreUpsUntil = now() + (loss.wasReady ? 0 : REFUSED_MS);
        }
        this.#reportLoss(broker, loss);
        this.#drop(broker);
    }

    /**
     * @param {Broker} broker
     * @param {{ error?: Error, wasReady: boolean }} loss
     */
    async #reportLoss({ endpoint }, { error, wasReady }) {
        const server = this.#fleet.get(endpoint);

        if (server) {
            const reason = wasReady ? error : ((await connections.refusal(server)) ?? error);
            const cause = reason ? ` (${errorText(reason)})` : '';
            const lost = wasReady ? 'connection closed' : 'cannot connect';

            if (this.#attached) {
                this.#report('warn', 'connectionFailed', `${endpoint}: ${lost}${cause}`);
            }
        }
    }

    /** Resolves when a lost broker is back. It is `undefined` if the broker is not lost. */
    #whenBack(broker) {
        return broker.ignoreUpsUntil === undefined ? undefined : this.#awaitReturn(broker);
    }

    /** Waits until a lost broker announces itself again and accepts connections, or left the fleet. */
    async #awaitReturn(broker) {
        let server;

        while (this.#attached && (server = this.#fleet.get(broker.endpoint))) {
            const lastUp = now() - this.#fleet.silence(server);

            if (lastUp > broker.ignoreUpsUntil) {
                if (!(await connections.refusal(server))) {
                    break;
                }
                broker.ignoreUpsUntil = now();
            }
            await sleep(RETURN_CHECK_MS);
        }
        broker.ignoreUpsUntil = undefined;
    }

    #isMember({ record }) {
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
    #lookUp(server) {
        const record = server.toRecord('up');
        const found = this.#find(record);

        if (!found || isAt(found, record)) {
            return { found, record };
        }
        delete record.id;
        return { found: undefined, record };
    }

    /** What the cluster has for a record. `otherwise` if it has no `find`, or if `find` fails. */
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

    /** Calls the cluster, and then `done` with the result. Logs an error, and does not throw it. */
    #call(method, broker, call, done) {
        const failed = error => {
            this.#failed(method, broker.endpoint, error);
            return sleep(RETRY_MS);
        };

        try {
            const result = call();
            const step = isPromise(result) ? result.then(done) : done(result);

            if (isPromise(step)) {
                this.#runStep(broker, withTimeout(CALL_LIMIT_MS, step).catch(failed));
            }
        } catch (error) {
            this.#runStep(broker, failed(error));
        }
    }

    #failed(method, endpoint, error) {
        if (this.#attached) {
            const message = `${method}() of a cluster failed for ${endpoint}`;
            this.#report(
                'error',
                `${method}Failed`,
                `${message}: ${errorText(error, { stack: true })}`,
            );
        }
    }
}

/** If the record has no host or port, assume that they match. */
function isAt(found, { host, port }) {
    return (
        found !== undefined && (found.host ?? host) === host && Number(found.port ?? port) === port
    );
}

exports.ClusterSync = ClusterSync;
