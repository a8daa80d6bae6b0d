'use strict';

const { SCENARIOS } = require('./scenarios.js');
const { Runner } = require('./runner.js');
const { skipIf } = require('../../helpers/skip-if.js');
const { findNode } = require('../../../scripts/nodes.js');

const NODES = [20, 22, 24, 26];
/** Each run ends at another moment. `npm run life` has more runs, to find rare faults. */
const RUNS = 4;

/** Always the same, so that the result does not depend on chance. */
const SEED = 2026;

const onPosix = skipIf(process.platform === 'win32' && 'Windows has no signals', describe);

onPosix('while 2,000 new brokers a second are announced', () => {
    let runner;

    beforeAll(() => {
        runner = new Runner(4);
    });

    afterAll(() => runner.close());

    NODES.forEach(major => {
        const node = findNode(major);
        // As root on Linux, `npm run test:slow` installs those that are missing.
        const describeGiven = skipIf(!node && 'it is not installed', describe);

        describeGiven(`on Node.js ${major}`, () => {
            it.each(Object.keys(SCENARIOS))(
                '%s should end the process as expected',
                async scenario => {
                    const options = { node, runs: RUNS, seed: SEED };
                    expect(await runner.run(scenario, options)).toEqual([]);
                },
                150_000,
            );
        });
    });
});
