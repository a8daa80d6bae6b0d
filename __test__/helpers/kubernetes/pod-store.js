'use strict';

const { EventEmitter } = require('node:events');

/** The pods of a namespace, with the history of their changes. Emits each watch event as `change`. */
class PodStore extends EventEmitter {
    #history = [];
    #pods = new Map();

    /**
     * Adds or replaces a running pod.
     *
     * @param {string} name
     * @param {{ ip: string, labels?: Record<string, string> }} pod
     */
    set(name, { ip, labels = {} }) {
        const status = { phase: 'Running', podIP: ip, podIPs: [{ ip }] };
        const pod = { metadata: { labels, name }, status };

        this.#record(this.#pods.has(name) ? 'MODIFIED' : 'ADDED', pod);
        this.#pods.set(name, pod);
    }

    remove(name) {
        this.#record('DELETED', this.#pods.get(name));
        this.#pods.delete(name);
    }

    /** One page of the selected pods. Its `continue` is the position of the next page. */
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

    /** The events after a version. */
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

/** Whether a pod has the label of a query. It knows only selectors such as `app=web`. */
function isSelected({ labelSelector }, { metadata }) {
    const [key, value] = labelSelector?.split('=') ?? [];

    return key === undefined || metadata.labels[key] === value;
}

module.exports = { PodStore, isSelected };
