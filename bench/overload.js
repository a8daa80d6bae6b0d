'use strict';

// Measures how many calls a service answers in time during and after an overload. The handlers only
// wait, so the setups can run side by side. Takes 9 minutes, updates docs/overload.svg, and exits
// with 1 if a target is missed.

const { writeFileSync } = require('node:fs');
const { join } = require('node:path');

const ensureRedis = require('../lib/testing/ensure-redis.js');
const { coreVersion } = require('../harness/imqueue.js');
const { mustFinish } = require('../harness/must-finish.js');
const { CAPACITY, RECOMMENDED, runOverload } = require('../harness/overload.js');
const { drawLineCharts } = require('./line-chart.js');
const { readCounts } = require('./options.js');
const { judge, printHeader, printRow } = require('./report.js');

const CHART = join(__dirname, '..', 'docs', 'overload.svg');

/** The chart shows the first three. */
const SUBJECTS = {
    'core alone': {},
    'this package': { manager: {} },
    'with skipLateCalls and concurrency': { manager: RECOMMENDED },
    'plus atLeastOnce': {
        manager: { ...RECOMMENDED, atLeastOnce: true },
    },
};

const SURGE = { after: 60, kind: 'surge', seconds: 20 };
const OUTAGE = { after: 60, kind: 'outage', seconds: 60 };
const INCIDENTS = {
    'surge, no retries': { ...SURGE, tries: 1 },
    'surge, two retries': { ...SURGE, tries: 3 },
    'outage, no retries': { ...OUTAGE, tries: 1 },
    'outage, two retries': { ...OUTAGE, tries: 3 },
};

function printOutcome(name, subject, { calls, failed, finalGoodput, goodput, recovery }) {
    const { after, kind } = INCIDENTS[name];

    printRow([
        name,
        subject,
        ...[goodput, finalGoodput].map(share =>
            kind === 'surge' ? `${Math.round(100 * share)}%` : '',
        ),
        recovery === Infinity ? `over ${after}` : recovery.toFixed(1),
        `${failed.toLocaleString('en')} of ${calls.toLocaleString('en')}`,
    ]);
}

function judgeOutcome(name, subject, { goodput, recovery }) {
    const { kind, tries } = INCIDENTS[name];

    judge(`${name}, ${subject}: recovery (s)`, recovery, { max: tries === 1 ? 5 : 30 });
    if (kind === 'surge') {
        judge(`${name}, ${subject}: share of capacity`, goodput, { min: 0.8 });
    }
}

function updateChart(results) {
    const surges = results.filter(({ name }) => INCIDENTS[name].kind === 'surge');
    const panels = surges.map(({ name, outcomes }) => ({
        band: { label: '2× capacity', period: outcomes[0][1].period },
        level: { label: 'capacity', value: CAPACITY },
        lines: Object.fromEntries(
            outcomes.slice(0, 3).map(([subject, { answered }]) => [subject, answered]),
        ),
        title: `On-time replies per second: ${name}`,
    }));

    writeFileSync(CHART, drawLineCharts(panels));
    console.log(`\nChart: ${CHART}\n`);
}

async function main() {
    const results = [];

    readCounts({});
    ensureRedis();
    console.log(`Core ${coreVersion}, Node.js ${process.version}\n`);
    printHeader([
        'scenario',
        'setup',
        'on-time replies in the surge (% of capacity)',
        'in its last 5 s',
        'recovery (s)',
        'failed calls',
    ]);
    for (const [name, incident] of Object.entries(INCIDENTS)) {
        const run = async ([subject, settings]) => [subject, await runOverload(settings, incident)];
        const outcomes = await Promise.all(Object.entries(SUBJECTS).map(run));

        outcomes.forEach(outcome => printOutcome(name, ...outcome));
        results.push({ name, outcomes });
    }
    updateChart(results);
    for (const { name, outcomes } of results) {
        outcomes
            .filter(([subject]) => SUBJECTS[subject].manager?.skipLateCalls)
            .forEach(outcome => judgeOutcome(name, ...outcome));
    }
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
