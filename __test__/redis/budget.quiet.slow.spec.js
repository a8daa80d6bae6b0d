'use strict';

// Catches performance regressions by counting Redis work per call, since timings depend on the
// machine. If a change needs a larger budget, compare `npm run bench -- calls` before and after.

const { startEcho } = require('../../harness/echo.js');
const { countRequests } = require('../../harness/info.js');
const { withFleet } = require('../support/cli.js');

jest.setTimeout(120_000);

const DEFAULT = { manager: {} };
const BATCHED = { manager: {}, queue: { readBatchSize: 64 } };
const LIMITED = { manager: { concurrency: 1000 } };
const AT_LEAST_ONCE = { manager: { atLeastOnce: true } };
const RECOMMENDED = {
    manager: { concurrency: 100, atLeastOnce: true, skipLateCalls: true },
    queue: { callTimeout: 90_000 },
};

// The budgets allow for slow machines, where fewer acknowledgments share a round trip.
// Sequential calls keep both queues busy, so each read also asks for a second message, or at core's
// pace, for the queue's length.
it.each([
    ['a sequential call', 1, DEFAULT, { commands: 6.5, roundTrips: 4.3 }],
    ['a sequential call with atLeastOnce', 1, AT_LEAST_ONCE, { commands: 12.5, roundTrips: 5.2 }],
    [
        'a sequential call with the recommended options',
        1,
        RECOMMENDED,
        { commands: 14.2, roundTrips: 5.4 },
    ],
    ["a concurrent call at core's pace", 256, DEFAULT, { commands: 5.8, roundTrips: 3.2 }],
    ['a concurrent call with readBatchSize', 256, BATCHED, { commands: 3, roundTrips: 0.5 }],
    ['a concurrent call with concurrency', 256, LIMITED, { commands: 3, roundTrips: 0.5 }],
    ['a concurrent call with atLeastOnce', 256, AT_LEAST_ONCE, { commands: 4.4, roundTrips: 0.5 }],
])('%s stays within its budget of commands and round trips', (_, inFlight, subject, budget) =>
    withFleet({ brokers: 3 }, async ({ brokers, keep }) => {
        const echo = keep(await startEcho(brokers, subject));
        const before = await countRequests(brokers);
        const { calls } = await echo.run({ count: inFlight === 1 ? 2000 : 20_000, inFlight });
        const after = await countRequests(brokers);
        const perCall = figure => (after[figure] - before[figure]) / calls;

        expect(perCall('commands')).toBeLessThanOrEqual(budget.commands);
        expect(perCall('roundTrips')).toBeLessThanOrEqual(budget.roundTrips);
    }),
);
