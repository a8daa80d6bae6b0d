'use strict';

const { randomUUID } = require('node:crypto');
const { once } = require('node:events');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { createServer } = require('node:https');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { makeCertificates } = require('./certificates.js');
const { PodStore, isSelected } = require('./pod-store.js');

const FILES = '/run/secrets/kubernetes.io/serviceaccount';

const ACCOUNT = 'system:serviceaccount:prod:redis';
const PODS = /^\/api\/v1\/namespaces\/([^/]+)\/pods$/;

/** A fake Kubernetes API server for pods, with service account files and fault injection. */
class KubernetesApi {
    #faults = { list: undefined, watch: undefined };
    #host;
    #port = 0;
    #server;
    #sockets = new Set();
    #store = new PodStore();
    #token;

    /** A directory with `ca.crt`, `token` and `namespace`. */
    files = mkdtempSync(join(tmpdir(), 'imqueue-service-account-'));

    /** The namespace that contains the pods and the service account. */
    namespace = 'prod';

    /** The verb of each request received so far. */
    requests = [];

    /** @param {{ host?: string }} [options] - the address to listen on */
    static async start(options) {
        const api = new KubernetesApi(options);
        await api.listen();
        return api;
    }

    constructor({ host = '127.0.0.1' } = {}) {
        this.#host = host;
        this.#server = createServer((request, response) => this.#answer(request, response));
        this.#server.on('connection', socket => {
            this.#sockets.add(socket);
            socket.once('close', () => this.#sockets.delete(socket));
        });
        writeFileSync(join(this.files, 'namespace'), this.namespace);
        this.rotateToken();
        this.writeToken();
        this.rotateAuthority();
        this.writeAuthority();
    }

    get url() {
        return `https://${this.#host}:${this.#port}`;
    }

    /** The environment variables that a pod uses to find the API server. */
    get env() {
        return {
            KUBERNETES_SERVICE_HOST: this.#host,
            KUBERNETES_SERVICE_PORT: String(this.#port),
        };
    }

    /**
     * Wraps a command so that it sees the service account files at their usual path, as it would in
     * a pod. Run it with {@link env} set. Requires root on Linux.
     */
    inPod(line) {
        const script =
            `mount -t tmpfs none /run && mkdir -p ${FILES}` +
            ` && mount --bind "$0" ${FILES} && exec "$@"`;
        return ['unshare', '-m', 'sh', '-c', script, this.files, ...line];
    }

    /** Adds or replaces a pod. See `PodStore.set`. */
    setPod(name, pod) {
        this.#store.set(name, pod);
    }

    removePod(name) {
        this.#store.remove(name);
    }

    /** Counts the `list` or `watch` requests so far. */
    count(verb) {
        return this.requests.filter(one => one === verb).length;
    }

    /**
     * Fails `list`, `watch` or `all` requests with an HTTP status until `restore()` is called.
     *
     * @param {string} verb
     * @param {object} error
     * @param {number} error.code
     */
    fail(verb, { code }) {
        this.#break(verb, response => sendError(response, code, 'Unknown', 'on request'));
    }

    /** Responds with 403, as if the service account lacked permission. */
    forbid(verb) {
        const denied = one =>
            `pods is forbidden: User "${ACCOUNT}" cannot ${one} resource "pods"` +
            ` in API group "" in the namespace "${this.namespace}"`;
        this.#break(verb, (response, one) => {
            sendError(response, 403, 'Forbidden', denied(one));
        });
    }

    /** Responds with a plain-text 429, like an overloaded API server. */
    throttle(verb, seconds = 1) {
        this.#break(verb, response => {
            response.writeHead(429, { 'Retry-After': seconds, 'Content-Type': 'text/plain' });
            response.end('Too many requests, please try again later.\n');
        });
    }

    /** Responds with an HTML page, as a proxy in front of the API server might. */
    sendWebPage(verb) {
        this.#break(verb, response => response.end('<html>Please log in</html>\n'));
    }

    /** Accepts requests but never responds. */
    hang(verb) {
        this.#break(verb, () => {});
    }

    /** Clears all injected faults. */
    restore() {
        this.#faults = { list: undefined, watch: undefined };
    }

    destroySockets() {
        this.#sockets.forEach(socket => socket.destroy());
    }

    /**
     * Invalidates the current token. Call `writeToken` to publish the new one, like the kubelet.
     */
    rotateToken() {
        this.#token = randomUUID();
    }

    writeToken() {
        writeFileSync(join(this.files, 'token'), this.#token);
    }

    /** Switches to a certificate from a new CA, and closes all connections. */
    rotateAuthority() {
        const { authority, key, cert } = makeCertificates([this.#host]);
        this.#server.setSecureContext({ key, cert });
        this.authority = authority;
        this.destroySockets();
    }

    writeAuthority() {
        writeFileSync(join(this.files, 'ca.crt'), this.authority);
    }

    /** Stops listening, and closes all connections. */
    async stopListening() {
        const closed = once(this.#server, 'close');
        this.#server.close();
        this.destroySockets();
        await closed;
    }

    /** Starts listening, on the same port as before if there was one. */
    async listen() {
        this.#server.listen(this.#port, this.#host);
        await once(this.#server, 'listening');
        this.#port = this.#server.address().port;
    }

    async close() {
        if (this.#server.listening) {
            await this.stopListening();
        }
        rmSync(this.files, { recursive: true });
    }

    #break(verb, answer) {
        for (const one of verb === 'all' ? ['list', 'watch'] : [verb]) {
            this.#faults[one] = answer;
        }
    }

    #answer(request, response) {
        const { pathname, searchParams } = new URL(request.url, 'https://localhost');
        const query = Object.fromEntries(searchParams);
        const verb = query.watch === undefined ? 'list' : 'watch';
        this.requests.push(verb);

        const fault = this.#faults[verb];
        if (request.headers.authorization !== `Bearer ${this.#token}`) {
            sendError(response, 401, 'Unauthorized', 'Unauthorized');
        } else if (fault) {
            fault(response, verb);
        } else if (PODS.test(pathname)) {
            this.#serve(verb, query, PODS.exec(pathname)[1], response);
        } else {
            sendError(
                response,
                404,
                'NotFound',
                'the server could not find the requested resource',
            );
        }
    }

    #serve(verb, query, namespace, response) {
        const store = namespace === this.namespace ? this.#store : new PodStore();

        response.writeHead(200, { 'Content-Type': 'application/json' });
        if (verb === 'watch') {
            watch(store, query, response);
        } else {
            response.end(JSON.stringify(store.list(query)));
        }
    }
}

/** Streams the changes after the query's `resourceVersion` until its timeout expires. */
function watch(store, query, response) {
    const send = event =>
        isSelected(query, event.object) &&
        !response.writableEnded &&
        response.write(`${JSON.stringify(event)}\n`);
    const timer = setTimeout(() => response.end(), query.timeoutSeconds * 1000);

    response.flushHeaders();
    store.since(query.resourceVersion).forEach(send);
    store.on('change', send);
    response.once('close', () => {
        clearTimeout(timer);
        store.off('change', send);
    });
}

function sendError(response, code, reason, message) {
    const status = {
        kind: 'Status',
        apiVersion: 'v1',
        metadata: {},
        status: 'Failure',
        message,
        reason,
        code,
    };
    response.writeHead(code, { 'Content-Type': 'application/json' });
    response.end(JSON.stringify(status));
}

module.exports = { KubernetesApi };
