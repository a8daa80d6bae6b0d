'use strict';

const { checkDeliveryModes } = require('../../../../lib/cli/commands/doctor/delivery-modes.js');

const reader = key => (owner, isAtLeastOnce) => [key, [{ isAtLeastOnce, owner }]];
const service = reader('imq:Orders');
const client = reader('imq:OrdersClient-0a1b-2:client');
const otherService = reader('imq:Mail');
const anonymousClient = reader('imq:0a1b-2:client');

const warningAbout = name => ({
    code: 'notAtLeastOnce',
    message: expect.stringMatching(`atLeastOnce: ${name}$`),
});

it.each([
    ['passes if every process uses atLeastOnce', [service('a', true), client('b', true)], []],
    [
        'passes if no process uses atLeastOnce',
        [service('a', false), client('b', false), anonymousClient('c', false)],
        [],
    ],
    [
        'passes if unrelated services use different modes',
        [service('a', true), otherService('b', false)],
        [],
    ],
    [
        'passes while a consumer is still connecting',
        [service('a', true), service('a', false), client('b', true)],
        [],
    ],
    [
        'warns if only some consumers use atLeastOnce',
        [service('a', true), service('b', false)],
        [warningAbout('consumer b')],
    ],
    [
        'warns if a service uses atLeastOnce without its client',
        [service('a', true), client('a', false)],
        [warningAbout('client a')],
    ],
    [
        "skips a client that can't be matched to a service",
        [service('a', true), anonymousClient('b', false)],
        [expect.stringContaining('could not be matched')],
    ],
    [
        'skips the check if nothing is connected',
        [],
        [expect.stringContaining('no services or clients')],
    ],
])('%s', (_, readers, expected) => {
    expect([...checkDeliveryModes(readers, false)]).toMatchObject(expected);
});

it("warns about every process without atLeastOnce when it's required", () => {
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
