'use strict';

// Makes rpc calls during random faults. A seed reproduces the faults and the calls, but not their
// exact timing.

const { fork } = require('node:child_process');
const { once } = require('node:events');

const { times } = require('../../../../harness/helpers.js');

const MODES = {
    default: { atLeastOnce: false },
    atLeastOnce: { atLeastOnce: true },
};

const totals = { seeds: 0, failed: 0 };

/** Runs each seed in its own process, so that seeds can't delay each other's faults. */
async function runSeed(seed, { mode = seed % 3 === 0 ? 'default' : 'atLeastOnce', seconds }) {
    // A stock service can mask real losses, so only odd seeds include one.
    const settings = { ...MODES[mode], hasStock: seed % 2 === 1, mode, seconds, seed };
    const child = fork(require.resolve('./seed.js'), [JSON.stringify(settings)]);
    const [code] = await once(child.on('message', addToTotals), 'close');

    addToTotals({ failed: Number(code !== 0), seeds: 1 });
}

function addToTotals(counts) {
    Object.entries(counts).forEach(([name, count]) => (totals[name] = (totals[name] ?? 0) + count));
}

async function runSeeds({ parallel, seeds, ...options }) {
    const work = async () => {
        while (seeds.length > 0) {
            await runSeed(seeds.shift(), options);
        }
    };

    await Promise.all(times(parallel, work));
    console.log('total:', totals);
    return { failed: totals.failed, passed: totals.seeds - totals.failed };
}

module.exports = { MODES, runSeeds };
