'use strict';

// Without the timeout, a busy machine can't change the outcome.
jest.mock('../../../../lib/util/time.js', () => ({ after() {}, withTimeout: (_, reply) => reply }));

const { BrokerError, Connection } = require('../../../../lib/cli/fleet/connection.js');
const { probeTcp } = require('../../../../lib/cli/fleet/probe-tcp.js');
const { startFakeTcpServer } = require('../../../support/fake-tcp-server.js');

const ACCESS = { password: 'secret', username: 'me' };

/** Connects to a server that gives these replies, and returns the words that it received. */
async function open(replies, access, credentials) {
    const words = [];
    const server = await startFakeTcpServer(socket =>
        socket.on('data', data => {
            words.push(...String(data).match(/^\w+/gm));
            socket.write(`${replies.shift() ?? '+PONG'}\r\n`);
        }),
    );

    try {
        (
            await Connection.open({ credentials, host: '127.0.0.1', port: server.port }, access)
        ).close();
        return words.join(' ');
    } finally {
        await server.close();
    }
}

it.each([
    ['ping', {}, undefined],
    ['auth me secret ping', ACCESS, undefined],
    ['auth me ping', { username: 'me' }, undefined],
    ['auth own ping', ACCESS, { password: 'own' }],
])('sends "%s" given the defaults %j and URL credentials %j', async (sent, access, own) => {
    expect(await open([], access, own)).toBe(sent);
});

it.each([
    ['needs no password', ['-ERR AUTH called without any password configured']],
    ['forbids PING', ['+OK', '-NOPERM']],
    ["can't save", ['+OK', '-MISCONF']],
])('connects to a broker that %s', async (_, replies) => {
    expect(await open(replies, ACCESS)).toBe('auth me secret ping');
});

it.each([
    ['rejected the username or password', ['-WRONGPASS']],
    ['is not a Redis server', ['+OK', '+HELLO']],
    // This reply echoes the password, which must stay out of the message.
    ['an error reply', ['-ERR use TLS to send secret']],
])('fails with "%s" after the replies %j', async (message, replies) => {
    await expect(open(replies, ACCESS)).rejects.toThrow(message);
});

it.each([
    [undefined, { host: 'redis' }, { isOn: false }],
    [{ servername: 'redis' }, { host: 'redis', usesTls: true }, undefined],
    [{ ca: 'ca' }, { host: '10.0.0.1' }, { isOn: true, options: { ca: 'ca' } }],
    [{ servername: 'redis' }, { host: '10.0.0.1', serverName: 'redis' }, { isOn: true }],
])('uses the TLS options %j for %j', (expected, endpoint, tls) => {
    expect(new Connection(endpoint, { tls }).client.options.tls).toEqual(expected);
});

it.each([
    ['redis', undefined],
    ['10.0.0.2', '10.0.0.2'],
])('connects to %s if the primary is %s, and never retries', (host, primaryAddress) => {
    expect(new Connection({ host: 'redis', primaryAddress }, {}).client.options).toMatchObject({
        host,
        retryStrategy: null,
    });
});

it.each([
    ['ERR odd', 'failed EVAL: ERR odd'],
    ['ERR LPUSH fails: <NOPERM>', 'forbids LPUSH'],
])('describes the script error "%s" as "%s"', (message, expected) => {
    expect(new BrokerError({ message, name: 'ReplyError' }, 'EVAL').message).toBe(expected);
});

it.each([
    ['ERR full', '-ERR full\r\n'],
    ['connection closed', ''],
])('a probe reports "%s" if the server hangs up after %j', async (message, greeting) => {
    const { close, port } = await startFakeTcpServer(socket => socket.end(greeting));

    expect(await probeTcp({ host: '127.0.0.1', port }).finally(close)).toMatchObject({ message });
});
