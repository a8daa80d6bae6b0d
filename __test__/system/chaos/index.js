'use strict';

// `node __test__/system/chaos`: makes rpc calls during random faults, and checks docs/guarantees.md. A seed
// reproduces the faults and the calls, but not their exact timing.

const { fork } = require('node:child_process');
const { once } = require('node:events');
const { Option, program } = require('commander');

const ensureRedis = require('../../../lib/testing/ensure-redis.js');
const { coreVersion } = require('../../../harness/imqueue.js');
const { noNamespaces } = require('../../support/skip-if.js');
const { parseNumber } = require('./parse-number.js');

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

function parseSeeds(text) {
    return text.split(',').flatMap(range => {
        const [first, last = first] = range.split('-').map(parseNumber);
        return Array.from({ length: last - first + 1 }, (_, index) => first + index);
    });
}

async function main({ parallel, seeds, ...options }) {
    const work = async () => {
        while (seeds.length > 0) {
            await runSeed(seeds.shift(), options);
        }
    };

    if (noNamespaces('network')) {
        program.error(noNamespaces('network'));
    }
    ensureRedis();
    await Promise.all(Array.from({ length: parallel }, work));
    console.log(`total, on core ${coreVersion}:`, totals);
    console.log(`Tests: ${totals.failed} failed, ${totals.seeds - totals.failed} passed`);
    process.exitCode = Number(totals.failed > 0 || totals.seeds === 0);
}

program
    .option('--seeds <list>', 'such as 7, or 1-20, or 2,5', parseSeeds, [1, 2, 3])
    .option('--seconds <number>', 'of faults, for each seed', parseNumber, 60)
    .option('--parallel <number>', 'of seeds that run at once', parseNumber, 3)
    .addOption(
        new Option('--mode <name>', 'otherwise chosen by the seed').choices(Object.keys(MODES)),
    )
    .action(main)
    .parseAsync();
