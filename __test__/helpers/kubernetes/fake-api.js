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

/** A fake Kubernetes API server for pods, with the files of a service account. Tests can make it fail. */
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

    /** Where the pods are, and the service account. */
    namespace = 'prod';

    /** The verbs of all requests. */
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

    /** The variables by which a pod finds the API. */
    get env() {
        return {
            KUBERNETES_SERVICE_HOST: this.#host,
            KUBERNETES_SERVICE_PORT: String(this.#port),
        };
    }

    /**
     * The command line that runs a program as in a pod, with the files of the service account in
     * their usual place. Needs root on Linux. Also set {@link env} in its environment.
     */
    inPod(line) {
        const script =
            `mount -t tmpfs none /run && mkdir -p ${FILES}` +
            ` && mount --bind "$0" ${FILES} && exec "$@"`;
        return ['unshare', '-m', 'sh', '-c', script, this.files, ...line];
    }

    /** Adds or changes a pod: see `PodStore.set`. */
    setPod(name, what) {
        this.#store.set(name, what);
    }

    removePod(name) {
        this.#store.remove(name);
    }

    /** How often it was asked to `list` or to `watch`. */
    count(verb) {
        return this.requests.filter(one => one === verb).length;
    }

    /**
     * Answers `list`, `watch` or `all` with an error from now on.
     *
     * @param {string} verb
     * @param {object} error
     * @param {number} error.code
     */
    fail(verb, { code }) {
        this.#break(verb, response => refuse(response, code, 'Unknown', 'on request'));
    }

    /** Answers that the service account has no permission. */
    forbid(verb) {
        const denied = one =>
            `pods is forbidden: User "${ACCOUNT}" cannot ${one} resource "pods"` +
            ` in API group "" in the namespace "${this.namespace}"`;
        this.#break(verb, (response, one) => {
            refuse(response, 403, 'Forbidden', denied(one));
        });
    }

    /** Answers 429, as the API server does when too many ask: without a JSON body. */
    throttle(verb) {
        this.#break(verb, response => {
            response.writeHead(429, { 'Retry-After': 1, 'Content-Type': 'text/plain' });
            response.end('Too many requests, please try again later.\n');
        });
    }

    /** Answers as a proxy in front of the API may. */
    sendWebPage(verb) {
        this.#break(verb, response => response.end('<html>Please log in</html>\n'));
    }

    /** Takes requests, and does not answer. */
    hang(verb) {
        this.#break(verb, () => {});
    }

    /** Answers all requests again. */
    restore() {
        this.#faults = { list: undefined, watch: undefined };
    }

    /** Breaks all connections. */
    destroySockets() {
        this.#sockets.forEach(socket => socket.destroy());
    }

    /** Accepts only another token from now on. `writeToken` writes it to `files`, as the kubelet does. */
    rotateToken() {
        this.#token = randomUUID();
    }

    writeToken() {
        writeFileSync(join(this.files, 'token'), this.#token);
    }

    /** Uses a new certificate of a new authority from now on. Closes all connections. */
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

    /** Listens again, on the same port. */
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
            refuse(response, 401, 'Unauthorized', 'Unauthorized');
        } else if (fault) {
            fault(response, verb);
        } else if (PODS.test(pathname)) {
            this.#serve(verb, query, PODS.exec(pathname)[1], response);
        } else {
            refuse(response, 404, 'NotFound', 'the server could not find the requested resource');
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

/** Sends the changes after the version of the query, until its timeout. */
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

function refuse(response, code, reason, message) {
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
