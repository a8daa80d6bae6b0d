'use strict';

// `npm run test:simulation`: the Rust tests of the transport. crates/transport/src/simulation/mod.rs explains them.
//
//   (nothing)       all tests, with 50 seeds of the simulation
//   1-1000          only the simulation, with these seeds
//   1-1000 --overlap  the same, but the faults overlap, and only losses are checked
//   417 --trace     one seed, and print each event and each command of Redis

const { spawnSync } = require('node:child_process');
const { parseArgs } = require('node:util');

const ensureRedis = require('../lib/testing/ensure-redis.js');

const { positionals, values } = parseArgs({
    allowPositionals: true,
    options: { overlap: { type: 'boolean' }, trace: { type: 'boolean' } },
});
const [seeds] = positionals;

if (positionals.length > 1 || !/^\d+(-\d+)?$/.test(seeds ?? '1')) {
    console.error(
        `Expected a seed, or a range such as 1-1000, but got "${positionals.join(' ')}".`,
    );
    process.exit(2);
}
// One of the other tests compares the model of Redis with a real one.
if (!seeds) {
    ensureRedis();
}
const cargo = 'test --locked --profile simulation -p imqueue-transport --lib'.split(' ');
const onlySeeds = seeds ? ['--', 'random_seeds', '--nocapture'] : [];
const { error, status } = spawnSync('cargo', [...cargo, ...onlySeeds], {
    env: {
        ...process.env,
        SIMULATION_OVERLAP: values.overlap ? '1' : undefined,
        SIMULATION_SEEDS: seeds,
        SIMULATION_TRACE: values.trace ? '1' : undefined,
    },
    stdio: 'inherit',
});

if (error) {
    console.error(`Cannot run cargo: ${error.message}`);
}
process.exitCode = status ?? 1;
