'use strict';

const { seenBy } = require('./pod-store.js');

/** How long a watch lasts by default. */
const TIMEOUT_S = 1800;

/** An open watch of a client. */
class Watch {
    #bookmarks;
    #response;
    #store;

    /**
     * @param {PodStore} store
     * @param {object} query - of the request
     * @param {ServerResponse} response
     */
    constructor(store, query, response) {
        this.#bookmarks = query.allowWatchBookmarks === 'true';
        this.#response = response;
        this.#store = store;

        const missed = store.since(query.resourceVersion, query);
        response.writeHead(200, { 'Content-Type': 'application/json' });
        response.flushHeaders();
        missed.forEach(event => this.#send(event));

        const follow = entry => this.#send(seenBy(query, entry));
        const timeout = Number(query.timeoutSeconds ?? TIMEOUT_S);
        const timer = setTimeout(() => this.#end(), timeout * 1e3);
        store.on('change', follow);
        response.once('close', () => {
            clearTimeout(timer);
            store.off('change', follow);
        });
    }

    #bookmark() {
        if (this.#bookmarks) {
            const metadata = { resourceVersion: this.#store.version, creationTimestamp: null };
            const object = {
                kind: 'Pod',
                apiVersion: 'v1',
                metadata,
                spec: { containers: null },
                status: {},
            };
            this.#send({ type: 'BOOKMARK', object });
        }
    }

    expire(message) {
        const object = { kind: 'Status', status: 'Failure', reason: 'Expired', code: 410, message };
        this.#send({ type: 'ERROR', object });
        this.#response.end();
    }

    destroySocket() {
        this.#response.socket.destroy();
    }

    write(text) {
        this.#response.write(text);
    }

    #send(event) {
        if (event && !this.#response.writableEnded) {
            this.write(`${JSON.stringify(event)}\n`);
        }
    }

    /** Sends a bookmark before the end, as the API server does. */
    #end() {
        this.#bookmark();
        this.#response.end();
    }
}

module.exports = { Watch };
