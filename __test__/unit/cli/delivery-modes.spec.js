'use strict';

const { checkDeliveryModes } = require('../../../lib/cli/commands/doctor/delivery-modes.js');

const reader = key => (owner, isAtLeastOnce) => [key, [{ isAtLeastOnce, owner }]];
const service = reader('imq:Orders');
const client = reader('imq:OrdersClient-0a1b-2:client');
const otherService = reader('imq:Mail');
const anonymousClient = reader('imq:0a1b-2:client');

const warningAbout = name => ({
    code: 'notAtLeastOnce',
    message: expect.stringMatching(`by ${name}$`),
});

it.each([
    ['everyone uses it', [service('a', true), client('b', true)], []],
    ['nobody uses it', [service('a', false), client('b', false), anonymousClient('c', false)], []],
    ['unrelated services differ', [service('a', true), otherService('b', false)], []],
    [
        'a consumer is still connecting',
        [service('a', true), service('a', false), client('b', true)],
        [],
    ],
    [
        'one consumer lacks it',
        [service('a', true), service('b', false)],
        [warningAbout('consumer b')],
    ],
    ['a client lacks it', [service('a', true), client('a', false)], [warningAbout('client a')]],
    [
        "a client's service is unknown",
        [service('a', true), anonymousClient('b', false)],
        [expect.stringContaining('could not be matched')],
    ],
    ['nobody is connected', [], [expect.stringContaining('no connected service')]],
])('checks at-least-once delivery when %s', (_, readers, expected) => {
    expect([...checkDeliveryModes(readers, false)]).toMatchObject(expected);
});

it('names everyone who lacks it when it is required', () => {
    const readers = [service('a', true), otherService('b', false), anonymousClient('c', false)];

    expect([...checkDeliveryModes(readers, true)]).toMatchObject([
        warningAbout('consumer b'),
        warningAbout('client c'),
    ]);
});

it('checks 3,000 clients on 50 brokers without blocking for seconds', () => {
    const clients = Array.from({ length: 3000 }, (_, id) =>
        reader(`imq:0a1b-${id}:client`)('a', true),
    );
    const readers = Array.from({ length: 50 }, () => clients).flat();
    const before = process.cpuUsage();

    expect(new Set(checkDeliveryModes(readers, false)).size).toBe(1);
    expect(process.cpuUsage(before).user / 1e6).toBeLessThan(2);
});
