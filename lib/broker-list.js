// @ts-check
'use strict';

const dns = require('node:dns');

const { DNS_PREFIX } = require('./broker-entry.js');
const { errorText } = require('./logger.js');
const { Server, endpointOf } = require('./server.js');
const { after } = require('./time.js');

/** @typedef {import('./broker-entry.js').Entry} Entry */

const LOOKUP_INTERVAL_MS = 2000;

/** The brokers of the option `brokers`. It looks up its `dns+` entries until `close`, and keeps no process running. */
class BrokerList {
    /** By entry. @type {Map<string, () => void>} */
    #cancels = new Map();
    /** By entry. @type {Map<string, Server[]>} */
    #found = new Map();
    #isOpen = true;
    #logger;
    #sink;
    /** By entry: why its last lookup has failed. @type {Map<string, string>} */
    errors = new Map();
    /** By endpoint. @type {Map<string, Server>} */
    known = new Map();

    /**
     * @param {readonly Entry[]} entries
     * @param {import('./logger.js').ThrottledLogger} logger
     * @param {{ joined(server: Server): void, left(server: Server): void }} sink - is called only after this turn
     */
    constructor(entries, logger, sink) {
        this.#logger = logger;
        this.#sink = sink;
        for (const entry of entries) {
            if (!entry.isDns) {
                this.#found.set(entry.shown, [listedServer(entry, entry.host)]);
            } else if (!this.#found.has(entry.shown)) {
                this.#found.set(entry.shown, []);
                this.#lookUp(entry);
            }
        }
        // A queue that starts in this turn has to wait for these.
        this.known = this.#union();
        Promise.resolve([...this.known.values()]).then(all =>
            all.forEach(one => this.#isOpen && sink.joined(one)),
        );
    }

    /** As `manager.servers` shows them. */
    servers() {
        return [...this.known.values()].map(({ host, id, name, port, transport }) => {
            const source = name.startsWith(DNS_PREFIX) ? 'dns' : 'list';

            return { id, name, host, port, transport, lastSeen: Date.now(), source };
        });
    }

    close() {
        this.#isOpen = false;
        this.#cancels.forEach(cancel => cancel());
    }

    #lookUp(/** @type {Entry} */ parsed) {
        const entry = parsed.shown;

        dns.lookup(parsed.host, { all: true }, (error, found) => {
            if (!this.#isOpen) {
                return;
            }
            this.#cancels.set(
                entry,
                after(LOOKUP_INTERVAL_MS, () => this.#lookUp(parsed)),
            );
            if (error) {
                const problem = `${entry}: the lookup has failed (${errorText(error.message)})`;

                this.errors.set(entry, problem);
                this.#logger.report(
                    'warn',
                    'lookupFailed',
                    `${problem}. Its known addresses stay in use`,
                    entry,
                );
            } else {
                this.errors.delete(entry);
                this.#found.set(
                    entry,
                    found.map(({ address }) => listedServer(parsed, address)),
                );
                this.#update();
            }
        });
    }

    /** If the DNS gives an address that also has an entry of its own, that entry decides about the login and TLS. */
    #union() {
        const servers = [...this.#found.values()].flat();
        const ownEntries = servers.filter(({ name }) => !name.startsWith(DNS_PREFIX));

        return new Map([...servers, ...ownEntries].map(server => [server.endpoint, server]));
    }

    #update() {
        const before = this.known;

        this.known = this.#union();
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

/** @type {(entry: Entry, host: string) => Server} */
function listedServer({ host: serverName, login, port, shown, usesTls }, host) {
    const transport = usesTls ? 'tls' : undefined;
    const server = new Server(endpointOf({ host, port }), shown, host, port, 0, transport);

    return Object.assign(server, { login, requiresTls: usesTls, serverName });
}

exports.BrokerList = BrokerList;
