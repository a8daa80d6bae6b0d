// @ts-check
'use strict';

const dns = require('node:dns');
const { isIP } = require('node:net');

const { errorText } = require('./logger.js');
const { Server, endpointOf } = require('./server.js');
const { after } = require('./time.js');
const validate = require('./validate.js');

/** The prefix of an entry that stands for all addresses of a name, as in Thanos. */
const DNS = 'dns+';
const LOOKUP_INTERVAL_MS = 2000;

/** @returns {{ host: string, port: number, isDns: boolean } | undefined} */
function readEntry(/** @type {string} */ entry) {
    const isDns = entry.startsWith(DNS);
    const endpoint = validate.readEndpoint(isDns ? entry.slice(DNS.length) : entry);
    const isName = /^(?![\d.]+$)[\w-]+(\.[\w-]+)*\.?$/.test(endpoint?.host ?? '');

    return endpoint && (isName || (!isDns && isIP(endpoint.host)))
        ? { ...endpoint, isDns }
        : undefined;
}

const checkText = validate.primitive(
    'string',
    "'host:port' (IPv6 in brackets) or 'dns+name:port'",
    entry => Boolean(readEntry(entry)),
);

/** A URL is no entry, and the error must not show its password. @type {validate.Check} */
const checkEntry = (entry, label) =>
    checkText(typeof entry === 'string' ? entry.replace(/:(?!\/\/).*@/, ':***@') : entry, label);

/**
 * Splits a list with commas into the entries of the option `brokers`.
 *
 * @param {string} text
 * @param {string} label - where it comes from
 * @throws {RangeError} that names a bad entry
 */
function readBrokerList(text, label) {
    const entries = text
        .replace(/[\s,]+$/, '')
        .split(',')
        .map(entry => entry.trim());

    entries.forEach(entry => checkEntry(entry, `each entry of ${label}`));
    return entries;
}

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
     * @param {readonly string[]} entries - they are valid
     * @param {import('./logger.js').ThrottledLogger} logger
     * @param {{ joined(server: Server): void, left(server: Server): void }} sink - is called only after this turn
     */
    constructor(entries, logger, sink) {
        this.#logger = logger;
        this.#sink = sink;
        for (const entry of new Set(entries)) {
            const { host, isDns, port } = /** @type {NonNullable<ReturnType<typeof readEntry>>} */ (
                readEntry(entry)
            );

            if (isDns) {
                this.#lookUp(entry, host, port);
            } else {
                this.#found.set(entry, [listedServer(entry, host, port, host)]);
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
        return [...this.known.values()].map(({ host, id, name, port }) => {
            const source = name.startsWith(DNS) ? 'dns' : 'list';

            return { id, name, host, port, transport: undefined, lastSeen: Date.now(), source };
        });
    }

    close() {
        this.#isOpen = false;
        this.#cancels.forEach(cancel => cancel());
    }

    /** @type {(entry: string, name: string, port: number) => void} */
    #lookUp(entry, name, port) {
        dns.lookup(name, { all: true }, (error, found) => {
            if (!this.#isOpen) {
                return;
            }
            this.#cancels.set(
                entry,
                after(LOOKUP_INTERVAL_MS, () => this.#lookUp(entry, name, port)),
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
                    found.map(({ address }) => listedServer(entry, address, port, name)),
                );
                this.#update();
            }
        });
    }

    #union() {
        return new Map([...this.#found.values()].flat().map(server => [server.endpoint, server]));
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

/** @type {(entry: string, host: string, port: number, serverName: string) => Server} */
function listedServer(entry, host, port, serverName) {
    return Object.assign(new Server(endpointOf({ host, port }), entry, host, port, 0), {
        serverName,
    });
}

module.exports = { BrokerList, checkEntry, readBrokerList };
