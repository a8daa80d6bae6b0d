'use strict';

// Without the timeout, a busy machine can't change the outcome.
jest.mock('node:timers', () => ({
    ...jest.requireActual('node:timers'),
    setTimeout: () => ({ unref() {} }),
}));

const { BrokerError, Connection } = require('../../../../lib/cli/fleet/connection.js');
// crates/redis is tested against the same examples.
const HIDDEN = require('../../../support/fixtures/hidden-characters.json');
const EXAMPLES = require('../../../support/fixtures/redis-errors.json');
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

describe.each(['password', 'username'])('a rejected %s', name => {
    const reject = value => open(['-WRONGPASS'], { ...ACCESS, [name]: value });

    it.each(HIDDEN.hidden)('has a hidden character if it is %j', async value => {
        await expect(reject(value)).rejects.toThrow(`The ${name} has a hidden character`);
    });

    it.each(HIDDEN.visible)('has none if it is %j', async value => {
        await expect(reject(value)).rejects.toThrow(/^rejected the username or password$/);
    });
});

it.each([
    ['HTTP', 'HTTP/1.1 400 Bad Request\r\n'],
    ['an impossible length', '*99999999999'],
    ['endless nesting', '*1\r\n'.repeat(50_000)],
    ['a reply that nothing asked for', '+OK\r\n$-1'],
    ['a malformed push', '>2\r\n+subscribe\r\n+a\r\n>2\r\n+pmessage\r\n_'],
])('reports a server that sends %s as not Redis', async (_, reply) => {
    await expect(open([reply], ACCESS)).rejects.toMatchObject({ code: 'noRedis' });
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
    ['has reached its connection limit', '-ERR max number of clients reached\r\n'],
    ['closed the connection', ''],
])(
    'finds out that a broker %s, even if the first attempt gives no reason',
    async (text, greeting) => {
        const greetings = ['', greeting];
        const { close, port } = await startFakeTcpServer(socket => socket.end(greetings.shift()));

        const connect = async () => Connection.open({ host: '127.0.0.1', port }, {});

        await expect(connect().finally(close)).rejects.toThrow(text);
    },
);

it.each(EXAMPLES)('reports "$reply" as $cli', ({ cli, kind, reply }) => {
    const { code, isUnknownCommand } = new BrokerError(new Error(reply));

    expect([code, isUnknownCommand]).toEqual([cli, kind === 'UnknownCommand']);
});

describe('broker errors', () => {
    const CODES = 'ACL ASK CLUSTERDOWN DENIED LOADING MASTERDOWN MISCONF MOVED NOAUTH NOPERM';

    it.each(`${CODES} NOREPLICAS OOM READONLY WRONGPASS WRONGTYPE`.split(' '))(
        "aren't classified by a key that contains %s",
        word => {
            expect(new BrokerError(new Error(`ERR key imq:${word} is busy`)).code).toBe('other');
        },
    );

    it.each([
        ['Certificate has expired', 'tls'],
        ['self-signed certificate', 'tls'],
        ['error:0A00010B:SSL routines:wrong version number', 'tls'],
        ['Client network socket disconnected before secure TLS connection was established', 'tls'],
        ['ERR too many TTLs', 'other'],
        ['ERR cannot read imq:AccessLog', 'other'],
        ['ERR Unknown subcommand', 'forbidden'],
    ])('classify "%s" as %s', (message, code) => {
        expect(new BrokerError(new Error(message)).code).toBe(code);
    });
});
