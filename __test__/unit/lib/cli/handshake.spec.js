'use strict';

// How `doctor` connects the way a service does. The tests stand in for the transport.

jest.mock('../../../../lib/transport/pool.js', () => ({ TransportPool: jest.fn() }));

const { checkHandshake } = require('../../../../lib/cli/commands/doctor/handshake.js');
const { TransportPool } = require('../../../../lib/transport/pool.js');

const get = jest.fn();

/** Checks a broker. `connect` receives the logger that the transport reports to. */
function check(endpoint, access, connect = () => {}) {
    TransportPool.mockImplementation((_, { logger }) => ({
        get: get.mockReturnValue({
            heldRequest: send => Promise.resolve(1).then(send),
            native: { connect: () => connect(logger) },
        }),
    }));
    return checkHandshake(
        { address: 'a:1', endpoint: { host: 'a', port: 1, ...endpoint } },
        access,
    );
}

it.each([
    [{ host: 'a', port: 1, serverName: 'a' }, {}],
    [{ host: '10.0.0.1', serverName: 'a' }, { primaryAddress: '10.0.0.1' }],
    [{ host: 'a', serverName: 'b' }, { serverName: 'b' }],
    [{ credentials: { password: 'own' } }, { credentials: { password: 'own' } }],
])('connects to %j given %j', async (server, endpoint) => {
    expect(await check(endpoint, {})).toEqual([]);
    const [source] = TransportPool.mock.lastCall;

    expect([source.all(), source.get()]).toMatchObject([[server], server]);
});

it.each([
    [true, undefined],
    [{ ca: 'ca' }, { options: { ca: 'ca' } }],
])('authenticates with the TLS option %j', async (expected, tls) => {
    await check({}, { password: 'secret', tls, username: 'me' });
    expect(get.mock.lastCall[1]).toEqual({ password: 'secret', tls: expected, username: 'me' });
});

it('reports only the first failure to connect', async () => {
    const findings = await check({}, {}, logger => {
        logger.report('warn', 'other', 'a:1: is slow');
        logger.report('warn', 'connectionFailed', 'a:1: rejects its name');
        logger.report('warn', 'connectionFailed', 'a:1: failed again');
    });

    expect(findings).toEqual([
        {
            code: 'tls',
            level: 'error',
            message: 'works with doctor, but a service rejects its name',
            subject: 'a:1',
        },
    ]);
});

it("is skipped if the transport can't start", async () => {
    expect(await check({}, {}, () => Promise.reject(new Error('no addon')))).toEqual([
        'could not test TLS the way services use it: Error: no addon',
    ]);
});
