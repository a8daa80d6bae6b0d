'use strict';

// Tests the `skipLateCalls` guarantee with three processes on three brokers. `bench -- overload`
// runs longer and uses core as the control.

const { RECOMMENDED, runOverload } = require('../../../harness/overload.js');

jest.setTimeout(180_000);

const AT_LEAST_ONCE = { manager: { ...RECOMMENDED, atLeastOnce: true } };
const SURGE = { after: 10, kind: 'surge', seconds: 20, tries: 1 };

it.concurrent('keeps answering through a surge, and recovers within 5 s', async () => {
    const { goodput, recovery } = await runOverload({ manager: RECOMMENDED }, SURGE);

    expect(goodput).toBeGreaterThanOrEqual(0.8);
    expect(recovery).toBeLessThanOrEqual(5);
});

it.concurrent('recovers within 30 s with atLeastOnce when callers try three times', async () => {
    const { goodput, recovery } = await runOverload(AT_LEAST_ONCE, {
        ...SURGE,
        after: 35,
        tries: 3,
    });

    expect(goodput).toBeGreaterThanOrEqual(0.8);
    expect(recovery).toBeLessThanOrEqual(30);
});

it.concurrent('recovers within 5 s of an outage ending', async () => {
    const { recovery } = await runOverload(AT_LEAST_ONCE, {
        ...SURGE,
        kind: 'outage',
        seconds: 30,
    });

    expect(recovery).toBeLessThanOrEqual(5);
});

it.concurrent('collapses under the same surge without skipLateCalls', async () => {
    const manager = { ...RECOMMENDED, skipLateCalls: false };
    const { finalGoodput, recovery } = await runOverload({ manager }, SURGE);

    expect(finalGoodput).toBeLessThan(0.1);
    expect(recovery).toBe(Infinity);
});
