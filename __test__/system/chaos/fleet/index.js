'use strict';

// `node __test__/system/chaos/fleet`: takes a busy, production-sized fleet through planned operations and faults.

const { program } = require('commander');

const ensureRedis = require('../../../../lib/testing/ensure-redis.js');
const { coreVersion } = require('../../../../harness/imqueue.js');
const { monotonicNow } = require('../../../../harness/wait.js');
const { noNamespaces } = require('../../../support/skip-if.js');
const { parseNumber } = require('../parse-number.js');
const { Fleet } = require('./fleet.js');
const { deadHost } = require('./phases/dead-host.js');
const { exitedClients } = require('./phases/exited-clients.js');
const { busy, deploy, drain, scaleOut, start } = require('./phases/planned.js');
const { cut, missedBroker } = require('./phases/unread-broker.js');

/** Faults come last, because their warnings can be logged up to a minute late. */
const PHASES = { busy, deploy, drain, scaleOut, exitedClients, missedBroker, cut, deadHost };
const SHOWN_EXAMPLES = 5;

function parsePhases(text) {
    const [names, known] = [text.split(','), Object.keys(PHASES)];

    return names.every(name => known.includes(name))
        ? known.filter(name => names.includes(name))
        : program.error(`expected some of ${known.join(',')}, but got "${text}"`);
}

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

async function main({ idleClients = 0, phases: names, pods }) {
    if (noNamespaces('network')) {
        program.error(noNamespaces('network'));
    }
    ensureRedis();

    const phases = [['start', start], ...names.map(name => [name, PHASES[name]])];
    const fleet = new Fleet({ idleClients, pods });
    let passed = 0;

    console.log(`${pods} pods, on core ${coreVersion}`);
    try {
        for (const [name, phase] of phases) {
            passed += Number(await runPhase(fleet, name, phase));
        }
    } catch (error) {
        console.log(`  ● the remaining phases could not run\n${error.stack}`);
    } finally {
        await fleet.close();
    }
    console.log(`Tests: ${phases.length - passed} failed, ${passed} passed`);
    process.exitCode = Number(passed < phases.length);
}

program
    .option('--pods <number>', 'each has six connections to every broker', parseNumber, 300)
    .option(
        '--idle-clients <number>',
        'per pod, for more connections on a small machine',
        parseNumber,
    )
    .option('--phases <list>', 'such as drain,cut', parsePhases, Object.keys(PHASES))
    .action(main)
    .parseAsync();
