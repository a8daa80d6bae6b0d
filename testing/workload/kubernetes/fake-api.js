'use strict';

const { once } = require('node:events');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { createServer } = require('node:https');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { monotonicNow } = require('../wait.js');
const { makeCertificates } = require('./certificates.js');
const { Expired, PodStore } = require('./pod-store.js');
const { Watch } = require('./watch.js');

const FILES = '/run/secrets/kubernetes.io/serviceaccount';

const PODS = /^\/api\/v1\/namespaces\/([^/]+)\/pods$/;

const MALFORMED = {
    empty: ['application/json', ''],
    html: ['text/html', '<html><body>Please log in to the hotel network</body></html>\n'],
    json: ['application/json', '{"kind": "PodList", "metadata": {\n'],
    kind: [
        'application/json',
        '{"kind":"ServiceList","metadata":{"resourceVersion":"7"},"items":[]}\n',
    ],
};

/**
 * A fake Kubernetes API server for pods. Tests can make it fail in all the ways in which a real one
 * fails. It listens on 127.0.0.1, and writes the files of a service account, as a pod has them.
 */
class KubernetesApi {
    #account;
    #addresses;
    #faults = { list: undefined, watch: undefined };
    #namespace;
    #port;
    #server;
    #sockets = new Set();
    #store;
    #token;
    #tokens = 0;
    #watches = new Set();

    /** A directory with `ca.crt`, `token` and `namespace`. */
    files = mkdtempSync(join(tmpdir(), 'imqueue-service-account-'));

    /** All requests: `{ at, verb, query, code }`. `code` is undefined until the answer. */
    requests = [];

    /**
     * @param {object} [options]
     * @param {string} [options.namespace] - where the pods are, and the service account
     * @param {string} [options.serviceAccount] - its name
     * @param {string} [options.host] - the address to listen on
     * @param {number} [options.port] - 0: any
     * @returns {Promise<KubernetesApi>}
     */
    static async start(options) {
        const api = new KubernetesApi(options);
        await api.listen();
        return api;
    }

