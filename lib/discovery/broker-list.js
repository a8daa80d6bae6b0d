'use strict';

const dns = require('node:dns');

const { DNS_PREFIX } = require('./broker-entry.js');
const { debug } = require('../util/debug.js');
const { errorText } = require('../util/error-text.js');
const { Server, endpointOf } = require('../util/server.js');
const { after } = require('../util/time.js');

/** @typedef {import('./broker-entry.js').Entry} Entry */

/** The delay between lookups, and so roughly how long it takes to notice a new broker in DNS. */
const LOOKUP_INTERVAL_MS = 2000;

/**
 * Tracks the brokers in the `brokers` option, and keeps resolving `dns+` entries until it's closed.
 * Its timers don't keep the process alive.
 */
class BrokerList {
    /**
     * Cancels the next lookup of each `dns+` entry.
     *
     * @type {Map<string, () => void>}
     */
    #cancelLookups = new Map();
    /**
     * Each entry's brokers. A fixed entry has exactly one, and a `dns+` entry can have any number.
     *
     * @type {Map<string, Server[]>}
     */
    #serversByEntry = new Map();
    #isOpen = true;
    #sink;
    /**
     * The error for each `dns+` entry whose last lookup failed.
     *
     * @type {Map<string, string>}
     */
    errors = new Map();
    /** Every listed broker, by endpoint. @type {Map<string, Server>} */
    known = new Map();

    /**
     * @param {readonly Entry[]} entries
     * @param {object} sink - callbacks, which never run before the constructor returns
     * @param {(server: Server) => void} sink.joined
     * @param {(server: Server) => void} sink.left
     * @param {(entry: string, warning: string) => void} sink.lookupFailed
     */
    constructor(entries, sink) {
        this.#sink = sink;
        for (const entry of entries) {
            if (!entry.isDns) {
                this.#serversByEntry.set(entry.shown, [listedServer(entry, entry.host)]);
            } else if (!this.#serversByEntry.has(entry.shown)) {
                this.#serversByEntry.set(entry.shown, []);
                this.#lookUp(entry);
            }
        }
        // Make the fixed entries available synchronously, so that a queue that starts in this event
        // loop turn waits for them to connect.
        this.known = this.#mergeEntries();
        Promise.resolve([...this.known.values()]).then(servers =>
            servers.forEach(server => this.#isOpen && sink.joined(server)),
        );
    }

    /** Whether any `dns+` entry is still waiting for its first lookup. */
    get awaitsFirstLookup() {
        const isPending = (/** @type {[string, Server[]]} */ [entry, servers]) =>
            servers.length === 0 && !this.errors.has(entry);

        return this.#isOpen && [...this.#serversByEntry].some(isPending);
    }

    /** Describes the brokers for `manager.servers`. */
    servers() {
        return [...this.known.values()].map(({ host, id, name, port, transport }) => {
            const source = name.startsWith(DNS_PREFIX) ? 'dns' : 'list';

            return { id, name, host, port, transport, lastSeen: Date.now(), source };
        });
    }

    close() {
        this.#isOpen = false;
        this.#cancelLookups.forEach(cancel => cancel());
    }

    /** Resolves a `dns+` entry and schedules the next lookup. Failures never remove a broker. */
    #lookUp(/** @type {Entry} */ parsed) {
        const entry = parsed.shown;

        dns.lookup(parsed.host, { all: true }, (error, addresses) => {
            if (!this.#isOpen) {
                return;
            }
            this.#cancelLookups.set(
                entry,
                after(LOOKUP_INTERVAL_MS, () => this.#lookUp(parsed)),
            );
            if (error) {
                const problem = `${entry}: DNS lookup failed (${errorText(error.message)})`;

                this.errors.set(entry, problem);
                this.#sink.lookupFailed(entry, `${problem}. Still using the last known addresses`);
            } else {
                if (this.errors.delete(entry)) {
                    debug('%s: DNS lookup recovered', entry);
                }
                this.#serversByEntry.set(
                    entry,
                    addresses.map(({ address }) => listedServer(parsed, address)),
                );
                this.#update();
            }
        });
    }

    /**
     * Merges the brokers from all entries. If an address is both in DNS and a fixed entry, the
     * fixed entry's credentials and TLS setting win.
     */
    #mergeEntries() {
        const servers = [...this.#serversByEntry.values()].flat();
        const fixedServers = servers.filter(({ name }) => !name.startsWith(DNS_PREFIX));

        return new Map([...servers, ...fixedServers].map(server => [server.endpoint, server]));
    }

    /** Reports the brokers that a lookup added or removed. The sink may close the list midway. */
    #update() {
        const before = this.known;

        this.known = this.#mergeEntries();
        this.known.forEach(
            (server, endpoint) =>
                this.#isOpen && !before.has(endpoint) && this.#sink.joined(server),
        );
        before.forEach(
            (server, endpoint) =>
                this.#isOpen && !this.known.has(endpoint) && this.#sink.left(server),
        );
    }
}

/**
 * Creates a broker from an entry. For a `dns+` entry, `host` is one of the resolved addresses, but
 * TLS still verifies the name.
 *
 * @type {(entry: Entry, host: string) => Server}
 */
function listedServer({ host: serverName, credentials, port, shown, usesTls }, host) {
    const transport = usesTls ? 'tls' : undefined;
    const server = new Server(endpointOf({ host, port }), shown, host, port, 0, transport);

    return Object.assign(server, { credentials, requiresTls: usesTls, serverName });
}

exports.BrokerList = BrokerList;
