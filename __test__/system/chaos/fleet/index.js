'use strict';

// Takes a busy, production-sized fleet through planned operations and faults.

const { monotonicNow } = require('../../../../harness/wait.js');
const { Fleet } = require('./fleet.js');
const { deadHost } = require('./phases/dead-host.js');
const { exitedClients } = require('./phases/exited-clients.js');
const { busy, deploy, drain, scaleOut, start } = require('./phases/planned.js');
const { cut, missedBroker } = require('./phases/unread-broker.js');

/** Faults come last, because their warnings can be logged up to a minute late. */
const PHASES = { busy, deploy, drain, scaleOut, exitedClients, missedBroker, cut, deadHost };
const SHOWN_EXAMPLES = 5;

/** Prints the phase's checks, and resolves with whether they all passed. */
async function runPhase(fleet, name, { run, title }) {
    const startedAt = monotonicNow();

    fleet.beginPhase();
    const checks = await run(fleet);
    const hasPassed = checks.every(({ isOk }) => isOk);
    const seconds = Math.round((monotonicNow() - startedAt) / 1000);

    // .ci/checks.sh quotes the lines after a `●`, as it does for Jest.
    console.log(`  ${hasPassed ? '✓' : '●'} ${name}: ${title} (${seconds} s)`);
    checks.toSorted((a, b) => a.isOk - b.isOk).forEach(printCheck);
    return hasPassed;
}

function printCheck({ actual, examples, expected, isOk, name }) {
    console.log(`      ${isOk ? 'ok  ' : 'FAIL'} ${name}: ${actual} (expected ${expected})`);
    examples.slice(0, SHOWN_EXAMPLES).forEach(text => console.log(`             ${text}`));
}

async function runFleet({ idleClients = 0, phases: names, pods }) {
    const phases = [['start', start], ...names.map(name => [name, PHASES[name]])];
    const fleet = new Fleet({ idleClients, pods });
    let passed = 0;

    console.log(`${pods} pods`);
    try {
        for (const [name, phase] of phases) {
            passed += Number(await runPhase(fleet, name, phase));
        }
    } catch (error) {
        console.log(`  ● the remaining phases could not run\n${error.stack}`);
    } finally {
        await fleet.close();
    }
    return { failed: phases.length - passed, passed };
}

module.exports = { PHASES, runFleet };
