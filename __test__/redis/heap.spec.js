'use strict';

const { startFleet } = require('../../lib/testing/index.js');
const { runNode } = require('../support/run-node.js');

const PROGRAM = require.resolve('../support/fixtures/heap-process.js');

/** Less than one small object or closure. */
const MAX_BYTES_PER_CALL = 20;

const TIMEOUT_MS = 60_000;

jest.setTimeout(TIMEOUT_MS + 10_000);

let fleet;

beforeEach(async () => {
    fleet = await startFleet({ brokers: 1 });
});
afterEach(() => fleet?.stop());

test.each([
    ['by default', {}],
    ['with safeDelivery', { queue: { safeDelivery: true } }],
    [
        'with the production settings',
        { manager: { atLeastOnce: true, concurrency: 50, skipLateCalls: true } },
    ],
])("a long-lived queue doesn't leak memory %s", async (_, settings) => {
    const [{ host, port }] = fleet.brokers;
    const result = await runNode(
        [
            '--expose-gc',
            // Compiled code lives on the heap too. Keep V8 from adding or dropping any midway.
            '--no-opt',
            '--no-maglev',
            '--no-flush-bytecode',
            PROGRAM,
            `${host}:${port}`,
            JSON.stringify(settings),
        ],
        { timeout: TIMEOUT_MS },
    );

    // Comparing the whole result shows stderr on failure.
    expect(result).toEqual({ ...result, code: 0 });
    expect(JSON.parse(result.stdout)).toBeLessThan(MAX_BYTES_PER_CALL);
});
