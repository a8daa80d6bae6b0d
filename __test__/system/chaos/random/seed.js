'use strict';

// Runs one seed, prints its result, and sends its totals to index.js.

const { writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { mustFinish } = require('../../../../harness/must-finish.js');
const { monotonicNow, poll } = require('../../../../harness/wait.js');
const { checkCalls, checkConvergence, checkLeftovers, checkProcesses } = require('./checks.js');
const { injectFaults, planFaults } = require('./faults.js');
const { TracedCluster } = require('./traced-cluster.js');

const ROLES = ['broker', 'broker', 'broker', 'service', 'service', 'service', 'client', 'client'];
/** Enough for the longest retry backoff followed by the longest handler. */
const SETTLE_TIMEOUT_MS = 120_000;
const POLL_MS = 500;
const SHOWN_VIOLATIONS = 5;

const settings = JSON.parse(process.argv[2]);
const roles = settings.hasStock ? [...ROLES, 'stock'] : ROLES;
const { faults, slots } = planFaults(roles, settings);
const cluster = new TracedCluster(slots.length, settings);
const { ledger } = cluster;

/** Retries a check until it passes. Any problems left at the timeout become violations. */
async function eventually(check) {
    const start = monotonicNow();
    const isEmpty = problems => problems.length === 0;
    const problems = await poll(() => check(cluster, start), isEmpty, SETTLE_TIMEOUT_MS, POLL_MS);

    problems.forEach(text => ledger.violate(text));
}

async function run() {
    for (const role of new Set(roles)) {
        const first = slots.slice(0, roles.length).filter(slot => slot.role === role);
        await Promise.all(first.map(async slot => (slot.member = await cluster.add(slot))));
    }
    await eventually(checkConvergence);
    await injectFaults(cluster, { faults, slots });
    await eventually(checkConvergence);

    cluster.living('client').forEach(client => client.process.signal('SIGUSR2'));
    await eventually(checkLeftovers);
    const totals = checkCalls(cluster, settings);

    await Promise.all(cluster.living('client', 'service').map(one => cluster.stop(one, 'SIGALRM')));
    checkProcesses(cluster);
    return totals;
}

function report(counts) {
    const { hasStock, mode, seconds, seed } = settings;
    const { violations } = ledger;
    const totals = { faults: ledger.faults.length, violations: violations.length, ...counts };

    console.log(`seed ${seed}, ${mode}${hasStock ? ', with a stock service' : ''}:`, totals);
    if (violations.length > 0) {
        const file = join(tmpdir(), `imqueue-chaos-${seed}-${process.pid}.log`);

        writeFileSync(file, [...violations.map(({ text }) => text), ledger.format()].join('\n'));
        for (const violation of violations.slice(0, SHOWN_VIOLATIONS)) {
            console.log(`\nVIOLATION: ${violation.text}\n${ledger.excerpt(violation)}`);
        }
        console.log(`\nFAIL seed ${seed}. The whole ledger is in ${file}. To repeat it:`);
        console.log(
            `node __test__/system/chaos random --seeds ${seed} --seconds ${seconds} --mode ${mode}\n`,
        );
        process.exitCode = 1;
    }
    process.send(totals);
}

mustFinish(
    run()
        .catch(error => ledger.violate(error.stack))
        .finally(() => cluster.close())
        .then(report),
);
