'use strict';

// Runs the Rust tests for the addon's crates. The unoptimized build compiles quickly but simulates
// several times slower, so it only runs a few seeds, and the long tests are marked `#[ignore]`.
//
//   npm run test:rust                             unoptimized: all but the long tests, and 8 seeds
//   npm run test:simulation                       optimized: the long tests, and 50 seeds
//   npm run test:simulation -- --planted          checks that the simulation finds planted bugs
//   npm run test:simulation -- 1-1000             only these seeds
//   npm run test:simulation -- 1-1000 --overlap   with overlapping faults
//   npm run test:simulation -- 417 --trace        prints a trace, including every Redis command
//
// See crates/transport/src/simulation/mod.rs for how the simulation works.

const { spawnSync } = require('node:child_process');
const { parseArgs } = require('node:util');

const ensureRedis = require('../lib/testing/ensure-redis.js');

const OPTIMIZED_BUILD = ['--profile', 'simulation', '--package', 'imqueue-transport', '--lib'];

const PLANTED_BUGS = 'simulation::planted::';
const SEEDS_TEST = 'simulation::random_seeds';

const { positionals, values } = parseArgs({
    allowPositionals: true,
    options: {
        overlap: { type: 'boolean' },
        planted: { type: 'boolean' },
        quick: { type: 'boolean' },
        trace: { type: 'boolean' },
    },
});
const [seeds] = positionals;

if (positionals.length > 1 || !/^\d+(-\d+)?$/.test(seeds ?? '1')) {
    console.error(
        `Expected a seed, or a range such as 1-1000, but got "${positionals.join(' ')}".`,
    );
    process.exit(2);
}
if (values.quick) {
    // Some tests compare the Redis model with a real server.
    ensureRedis();
    cargoTest([], [], seeds);
} else if (values.planted) {
    cargoTest(OPTIMIZED_BUILD, ['--ignored', PLANTED_BUGS]);
} else if (seeds) {
    cargoTest(OPTIMIZED_BUILD, [SEEDS_TEST, '--nocapture'], seeds);
} else {
    cargoTest(OPTIMIZED_BUILD, [SEEDS_TEST], '1-50');
    cargoTest(OPTIMIZED_BUILD, ['--ignored', '--skip', PLANTED_BUGS]);
}

/** If `range` is omitted, the simulation runs its default seeds. */
function cargoTest(buildArgs, testArgs, range) {
    const args = ['test', '--locked', '--no-fail-fast', ...buildArgs, '--', ...testArgs];
    const { error, status } = spawnSync('cargo', args, {
        env: {
            ...process.env,
            SIMULATION_OVERLAP: values.overlap ? '1' : undefined,
            SIMULATION_SEEDS: range,
            SIMULATION_TRACE: values.trace ? '1' : undefined,
        },
        stdio: 'inherit',
    });

    if (error) {
        console.error(`Cannot run cargo: ${error.message}`);
    }
    process.exitCode ||= status ?? 1;
}
