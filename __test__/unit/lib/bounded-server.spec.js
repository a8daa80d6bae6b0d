'use strict';

const { once } = require('node:events');
const { connect } = require('node:net');
const { PassThrough } = require('node:stream');

const { MAX_CLIENTS, createBoundedServer } = require('../../../lib/util/bounded-server.js');
const { waitFor } = require('../../../harness/wait.js');

const REQUEST = 'GET / HTTP/1.1\r\nHost: localhost\r\n\r\n';
const reply = (body, status = 200) => ({ body, headers: {}, status });
let server;

async function listen(answer) {
    server = createBoundedServer(answer, () => reply(Buffer.from('busy'), 503)).listen(
        0,
        '127.0.0.1',
    );
    await once(server, 'listening');
}

/** Sends a request and resolves with both ends of the connection. Never reads the reply. */
async function send(text = REQUEST) {
    const client = connect(server.address().port, '127.0.0.1').on('error', () => {});

    client.unref().write(text);
    const [{ socket }] = await once(server, 'request');
    return { client, socket };
}

afterEach(() => {
    server.close();
    server.closeAllConnections();
});

it('disconnects the oldest slow clients at the buffer limit, counting a shared response once', async () => {
    const size = 12 * 2 ** 20;
    let body = Buffer.alloc(size);
    const sockets = [];

    await listen(async () => reply(body));
    for (const isNew of [false, false, false, true, true]) {
        expect(sockets.some(socket => socket.destroyed)).toBe(false);
        body = isNew ? Buffer.alloc(size) : body;
        sockets.push((await send()).socket);
        await waitFor(() => sockets.at(-1).bytesWritten > 0);
    }
    expect(sockets.map(socket => socket.destroyed)).toEqual([true, true, true, false, false]);
});

it('answers only the first of several pipelined requests', async () => {
    const answer = jest.fn(async () => reply(Buffer.from('done')));

    await listen(answer);
    const { socket } = await send(REQUEST.repeat(3));

    await waitFor(() => socket.bytesWritten > 0);
    expect(answer).toHaveBeenCalledTimes(1);
});

it('counts a pending request toward the limit even after its client hangs up', async () => {
    let finish;
    const answer = new Promise(resolve => (finish = resolve));
    const status = async () => (await fetch(`http://127.0.0.1:${server.address().port}`)).status;

    await listen(() => answer);
    for (let count = 0; count < MAX_CLIENTS; count++) {
        (await send()).client.destroy();
    }
    expect(await status()).toBe(503);
    finish(reply(Buffer.from('done')));
    expect(await status()).toBe(200);
});

it('closes only the oldest connection when there are too many', async () => {
    const sockets = Array.from({ length: MAX_CLIENTS + 1 }, () => new PassThrough());

    await listen();
    sockets.forEach(socket => server.emit('connection', socket));
    expect(sockets.findLastIndex(socket => socket.destroyed)).toBe(0);
});

it('reads a request split across packets, and hangs up if more follow', async () => {
    const [answer, socket] = [jest.fn(() => new Promise(() => {})), new PassThrough()];
    const receive = text => (socket.emit('data', Buffer.from(text)), socket.destroyed);

    await listen(answer);
    server.emit('connection', socket);
    expect([REQUEST.slice(0, -1), `\n${REQUEST}`, 'G'].map(receive)).toEqual([false, false, true]);
    expect(answer).toHaveBeenCalledTimes(1);
});
