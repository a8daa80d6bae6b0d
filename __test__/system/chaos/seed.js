'use strict';

// Runs one seed, prints its result, and sends its totals to index.js.

const { writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { monotonicNow, sleep } = require('../../../harness/wait.js');
const { checkCalls, checkConvergence, checkLeftovers, checkProcesses } = require('./checks.js');
const { Cluster } = require('./cluster.js');
const { injectFaults, planFaults } = require('./faults.js');
const { History } = require('./history.js');

const ROLES = ['broker', 'broker', 'broker', 'service', 'service', 'service', 'client', 'client'];
/** Enough for the longest retry backoff followed by the longest handler. */
const SETTLE_TIMEOUT_MS = 120_000;
const POLL_INTERVAL_MS = 500;
const SHOWN_VIOLATIONS = 5;

const settings = JSON.parse(process.argv[2]);
const roles = settings.hasStock ? [...ROLES, 'stock'] : ROLES;
const { faults, slots } = planFaults(roles, settings);
const history = new History();
const cluster = new Cluster(slots.length, settings, history);

/** Retries a check until it passes. Any problems left at the timeout become violations. */
async function eventually(check) {
    const [start, deadline] = [monotonicNow(), monotonicNow() + SETTLE_TIMEOUT_MS];
    let problems;

    do {
        await sleep(POLL_INTERVAL_MS);
        problems = await check(cluster, start);
    } while (problems.length > 0 && monotonicNow() < deadline);
    problems.forEach(text => history.violate(text));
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
    const { violations } = history;
    const totals = { faults: history.faults.length, violations: violations.length, ...counts };

    console.log(`seed ${seed}, ${mode}${hasStock ? ', with a stock service' : ''}:`, totals);
    if (violations.length > 0) {
        const file = join(tmpdir(), `imqueue-chaos-${seed}-${process.pid}.log`);

        writeFileSync(file, [...violations.map(({ text }) => text), history.format()].join('\n'));
        for (const violation of violations.slice(0, SHOWN_VIOLATIONS)) {
            console.log(`\nVIOLATION: ${violation.text}\n${history.excerpt(violation)}`);
        }
        console.log(`\nFAIL seed ${seed}. The whole history is in ${file}. To repeat it:`);
        console.log(
            `node __test__/system/chaos --seeds ${seed} --seconds ${seconds} --mode ${mode}\n`,
        );
        process.exitCode = 1;
    }
    process.send(totals);
}

run()
    .catch(error => history.violate(error.stack))
    .finally(() => cluster.close())
    .then(report);
