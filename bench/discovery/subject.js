'use strict';

const { join } = require('node:path');
const { pathToFileURL } = require('node:url');

const SILENT = { log() {}, info() {}, warn() {}, error() {} };

/** What is measured: this package, or the peer. */
class Subject {
    #Manager;
    #settings;

    /**
     * @param {object} settings
     * @param {'ours' | 'peer'} settings.subject
     * @param {string} settings.peer - where the peer is
     * @param {number} settings.port - where managers listen
     */
    constructor(settings) {
        this.#settings = settings;
    }

    get port() {
        return this.#settings.port;
    }

    async load() {
        const { subject, peer } = this.#settings;
        const file = subject === 'ours' ? join(__dirname, '..', '..', 'index.js') : peer;
        const loaded = await import(pathToFileURL(file));
        this.#Manager = loaded.UDPClusterManager ?? loaded.default?.UDPClusterManager;
        if (!this.#Manager) {
            throw new Error(`${file} has no UDPClusterManager`);
        }
    }

    /** Starts a manager. The peer has no limit, and writes no log. */
    createManager(options) {
        const ours = { logger: SILENT, maxServers: 1_000_000, ...options };
        const more = this.#settings.subject === 'ours' ? ours : {};

        return new this.#Manager({ port: this.port, ...more });
    }
}

/** A cluster that does almost nothing, and counts the calls of `find`. */
class Cluster {
    #servers = new Map();
    /** How often `find` was called. The peer calls it for each announcement. */
    lookups = 0;

    /** @param {(server: object) => void} onAdd */
    constructor(onAdd = () => {}) {
        this.add = server => {
            this.#servers.set(server.id, server);
            onAdd(server);
            return server;
        };
    }

    get size() {
        return this.#servers.size;
    }

    find = server => {
        this.lookups += 1;
        return this.#servers.get(server.id);
    };

    remove = server => {
        this.#servers.delete(server.id);
    };
}

module.exports = { Cluster, SILENT, Subject };
