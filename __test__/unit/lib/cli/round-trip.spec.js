'use strict';

// What `doctor` concludes from a faulty broker. redis/cli/quick.spec.js covers a real one.

jest.mock('node:timers/promises', () => ({ async setTimeout() {} }));

const { roundTrip, ...tests } = require('../../../../lib/cli/commands/doctor/round-trip.js');
const { BrokerError, Connection } = require('../../../../lib/cli/fleet/connection.js');

const ACCESS = { password: 'secret' };
const [TIMEOUT, UNKNOWN] = ['no answer', 'ERR unknown command'];

/** Runs a test on a broker that loses everything, and fails the commands in `faults`. */
async function run(test, faults, { atLeastOnce, channel, evicts, ...info } = {}) {
    const broker = { evicts, reading: { channels: channel && new Set([channel]), info } };
    const close = jest.fn();
    const outcomes = [];
    const execute = async command => {
        const message = faults[command];

        if (message) {
            throw new BrokerError(
                { message, name: message === TIMEOUT ? 'Error' : 'ReplyError' },
                command,
            );
        }
    };

    jest.spyOn(Connection, 'open')
        .mockClear()
        .mockResolvedValue({ client: { on() {} }, close, execute });
    for await (const outcome of roundTrip(tests[test], broker, { access: ACCESS, atLeastOnce })) {
        outcomes.push(outcome);
    }
    expect(close).toHaveBeenCalledTimes(2);
    expect(Connection.open.mock.calls.map(call => call[1])).toEqual([ACCESS, ACCESS]);
    return outcomes;
}

it.each([
    ['message', 'error notDelivered', { 'CLIENT SETNAME': 'NOPERM', PEXPIRE: 'NOPERM' }, {}],
    ['message', 'error notDelivered', {}, { evicted_keys: '0', evicts: 'allkeys' }],
    ['message', 'may have evicted the test keys', {}, { evicted_keys: '1', evicts: 'allkeys' }],
    ['message', 'error writesPaused', { BRPOP: TIMEOUT }, {}],
    ['message', 'error largePackets', { LPUSH: TIMEOUT }, {}],
    ['message', 'error missingCommand', { LPUSH: UNKNOWN }, {}],
    ['delayedMessage', 'error notDelivered', { EVAL: 'NOPERM' }, {}],
    ['delayedMessage', 'error memoryFull', { EVAL: 'OOM', 'SCRIPT LOAD': 'NOPERM' }, {}],
    ['delayedMessage', 'error memoryFull', { EVAL: 'NOPERM', EVALSHA: 'OOM' }, {}],
    ['event', 'error notDelivered', {}, { evicted_keys: '1' }],
    ['event', 'error forbidden', { SUBSCRIBE: 'NOPERM' }, {}],
    ['leasedMessage', 'warning missingCommand', { BLMOVE: UNKNOWN }, {}],
    ['event', 'error notDelivered', { PING: 'NOPERM' }, {}],
    ['leasedMessage', 'error notDelivered', {}, {}],
    ['leasedMessage', 'error timeout', { LMOVE: TIMEOUT }, {}],
    ['leasedMessage', 'warning forbidden', { DEL: 'NOPERM' }, { redis_version: '6.0.9' }],
    ['leasedMessage', 'error forbidden', { LMOVE: 'NOPERM' }, { atLeastOnce: true }],
    ['leasedMessage', 'error forbidden', { LMOVE: 'NOPERM' }, { channel: 'leases' }],
    ['leasedMessage', 'error forbidden', { LMOVE: 'NOPERM' }, { channel: 'writer+outbox' }],
    ['leasedMessage', 'warning redisTooOld', { LMOVE: UNKNOWN }, { redis_version: '6.0.9' }],
    ['leasedMessage', 'warning missingCommand', { LMOVE: UNKNOWN }, { redis_version: '6.2' }],
    ['leasedMessage', 'warning missingCommand', { LMOVE: UNKNOWN }, { redis_version: '10.0' }],
    ['optionalCommands', 'nothing', { 'CLIENT LIST': 'ERR', LPOS: 'ERR' }, { channel: 'reader' }],
    ['optionalCommands', 'warning optionalCommand', { 'CLIENT LIST': 'ERR' }, {}],
    ['optionalCommands', 'warning optionalCommand', { LPOS: 'ERR' }, { atLeastOnce: true }],
    ['optionalCommands', 'warning optionalCommand', { LREM: 'ERR' }, { channel: 'writer+outbox' }],
    ['optionalCommands', 'error timeout', { SCAN: TIMEOUT }, {}],
    ['stockService', 'warning keyspaceEvents', {}, {}],
    ['stockService', 'warning keyspaceEvents', {}, { evicted_keys: '1', evicts: 'allkeys' }],
    ['stockService', 'warning stockCommand', { SET: 'ERR' }, {}],
    ['stockService', 'warning stockCommand', { EXISTS: 'ERR' }, {}],
    ['stockService', 'warning keyspaceEvents,warning stockCommand', { 'CLIENT LIST': 'ERR' }, {}],
    ['stockService', 'warning stockCommand', { PSUBSCRIBE: 'ERR' }, {}],
    ['stockService', 'warning keyspaceEvents,warning stockCommand', { SETNX: 'ERR' }, {}],
])('%s reports "%s" given the faults %j and %j', async (test, expected, faults, facts) => {
    const outcomes = await run(test, faults, facts);
    const labels = outcomes.map(outcome =>
        outcome.code ? `${outcome.level} ${outcome.code}` : outcome,
    );

    expect(labels.join() || 'nothing').toBe(expected);
});

it.each([
    ['message', 'lacks LPUSH', { LPUSH: UNKNOWN }],
    [
        'message',
        'is running Redis 5.0, but services need 6.0 or newer',
        { BRPOP: 'ERR timeout is not an integer' },
    ],
    ['event', 'accepted an event but did not deliver it', {}],
    ['leasedMessage', 'is out of memory', { LPUSH: 'OOM' }],
    ['leasedMessage', 'forbids LMOVE, which leases need', { LMOVE: 'NOPERM' }],
    ['leasedMessage', 'is running Redis 5.0, but leases need 6.2 or newer', { LMOVE: UNKNOWN }],
    [
        'optionalCommands',
        'rejects LLEN, EXISTS (for queueLength() and atLeastOnce); SCAN (for cleanup)',
        { EXISTS: 'ERR', LLEN: 'ERR', SCAN: 'ERR' },
    ],
    ['stockService', 'rejects SET, SETNX, which stock services need', { SET: 'ERR', SETNX: 'ERR' }],
])('%s says that the broker "%s"', async (test, message, faults) => {
    expect(await run(test, faults, { redis_version: '5.0' })).toMatchObject([{ message }]);
});