    constructor({
        namespace = 'prod',
        serviceAccount = 'redis',
        host = '127.0.0.1',
        port = 0,
    } = {}) {
        this.#account = `system:serviceaccount:${namespace}:${serviceAccount}`;
        this.#addresses = [host];
        this.#namespace = namespace;
        this.#port = port;
        this.#store = new PodStore(namespace);
        this.#server = createServer((request, response) => this.#answer(request, response));
        this.#server.on('connection', socket => {
            this.#sockets.add(socket);
            socket.once('close', () => this.#sockets.delete(socket));
        });
        writeFileSync(join(this.files, 'namespace'), namespace);
        this.rotateToken();
        this.rotateAuthority();
    }

    get url() {
        return `https://${this.#addresses[0]}:${this.#port}`;
    }

    /** Where the pods are. */
    get namespace() {
        return this.#namespace;
    }

    /** The variables by which a pod finds the API. */
    get env() {
        return {
            KUBERNETES_SERVICE_HOST: this.#addresses[0],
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
        return this.requests.filter(request => request.verb === verb).length;
    }

    /** How many watches are open. */
    get watching() {
        return this.#watches.size;
    }

    /**
     * Answers `list`, `watch` or `all` with an error from now on.
     *
     * @param {string} verb
     * @param {object} error
     * @param {number} error.code
     */
    fail(verb, { code }) {
        this.#break(verb, Infinity, response => refuse(response, code, 'Unknown', 'on request'));
    }

    /** Answers that the service account has no permission. */
    forbid(verb, times) {
        const user = this.#account;
        const denied = one =>
            `pods is forbidden: User "${user}" cannot ${one} resource "pods"` +
            ` in API group "" in the namespace "${this.#namespace}"`;
        this.#break(verb, times, (response, one) => {
            refuse(response, 403, 'Forbidden', denied(one));
        });
    }

    /** Answers 429, as the API server does when too many ask: without a JSON body. */
    throttle(verb, retryAfter, times) {
        this.#break(verb, times, response => {
            response.writeHead(429, { 'Retry-After': retryAfter, 'Content-Type': 'text/plain' });
            response.end('Too many requests, please try again later.\n');
        });
    }

    /** Answers with a malformed body: `empty`, `html`, `json` that is incomplete, or another `kind`. */
    sendMalformed(verb, what, times) {
        const [type, body] = MALFORMED[what];
        this.#break(verb, times, response => {
            response.writeHead(200, { 'Content-Type': type });
            response.end(body);
        });
    }

    /** Takes requests, and does not answer. */
    hang(verb, times) {
        this.#break(verb, times, () => {});
    }

    /** Starts an answer, and closes the connection before its end. */
    truncate(verb, times) {
        this.#break(verb, times, response => {
            response.writeHead(200, { 'Content-Type': 'application/json' });
            response.write('{"kind":"PodList","apiVersion":"v1",', () => {
                response.socket.destroy();
            });
        });
    }

    /** Answers all requests again. */
    restore() {
        this.#faults = { list: undefined, watch: undefined };
    }

    /** Forgets the history. With `expire`, open watches get an error for that, and end. */
    compact({ expire = false } = {}) {
        this.#store.compact();
        if (expire) {
            this.#watches.forEach(watch => watch.expire('too old resource version'));
        }
    }

    /** Breaks the connections of open watches. */
    destroySockets() {
        this.#watches.forEach(watch => watch.destroySocket());
    }

    /** Sends a line to open watches that is no event. */
    sendMalformedLine(text = '<html>') {
        this.#watches.forEach(watch => watch.write(`${text}\n`));
    }

    /**
     * Accepts only another token from now on.
     *
     * @param {object} [how]
     * @param {boolean} [how.write] - whether to write it to `files`, as the kubelet does
     */
    rotateToken({ write = true } = {}) {
        this.#tokens += 1;
        const payload = { sub: this.#account, jti: this.#tokens };
        this.#token = [{ alg: 'RS256' }, payload, 'signature']
            .map(part => Buffer.from(JSON.stringify(part)).toString('base64url'))
            .join('.');
        if (write) {
            this.writeToken();
        }
    }

    writeToken() {
        writeFileSync(join(this.files, 'token'), this.#token);
    }

    /** Uses a new certificate of a new authority from now on. Closes all connections. */
    rotateAuthority({ write = true } = {}) {
        const { authority, key, cert } = makeCertificates(this.#addresses);
        this.#server.setSecureContext({ key, cert });
        this.authority = authority;
        if (write) {
            this.writeAuthority();
        }
        this.#disconnect();
    }

    writeAuthority() {
        writeFileSync(join(this.files, 'ca.crt'), this.authority);
    }

    /** Stops listening, and closes all connections. */
    async stopListening() {
        const closed = once(this.#server, 'close');
        this.#server.close();
        this.#disconnect();
        await closed;
    }

    /** Listens again, on the same port. */
    async listen() {
        this.#server.listen(this.#port, this.#addresses[0]);
        await once(this.#server, 'listening');
        this.#port = this.#server.address().port;
    }

    async close() {
        if (this.#server.listening) {
            await this.stopListening();
        }
        rmSync(this.files, { recursive: true });
    }

    #disconnect() {
        this.#sockets.forEach(socket => socket.destroy());
    }

    #break(verb, times = Infinity, answer) {
        const verbs = verb === 'all' ? ['list', 'watch'] : [verb];
        verbs.forEach(one => {
            this.#faults[one] = { answer, left: times };
        });
    }

    #answer(request, response) {
        const { pathname, searchParams } = new URL(request.url, 'https://localhost');
        const query = Object.fromEntries(searchParams);
        const verb = query.watch === undefined ? 'list' : 'watch';
        const entry = { at: monotonicNow(), verb, query, code: undefined };
        this.requests.push(entry);
        response.once('finish', () => {
            entry.code = response.statusCode;
        });

        const fault = this.#faults[verb];
        if (request.headers.authorization !== `Bearer ${this.#token}`) {
            refuse(response, 401, 'Unauthorized', 'Unauthorized');
        } else if (fault && fault.left > 0) {
            fault.left -= 1;
            fault.answer(response, verb);
        } else if (PODS.test(pathname)) {
            this.#serve(verb, query, PODS.exec(pathname)[1], response);
        } else {
            refuse(response, 404, 'NotFound', 'the server could not find the requested resource');
        }
    }

    #serve(verb, query, namespace, response) {
        const store = namespace === this.#namespace ? this.#store : new PodStore(namespace);
        try {
            if (verb === 'watch') {
                this.#watch(store, query, response);
            } else {
                list(store, query, response);
            }
        } catch (error) {
            const expired = error instanceof Expired;
            const [code, reason] = expired ? [410, 'Expired'] : [400, 'BadRequest'];
            refuse(response, code, reason, error.message);
        }
    }

    #watch(store, query, response) {
        const watch = new Watch(store, query, response);
        this.#watches.add(watch);
        response.once('close', () => this.#watches.delete(watch));
    }
}

function list(store, { limit, ...query }, response) {
    if (query.continue && query.resourceVersion) {
        throw new Error('specifying resource version is not allowed when using continue');
    }
    const page = store.list({ ...query, limit: limit && Number(limit) });
    response.writeHead(200, { 'Content-Type': 'application/json' });
    response.end(JSON.stringify(page));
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
