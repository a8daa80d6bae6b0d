'use strict';

const { aServer, createFakePackage } = require('../../support/fake-package.js');

const STAGING = { name: 'staging' };

/** Returns the warnings about fleets that a manager logs for these changes. */
async function warnings(options, ...changes) {
    const fake = createFakePackage();
    const manager = fake.createManager(options);

    changes.forEach(change => fake.listener.reports(...change).wake());
    await manager.destroy();
    return fake.logger.warn.mock.calls.flat().filter(line => line.includes('[severalFleets]'));
}

const add = (number, more) => ['add', aServer(number, more)];

it.each([
    ['joins', [add(1), add(2), add(3, STAGING), add(4, STAGING), add(5, { name: 'third' })]],
    ['restarts', [add(1), add(3), ['update', aServer(1, { ...STAGING, id: 'new' }), 'id-1']]],
])('a manager without `name` warns once if a broker %s in a second fleet', async (_, changes) => {
    expect(await warnings({}, ...changes)).toEqual([
        expect.stringMatching(/two fleets: .*\(imq-broker\) and .*\(staging\).*"name"/),
    ]);
});

it.each([
    ['there is one fleet', {}, [add(1), add(2)]],
    ['one replaces the other', {}, [add(1), ['remove', aServer(1), 'leaving'], add(2, STAGING)]],
    ['it names both', { name: ['imq-broker', 'staging'] }, [add(1), add(2, STAGING)]],
    ['it only watches', { passive: true }, [add(1), add(2, STAGING)]],
])("a manager doesn't warn about fleets if %s", async (_, options, changes) => {
    expect(await warnings(options, ...changes)).toEqual([]);
});
