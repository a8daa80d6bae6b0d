'use strict';

// Text that nearly matches: extra characters, different capitalization or non-ASCII characters.

const { BrokerError } = require('../../../../lib/cli/fleet/connection.js');
const keys = require('../../../../lib/cli/fleet/keys.js');
const { brokerStatus, printable } = require('../../../../lib/cli/format.js');
const { queueName, withoutValues } = require('../../../../lib/cli/options.js');

const ID = '0a1b2c3d-0000-4000-8000-00000000000f';

describe('names in Redis', () => {
    it('have one underscore per space or non-ASCII character when they name a connection', () => {
        expect(keys.inConnectionName('imq:!a bé😀~\x7f')).toBe('imq:!a_b__~_');
    });

    it.each([
        ['imq:a:delayed:b:delayed', 'zset', 'delayed', 'imq:a:delayed:b'],
        ['imqueue-broker:drain:12:imq:a\nb', 'list', 'staged', 'imq:a\nb'],
        [`imq:a\nb:worker:${ID}:12`, 'list', 'lease', 'imq:a\nb'],
    ])('give the %j %s the role %s', (key, type, role, queue) => {
        expect(keys.parseKey(key, type)).toEqual({ queue, role });
    });

    it.each([
        'imq:imqueue-broker:drain:1:a',
        `imq:a:worker:${ID}:12b`,
        'imq:a:dead-letters:b',
        'imq:doctor:visits',
    ])('leave %s an ordinary queue', queue => {
        expect(keys.parseKey(queue, 'list')).toEqual({ queue, role: 'queue' });
    });

    it("take a lease's expiry from the end of its key", () => {
        expect(keys.parseLease(`imq:worker:${ID}:1:worker:${ID}:23`).expiry).toBe(23);
    });

    it('count as possible reply queues only if they have a client suffix', () => {
        const names = ['AClient-x-12', 'AClient-x-1:jobs', 'AClient-x:y-1', 'Aclient-x-1'];

        expect(names.filter(keys.mayHoldStrayReplies)).toEqual(['AClient-x-12']);
    });
});

it('recognizes a packet only if its whole ID is a UUID, in either case', () => {
    const kindOf = id => keys.parsePacket(JSON.stringify({ from: 'A', id, message: {} }));

    expect([ID.toUpperCase(), `x${ID}`, `${ID}x`].map(kindOf)).toEqual([
        'message',
        'foreign',
        'foreign',
    ]);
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
        ['ERR Unknown subcommand', 'forbidden'],
    ])('classify "%s" as %s', (message, code) => {
        expect(new BrokerError(new Error(message)).code).toBe(code);
    });

    it('keep an "is" in the middle of a status', () => {
        expect(brokerStatus({ fault: { message: 'says it is busy' }, state: 'up' })).toBe(
            'up, says it is busy',
        );
    });
});

describe('output', () => {
    it('has every control character and line separator replaced', () => {
        expect(printable('Cp\x1b\u2028\u2029\u202e😀')).toBe(`Cp${'\uFFFD'.repeat(4)}😀`);
    });

    it.each(['REDIS://:secret@a', 'a:1,redis://:secret@b'])('never shows %s as a queue', text => {
        expect(() => queueName(text)).toThrow('Expected a queue name');
    });

    it.each([
        ['a\nb', "option '-w' argument 'VALUE' is invalid", "option '-w' has an invalid value"],
        [
            'a\nb',
            "command-argument value 'VALUE' is invalid for argument 'queue'",
            'invalid value in argument 1',
        ],
        ['a\nb', "unknown command 'VALUE'", 'unknown command in argument 1'],
        ['top--secret', "unknown command 'VALUE'", 'unknown command in argument 1'],
        ['--secret123', "unknown option 'VALUE'", 'unknown option in argument 1'],
        ['--Password=a', "unknown option 'VALUE'", "unknown option '--Password'"],
    ])('hides the secret in %j from "%s"', (value, message, expected) => {
        expect(withoutValues(`error: ${message.replace('VALUE', value)}`, [value])).toBe(
            `error: ${expected}`,
        );
    });
});

it.each([
    ['self-signed certificate', 'tls'],
    ['error:0A00010B:SSL routines:wrong version number', 'tls'],
    ['Client network socket disconnected before secure TLS connection was established', 'tls'],
    ['ERR too many TTLs', 'other'],
    ['ERR cannot read imq:AccessLog', 'other'],
])('classifies the error %j as %s', (message, code) => {
    expect(new BrokerError(new Error(message)).code).toBe(code);
});
