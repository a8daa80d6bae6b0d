'use strict';

const { randomUUID } = require('node:crypto');
const { EventEmitter } = require('node:events');

const { selects } = require('./selector.js');

/** The API server has forgotten a version, or the rest of a list. */
class Expired extends Error {}

/**
 * The pods of a namespace, with the history of their changes. Emits `change`.
 */
class PodStore extends EventEmitter {
    #compacted = 0;
    #history = [];
    #lists = new Map();
    #namespace;
    #pods = new Map();
    #version = 1000;

    constructor(namespace) {
        super();
        this.setMaxListeners(0);
        this.#namespace = namespace;
    }

    get version() {
        return String(this.#version);
    }

    get names() {
        return [...this.#pods.keys()];
    }

    /**
     * Adds a pod, or changes the given properties of a pod.
     *
     * @param {string} name
     * @param {object} [what]
     * @param {string|null} [what.ip] - its address; null: none yet
     * @param {string[]} [what.ips] - all its addresses, where there are several
     * @param {string} [what.phase] - by default Running with an address, Pending without
     * @param {boolean} [what.terminating]
     * @param {boolean} [what.hostNetwork]
     * @param {Record<string, string>} [what.labels]
     */
    set(name, what = {}) {
        const before = this.#pods.get(name);
        const settings = { ...before?.settings, ...what };
        const metadata = {
            name,
            namespace: this.#namespace,
            uid: before?.object.metadata.uid ?? randomUUID(),
            creationTimestamp: before?.object.metadata.creationTimestamp ?? timestamp(),
            labels: settings.labels ?? {},
            ...(settings.terminating && {
                deletionTimestamp: timestamp(),
                deletionGracePeriodSeconds: 30,
            }),
        };
        const object = { kind: 'Pod', apiVersion: 'v1', metadata, ...describe(settings) };
        this.#record(before ? 'MODIFIED' : 'ADDED', object, before?.object);
        this.#pods.set(name, { settings, object });
    }

    remove(name) {
        const { object } = this.#pods.get(name);
        this.#pods.delete(name);
        this.#record('DELETED', structuredClone(object), object);
    }

    /** Forgets the history. Requests for an old version then fail with `Expired`. */
    compact() {
        this.#version += 1;
        this.#compacted = this.#version;
        this.#history = [];
        this.#lists.clear();
    }

    /**
     * A page of the pods that are selected, as they were when the first page was asked for.
     *
     * @param {object} query
     * @param {number} [query.limit]
     * @param {string} [query.continue] - from the page before
     */
    list({ limit = Infinity, continue: token, ...selectors }) {
        const { version, items } = token ? this.#rest(token) : this.#all(selectors);
        const metadata = { resourceVersion: version };
        const page = items.slice(0, limit);
        const rest = items.slice(limit);
        if (rest.length > 0) {
            metadata.continue = randomUUID();
            metadata.remainingItemCount = rest.length;
            this.#lists.set(metadata.continue, { version, items: rest });
        }
        // Items of a list have neither `kind` nor `apiVersion`.
        const bare = page.map(({ kind: _kind, apiVersion: _apiVersion, ...item }) => item);
        return { kind: 'PodList', apiVersion: 'v1', metadata, items: bare };
    }

    /** The events after a version, for a client with these selectors. */
    since(version, selectors) {
        if (Number(version) < this.#compacted) {
            throw new Expired(`too old resource version: ${version} (${this.#compacted})`);
        }
        return this.#history
            .filter(entry => Number(entry.object.metadata.resourceVersion) > Number(version))
            .map(entry => seenBy(selectors, entry))
            .filter(Boolean);
    }

    #all(selectors) {
        const items = [...this.#pods.values()]
            .map(({ object }) => object)
            .filter(object => selects(selectors, object));
        return { version: this.version, items };
    }

    #rest(token) {
        const list = this.#lists.get(token);
        if (!list) {
            throw new Expired(
                'The provided continue parameter is too old to display a consistent' +
                    ' list result. You can start a new list without the continue parameter.',
            );
        }
        this.#lists.delete(token);
        return list;
    }

    #record(type, object, before) {
        this.#version += 1;
        object.metadata.resourceVersion = this.version;
        const entry = { type, object, before };
        this.#history.push(entry);
        this.emit('change', entry);
    }
}

/** The event that a client with these selectors gets for a change, or undefined. */
function seenBy(selectors, { type, object, before }) {
    const was = before !== undefined && selects(selectors, before);
    const is = type !== 'DELETED' && selects(selectors, object);
    if (was && is) {
        return { type: 'MODIFIED', object };
    }
    if (was || is) {
        return { type: is ? 'ADDED' : 'DELETED', object };
    }
    return undefined;
}

function describe({ ip = null, ips = [ip].filter(Boolean), phase, hostNetwork = false }) {
    return {
        spec: {
            nodeName: 'node-1',
            hostNetwork,
            containers: [{ name: 'service', image: 'service:1' }],
        },
        status: {
            phase: phase ?? (ips.length > 0 ? 'Running' : 'Pending'),
            hostIP: '10.99.0.1',
            ...(ips.length > 0 && { podIP: ips[0], podIPs: ips.map(one => ({ ip: one })) }),
            startTime: timestamp(),
        },
    };
}

function timestamp() {
    return new Date().toISOString().replace(/\.\d+Z$/, 'Z');
}

module.exports = { Expired, PodStore, seenBy };
