// @ts-check
'use strict';

const { BrokerList } = require('./broker-list.js');
const { HeartbeatListener } = require('./native/heartbeat-listener.js');

/** The counters of a manager that opens no UDP port. */
const NO_DATAGRAMS = {
    ...zeros(
        'added datagrams downs kernelDrops lapsed receiveErrors relayEchoes relayErrors relayed removed updated ups',
    ),
    ignored: zeros('fleetFull late name otherAddress'),
    rejected: zeros('address fields id interval kind name'),
    rejectedFrom: undefined,
    unauthenticated: zeros('badSignature clockSkew replay unknownKey unsigned'),
};

/** The brokers of a manager, from its start to its `destroy`: those that send heartbeats, and those of its list. */
class Discovery {
    #changes = { added: 0, removed: 0 };
    /** @type {BrokerList | undefined} */
    #list;
    /** @type {HeartbeatListener | undefined} */
    heartbeats;

    /**
     * @param {import('./native/bridge.js').NativeBridge} bridge
     * @param {ReturnType<typeof import('./options.js').readManagerOptions>['settings']} settings
     * @param {import('./logger.js').ThrottledLogger} logger
     * @param {Omit<ConstructorParameters<typeof HeartbeatListener>[2], 'log'>} sink
     * @throws {Error} if the addon cannot be loaded, or cannot listen
     */
    constructor(bridge, settings, logger, sink) {
        if (settings.listens) {
            this.heartbeats = new HeartbeatListener(bridge, settings, {
                ...sink,
                // A listed broker needs no heartbeats. But it can still say that it leaves.
                left: (endpoint, reason) =>
                    (reason === 'leaving' || !this.#list?.known.has(endpoint)) &&
                    sink.left(endpoint, reason),
                log: (...line) => logger.write(...line),
            });
        } else {
            bridge.load();
        }
        if (settings.brokers) {
            this.#list = new BrokerList(settings.brokers, logger, {
                joined: server => {
                    this.#changes.added += 1;
                    sink.joined(server.endpoint);
                    sink.notify('add', server.toRecord('up'));
                },
                left: server => {
                    this.#changes.removed += 1;
                    if (!this.get(server.endpoint)) {
                        sink.left(server.endpoint, 'unlisted');
                        sink.notify('remove', server.toRecord('up'), 'unlisted');
                    }
                },
            });
        }
    }

    get hasList() {
        return this.#list !== undefined;
    }

    get isEmpty() {
        return !this.#list?.known.size && !this.heartbeats?.known.size;
    }

    /** Why there may be no broker. */
    get problem() {
        return [...(this.#list?.errors.values() ?? [])].join('; ');
    }

    get(/** @type {string} */ endpoint) {
        return this.#list?.known.get(endpoint) ?? this.heartbeats?.known.get(endpoint);
    }

    all() {
        return [
            ...new Map([...(this.heartbeats?.known ?? []), ...(this.#list?.known ?? [])]).values(),
        ];
    }

    /** The native listener that hears a broker. A listed broker does not depend on its heartbeats, and has none. */
    listenerOf(/** @type {string} */ endpoint) {
        return this.#list?.known.has(endpoint) ? undefined : this.heartbeats?.native;
    }

    servers() {
        const listed = this.#list?.servers().filter(({ id }) => !this.heartbeats?.known.has(id));

        return [...(this.heartbeats?.servers() ?? []), ...(listed ?? [])];
    }

    stats() {
        const stats = this.heartbeats?.stats() ?? structuredClone(NO_DATAGRAMS);
        const { added = 0, removed = 0 } = /** @type {Record<string, any>} */ (stats);

        return {
            ...stats,
            added: added + this.#changes.added,
            removed: removed + this.#changes.removed,
        };
    }

    close() {
        this.heartbeats?.close();
        this.#list?.close();
    }
}

function zeros(/** @type {string} */ names) {
    return Object.fromEntries(names.split(' ').map(name => [name, 0]));
}

exports.Discovery = Discovery;
