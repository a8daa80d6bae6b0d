'use strict';

// What a service answers in time during and after an overload. The setups run side by side, since
// their handlers only wait. It takes 9 minutes, updates docs/overload.svg, and has no options.
// Exits with 1 if a target is missed.

const { writeFileSync } = require('node:fs');
const { join } = require('node:path');

const ensureRedis = require('../lib/testing/ensure-redis.js');
const { coreVersion } = require('../scripts/workload/imqueue.js');
const { CAPACITY, RECOMMENDED, runOverload } = require('../scripts/workload/overload.js');
const { drawLineCharts } = require('./line-chart.js');
const { readCounts } = require('./options.js');
const { judge, printHeader, printRow } = require('./report.js');

const CHART = join(__dirname, '..', 'docs', 'overload.svg');

/** The chart shows the first three. */
const SUBJECTS = {
    'core alone': {},
    'this package': { manager: {} },
    'with skipLateCalls and concurrency': { manager: RECOMMENDED },
    'also with atLeastOnce': {
        manager: { ...RECOMMENDED, atLeastOnce: true },
    },
};

const SURGE = { after: 60, kind: 'surge', seconds: 20 };
const OUTAGE = { after: 60, kind: 'outage', seconds: 60 };
const TROUBLES = {
    'a surge, one try': { ...SURGE, tries: 1 },
    'a surge, three tries': { ...SURGE, tries: 3 },
    'an outage, one try': { ...OUTAGE, tries: 1 },
    'an outage, three tries': { ...OUTAGE, tries: 3 },
};

function printOutcome(name, subject, { calls, failed, finalGoodput, goodput, recovery }) {
    const { after, kind } = TROUBLES[name];

    printRow([
        name,
        subject,
        ...[goodput, finalGoodput].map(share =>
            kind === 'surge' ? `${Math.round(100 * share)} %` : '',
        ),
        recovery === Infinity ? `not within ${after}` : recovery.toFixed(1),
        `${failed.toLocaleString('en')} of ${calls.toLocaleString('en')}`,
    ]);
}

function judgeOutcome(name, subject, { goodput, recovery }) {
    const { kind, tries } = TROUBLES[name];

    judge(`${name}, ${subject}: recovery, s`, recovery, { max: tries === 1 ? 5 : 30 });
    if (kind === 'surge') {
        judge(`${name}, ${subject}: share of the capacity`, goodput, { min: 0.8 });
    }
}

function updateChart(results) {
    const surges = results.filter(({ name }) => TROUBLES[name].kind === 'surge');
    const panels = surges.map(({ name, outcomes }) => ({
        band: { label: 'twice the capacity', period: outcomes[0][1].period },
        level: { label: 'capacity', value: CAPACITY },
        lines: Object.fromEntries(
            outcomes.slice(0, 3).map(([subject, { answered }]) => [subject, answered]),
        ),
        title: `Answers in time, each second: ${name}`,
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
        'trouble',
        'setup',
        'answered in the surge, of the capacity',
        'in its last 5 s',
        'recovery, s',
        'failed calls',
    ]);
    for (const [name, trouble] of Object.entries(TROUBLES)) {
        const run = async ([subject, settings]) => [subject, await runOverload(settings, trouble)];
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

main().catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
