'use strict';

// Compares this package with the manager of @imqueue/core ("peer"), and says which
// targets hold. Needs Linux and cargo.
//
//   --quick        fewer and shorter trials, which do not check targets that need long ones
//   --only NAME    one metric, by the name of its file in metrics/; can be given several times
//   --trials N     trials of each metric, 5 by default. Very short metrics have three times as many
//
// IMQ_CORE_DIR names a folder in which another @imqueue/core is installed.
// Ends with 0 if all targets hold, 1 if one is missed, and 2 if it could not measure.

const { parseArgs } = require('node:util');

const imqueue = require('../../testing/workload/imqueue.js');
const metrics = require('./metrics');
const { Progress } = require('./progress');
const { formatTable } = require('./table');
const { judge } = require('./verdict');
const { buildSender } = require('./native');
const { runTrials } = require('./runner');
const { Subject } = require('./subject');

main().catch(error => {
    console.error(`bench: ${error.message}`);
    process.exitCode = 2;
});

async function main() {
    const options = readOptions();
    const progress = new Progress();

    if (process.platform !== 'linux') {
        throw new Error('it needs Linux, since it reads /proc');
    }
    // If the peer cannot be loaded, fail now, and not after half an hour.
    await new Subject({ subject: 'peer', peer: options.peer }).load();
    const rows = [];

    try {
        progress.show('building the program that sends');
        buildSender();
        for (const metric of options.metrics) {
            const samples = await runTrials(metric, options, progress);
            rows.push(...judge(metric, samples, options.quick));
        }
    } finally {
        progress.clear();
        console.log(formatTable(rows));
    }
    conclude(rows);
}

function readOptions() {
    const { values } = parseArgs({
        options: {
            only: { type: 'string', multiple: true },
            quick: { type: 'boolean', default: false },
            trials: { type: 'string' },
        },
    });
    const { only, quick } = values;
    const unknown = only?.filter(name => !metrics.some(metric => metric.name === name)) ?? [];
    const trials = Number(values.trials ?? (quick ? 2 : 5));

    if (unknown.length > 0) {
        const names = metrics.map(metric => metric.name).join(', ');
        throw new Error(`unknown metric ${unknown.join(', ')}. Metrics: ${names}`);
    }
    if (!Number.isInteger(trials) || trials < 1) {
        throw new Error(`--trials must be a number from 1, got ${values.trials}`);
    }

    return {
        metrics: metrics.filter(metric => !only || only.includes(metric.name)),
        peer: imqueue.corePath,
        quick,
        trials,
    };
}

function conclude(rows) {
    const missed = rows.filter(({ holds }) => holds === false);
    const judged = rows.filter(({ holds }) => holds !== undefined);

    console.log(`${judged.length - missed.length} of ${judged.length} targets hold`);
    process.exitCode = missed.length > 0 ? 1 : 0;
}
