'use strict';

const { startFleet } = require('../../lib/testing/index.js');
const { median } = require('../../harness/helpers.js');
const { runNode } = require('../support/run-node.js');

const PROGRAM = require.resolve('../support/fixtures/heap-process.js');

/** Less than one small object or closure. */
const MAX_BYTES_PER_CALL = 20;

let fleet;

beforeEach(async () => {
    fleet = await startFleet({ brokers: 1 });
});
afterEach(() => fleet?.stop());

test.each([
    ['without safeDelivery', false],
    ['with safeDelivery', true],
])("a long-lived queue doesn't leak memory %s", async (_, safeDelivery) => {
    const [{ host, port }] = fleet.brokers;
    const result = await runNode([
        '--expose-gc',
        // Compiled code lives on the heap too. Keep V8 from adding or dropping any midway.
        '--no-opt',
        '--no-maglev',
        '--no-flush-bytecode',
        PROGRAM,
        `${host}:${port}`,
        JSON.stringify({ safeDelivery }),
    ]);

    // Comparing the whole result shows stderr on failure.
    expect(result).toEqual({ ...result, code: 0 });
    // A leak shows in every round, so the median ignores one-time allocations.
    expect(median(JSON.parse(result.stdout))).toBeLessThan(MAX_BYTES_PER_CALL);
});
