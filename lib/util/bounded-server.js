'use strict';

// An HTTP server with bounded memory use, no matter what its unauthenticated clients do. Both
// the CLI's `serve` and `serveProbes` use it.

const { createServer, maxHeaderSize } = require('node:http');

/** @typedef {import('node:net').Socket} Socket */
/** @typedef {{ status: number, headers: Record<string, string>, body: Buffer }} Reply */

/**
 * The limit on both open connections and pending requests. It's enough for an autoscaler to query
 * 1,000 queues concurrently.
 */
const MAX_CLIENTS = 1200;

/** By default, Node.js keeps up to 2,000 headers per request. */
const MAX_HEADERS = 100;

/** How much memory slow readers can tie up. A body that several clients share counts once. */
const MAX_UNSENT_BYTES = 16 * 2 ** 20;

/**
 * When it hits a limit, the server closes its oldest connections. Refusing new ones would let an
 * attacker lock everyone out just by staying connected.
 *
 * @param {(request: import('node:http').IncomingMessage) => Promise<Reply>} answer - must not
 *     reject. Large replies should share their `body`
 * @param {(request: import('node:http').IncomingMessage) => Reply} answerNow - used instead if too
 *     many requests are waiting
 */
function createBoundedServer(answer, answerNow) {
    /** Each connection and the body it's reading, oldest first. @type {Map<Socket, Buffer?>} */
    const sockets = new Map();
    /** The bodies being sent, oldest first, with their readers. @type {Map<Buffer, Set<Socket>>} */
    const unsent = new Map();
    let [unsentBytes, waiting] = [0, 0];

    const close = (/** @type {Socket} */ socket) => {
        const body = sockets.get(socket);

        sockets.delete(socket.destroy());
        if (body && unsent.get(body)?.delete(socket) && unsent.get(body)?.size === 0) {
            unsent.delete(body);
            unsentBytes -= body.length;
        }
    };
    const track = (/** @type {Socket} */ socket, /** @type {Buffer} */ body) => {
        unsentBytes += unsent.has(body) ? 0 : body.length;
        unsent.set(body, (unsent.get(body) ?? new Set()).add(socket));
        sockets.set(socket, body);
        // Always allow two large bodies, since in a large fleet the current metrics and dashboard
        // data alone can exceed the limit.
        while (unsentBytes > MAX_UNSENT_BYTES && [...unsent.keys()].filter(isLarge).length > 2) {
            const [oldest] = unsent.values();
            oldest.forEach(close);
        }
    };
    const server = createServer(async (request, response) => {
        const { socket } = request;

        // A request counts until its reply is ready, even if the client has hung up.
        waiting += 1;
        const { body, headers, status } =
            waiting > MAX_CLIENTS ? answerNow(request) : await answer(request);
        waiting -= 1;

        if (!socket.destroyed) {
            track(socket, body);
            response.writeHead(status, {
                ...headers,
                connection: 'close',
                'content-length': body.length,
            });
            response.end(body);
        }
    });

    server.maxHeadersCount = MAX_HEADERS;
    return server.on('connection', socket => {
        readOneRequest(socket);
        sockets.set(
            socket.on('close', () => close(socket)),
            null,
        );
        if (sockets.size > MAX_CLIENTS) {
            const [oldest] = sockets.keys();
            close(oldest);
        }
    });
}

function isLarge(/** @type {Buffer} */ body) {
    return body.length > MAX_UNSENT_BYTES / MAX_CLIENTS;
}

/**
 * Hides everything after the first request's headers from the HTTP parser, and hangs up on a client
 * that keeps sending. Node.js has no way to turn off pipelining, and would turn a single read into
 * thousands of requests.
 */
function readOneRequest(/** @type {Socket} */ socket) {
    const emit = socket.emit.bind(socket);
    let isComplete = false;
    // The empty line that ends the headers may span two reads.
    let tail = '';

    // Without a listener, the parser would read from the socket directly.
    socket.on('data', () => {});
    socket.emit = (/** @type {string} */ event, /** @type {any[]} */ ...args) => {
        if (event !== 'data') {
            return emit(event, ...args);
        }
        if (isComplete) {
            socket.destroy();
            return true;
        }
        const text = tail + args[0].toString('latin1', 0, maxHeaderSize + 1);
        const end = /\n\r?\n/.exec(text);
        const length = end ? end.index + end[0].length - tail.length : maxHeaderSize + 1;

        isComplete = Boolean(end);
        tail = text.slice(-2);
        return emit(event, args[0].subarray(0, length));
    };
}

module.exports = { MAX_CLIENTS, createBoundedServer };
