'use strict';

const {
    isReplyQueue,
    mayHoldStrayReplies,
    parseConnectionName,
    parseKey,
    parseLease,
    parsePacket,
} = require('../../../../lib/cli/fleet/keys.js');
const {
    connections,
    foreignElements,
    keys,
    packets,
} = require('../../../support/fixtures/keys.json');

const ID = '0a1b2c3d-0000-4000-8000-00000000000f';
const EXPIRY = 1_790_000_000_000;

describe('Redis names', () => {
    it.each(keys)('parses the key $key', ({ key, type, role, queue, reply = false }) => {
        expect(parseKey(key, type) ?? { role: 'other' }).toEqual({ role, queue });
        expect(isReplyQueue(key)).toBe(reply);
    });

    it.each(connections)('parses the connection name "$name"', ({ name, ...expected }) => {
        expect(parseConnectionName(name) ?? {}).toEqual(expected);
    });

    it.each(keys.filter(({ role }) => role === 'lease'))(
        'reads the consumer, owner and expiry from the lease $key',
        ({ consumer, expiry, key, owner }) =>
            expect(parseLease(key)).toEqual({ consumer, expiry, owner }),
    );

    it("tells packets apart from other applications' data", () => {
        expect(new Set(packets.map(parsePacket))).toEqual(new Set(['message']));
        expect(new Set([...foreignElements, '{'].map(parsePacket))).toEqual(new Set(['foreign']));
    });

    it('ignores a name that would take seconds to match', () => {
        const name = `imq:${'Client-'.repeat(15_000)}`;

        expect(parseKey(name, 'list')).toBeUndefined();
        expect(parseConnectionName(`${name}:reader:pid:1:host:a`)).toBeUndefined();
    });
});

describe('unusual names', () => {
    it('are read from a connection, however long their encoding is', () => {
        const queue = `imq:${'Я'.repeat(1900)}`;
        const name = `imq:${'_'.repeat(1900)}:reader=${encodeURIComponent(queue)}:pid:1:host:a`;

        expect(parseConnectionName(name).queue).toBe(queue);
        expect(parseConnectionName('imq:_:reader=imq%3A%D0%:pid:1:host:a').queue).toMatch(/^imq:/);
    });

    it.each([
        ['imq:a:delayed:b:delayed', 'zset', 'delayed', 'imq:a:delayed:b'],
        ['imqueue-broker:drain:12:imq:a\nb', 'list', 'staged', 'imq:a\nb'],
        [`imq:a\nb:worker:${ID}:${EXPIRY}`, 'list', 'lease', 'imq:a\nb'],
    ])('give the %j %s the role %s', (key, type, role, queue) => {
        expect(parseKey(key, type)).toEqual({ queue, role });
    });

    it.each([
        'imq:imqueue-broker:drain:1:a',
        `imq:a:worker:${ID}:${EXPIRY}b`,
        'imq:a:dead-letters:b',
        'imq:doctor:visits',
    ])('leave %s an ordinary queue', queue => {
        expect(parseKey(queue, 'list')).toEqual({ queue, role: 'queue' });
    });

    it("take a lease's expiry from the end of its key", () => {
        expect(parseLease(`imq:worker:${ID}:${EXPIRY - 1}:worker:${ID}:${EXPIRY}`).expiry).toBe(
            EXPIRY,
        );
    });

    it('count as possible reply queues only if they have a client suffix', () => {
        const names = ['AClient-x-12', 'AClient-x-1:jobs', 'AClient-x:y-1', 'Aclient-x-1'];

        expect(names.filter(mayHoldStrayReplies)).toEqual(['AClient-x-12']);
    });
});

it('recognizes a packet only if its whole ID is a UUID, in either case', () => {
    const kindOf = id => parsePacket(JSON.stringify({ from: 'A', id, message: {} }));

    expect([ID.toUpperCase(), `x${ID}`, `${ID}x`].map(kindOf)).toEqual([
        'message',
        'foreign',
        'foreign',
    ]);
});
