'use strict';

// Checks docs/guarantees.md against real processes, with one of two schedules of faults. Run
// `node __test__/system/chaos --help` for details.

const { Option, program } = require('commander');

const ensureRedis = require('../../../lib/testing/ensure-redis.js');
const { coreVersion } = require('../../../harness/imqueue.js');
const { mustFinish } = require('../../../harness/must-finish.js');
const { noNamespaces } = require('../../support/skip-if.js');
const { PHASES, runFleet } = require('./fleet/index.js');
const { MODES, runSeeds } = require('./random/index.js');

/** Parses a command-line argument as a positive integer, or exits with an error. */
function parseNumber(text) {
    return /^[1-9]\d*$/.test(text)
        ? Number(text)
        : program.error(`expected a positive integer, but got "${text}"`);
}

function parseSeeds(text) {
    return text.split(',').flatMap(range => {
        const [first, last = first] = range.split('-').map(parseNumber);
        return Array.from({ length: last - first + 1 }, (_, index) => first + index);
    });
}

function parsePhases(text) {
    const [names, known] = [text.split(','), Object.keys(PHASES)];

    return names.every(name => known.includes(name))
        ? known.filter(name => names.includes(name))
        : program.error(`expected some of ${known.join(',')}, but got "${text}"`);
}

async function run(schedule, options) {
    if (noNamespaces('network')) {
        program.error(noNamespaces('network'));
    }
    ensureRedis();
    console.log(`Core ${coreVersion}`);
    const { failed, passed } = await schedule(options);

    console.log(`${passed} passed, ${failed} failed`);
    process.exitCode = Number(failed > 0 || passed === 0);
}

program
    .command('random')
    .description('make rpc calls during random faults')
    .option('--seeds <list>', 'such as 7, or 1-20, or 2,5', parseSeeds, [1, 2, 3])
    .option('--seconds <number>', 'of faults, for each seed', parseNumber, 60)
    .option('--parallel <number>', 'of seeds that run at once', parseNumber, 3)
    .addOption(
        new Option('--mode <name>', 'otherwise chosen by the seed').choices(Object.keys(MODES)),
    )
    .action(options => run(runSeeds, options));

program
    .command('fleet')
    .description('take a large fleet through planned operations and faults')
    .option('--pods <number>', 'each has six connections to every broker', parseNumber, 300)
    .option(
        '--idle-clients <number>',
        'per pod, for more connections on a small machine',
        parseNumber,
    )
    .option('--phases <list>', 'such as drain,cut', parsePhases, Object.keys(PHASES))
    .action(options => run(runFleet, options));

mustFinish(program.parseAsync());
