'use strict';

const { EventEmitter } = require('node:events');

/** A namespace's pods and their change history. Emits `change` for each watch event. */
class PodStore extends EventEmitter {
    #history = [];
    #pods = new Map();

    /**
     * Adds or replaces a running pod.
     *
     * @param {string} name
     * @param {{ ip: string | string[], labels?: Record<string, string> }} pod
     */
    set(name, { ip, labels = {} }) {
        const podIPs = [ip].flat().map(one => ({ ip: one }));
        const status = { phase: 'Running', podIP: podIPs[0].ip, podIPs };
        const pod = { metadata: { labels, name }, status };

        this.#record(this.#pods.has(name) ? 'MODIFIED' : 'ADDED', pod);
        this.#pods.set(name, pod);
    }

    remove(name) {
        this.#record('DELETED', this.#pods.get(name));
        this.#pods.delete(name);
    }

    /** Returns one page of matching pods. The `continue` token is the next page's offset. */
    list(query) {
        const pods = [...this.#pods.values()].filter(pod => isSelected(query, pod));
        const start = Number(query.continue ?? 0);
        const end = start + Number(query.limit);
        const metadata = {
            continue: end < pods.length ? String(end) : undefined,
            resourceVersion: String(this.#history.length),
        };

        return { apiVersion: 'v1', items: pods.slice(start, end), kind: 'PodList', metadata };
    }

    /** Returns the watch events after a resource version. */
    since(version) {
        return this.#history.slice(Number(version));
    }

    #record(type, { metadata, status }) {
        const resourceVersion = String(this.#history.length + 1);
        const object = {
            apiVersion: 'v1',
            kind: 'Pod',
            metadata: { ...metadata, resourceVersion },
            status,
        };

        this.#history.push({ object, type });
        this.emit('change', { object, type });
    }
}

/** Whether a pod matches a query's label selector. Only supports a single `key=value` pair. */
function isSelected({ labelSelector }, { metadata }) {
    const [key, value] = labelSelector?.split('=') ?? [];

    return key === undefined || metadata.labels[key] === value;
}

module.exports = { PodStore, isSelected };
