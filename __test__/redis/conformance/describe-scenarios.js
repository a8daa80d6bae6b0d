'use strict';

// Turns the scenarios into Jest tests. Each one runs our manager against the real core and real
// Redis servers, and must do no worse than the *control*: the same scenario with core's manager.
//
// `IMQ_CORE_DIR` selects a different core. `IMQ_CONTROL=always` runs the control even when it can't
// change the verdict, and prints a table of both managers' losses.

const { rmSync } = require('node:fs');

const { coreVersion } = require('../../../harness/imqueue.js');
const { makeTmpdir } = require('../../../harness/own-tmpdir.js');
const { runNode } = require('../../support/run-node.js');
const { SCENARIOS } = require('./scenarios/index.js');

const TIMEOUT_MS = 120_000;
const ALWAYS_RUNS_CONTROL = process.env.IMQ_CONTROL === 'always';

/** Scenarios that also run as a Redis user with only core's ACL (docs/acl.md). */
const UNDER_CORE_ACL = new RegExp(
    [
        '^stock peer: messages.*(plain|gzip|safeDelivery)',
        '^delayed messages outlive their sender',
        "^leases: a killed worker's .*(a colon|brokers are full)",
        '^leases: (a service works off|running messages)',
        '^dead letters: our client gets',
        '^the rest of a batch goes to another worker',
        '^replacing workers',
        "^limits: (a handler's microtasks|reading large)",
        '^events: ',
        '^failing handlers: a job is retried',
        '^jobs: all 100 scheduled',
        '^concurrency',
        '^calls: a restart',
        '^resets: ',
    ].join('|'),
);

async function run(name, kind) {
    // rpc numbers its clients using files in the temp directory, so each run needs its own.
    const TMPDIR = makeTmpdir('conformance');
    const options = { env: { ...SCENARIOS[name].env, TMPDIR }, timeout: TIMEOUT_MS };
    const { code, signal, stderr, stdout } = await runNode(
        [require.resolve('./run.js'), name, kind],
        options,
    );
    const lastLine = stdout.trim().split('\n').at(-1);

    rmSync(TMPDIR, { force: true, recursive: true });
    // The transport survives panics, so they only show up in stderr.
    if (code !== 0 || stderr.includes('panicked')) {
        throw new Error(`the "${kind}" run exited with ${signal ?? code}:\n${lastLine}\n${stderr}`);
    }
    return JSON.parse(lastLine);
}

function expectSuccess(name, result) {
    expect(result).toMatchObject({ crashes: [], problems: [] });
    expect(result.duplicated).toBeLessThanOrEqual(result.allowedDuplicates);
    expect(result.sent).toBeGreaterThan(0);
    expect(result.lost).toBeLessThanOrEqual(SCENARIOS[name].inFlight ?? 0);
}

function summary({ crashes, duplicated, lost, problems, sent }) {
    const notes = [
        duplicated && `${duplicated} twice`,
        crashes.length && 'crash',
        problems.length && 'check fails',
    ];

    return [`${lost} of ${sent}`, ...notes.filter(Boolean)].join(', ');
}

function printTable(rows) {
    const head = [`| lost on core ${coreVersion} | ours | core's manager |`, '| --- | --- | --- |'];

    process.stderr.write(`\n${[...head, ...rows].join('\n')}\n\n`);
}

/** Runs a scenario and, if necessary, its control. Returns a row for the results table. */
async function compareWithControl(name) {
    const { control: hasControl = true, inFlight = 0 } = SCENARIOS[name];
    const ours = await run(name, 'ours');
    // How many messages are in flight during a fault is down to luck, so allow a margin.
    const excess = ours.lost + ours.duplicated - Math.ceil(inFlight / 2);
    const control = hasControl && (excess > 0 || ALWAYS_RUNS_CONTROL) && (await run(name, 'core'));

    expectSuccess(name, ours);
    if (control) {
        expect(excess).toBeLessThanOrEqual(control.lost + control.duplicated);
    }
    return `| ${name} | ${summary(ours)} | ${control ? summary(control) : ''} |`;
}

/** Defines a test for each scenario whose name passes `isWanted`. */
function describeScenarios(isWanted) {
    const names = Object.keys(SCENARIOS).filter(isWanted);
    const rows = new Map();

    describe(`on core ${coreVersion}`, () => {
        if (ALWAYS_RUNS_CONTROL) {
            afterAll(() => printTable(names.flatMap(name => rows.get(name) ?? [])));
        }

        test.concurrent.each(names)(
            '%s',
            async name => {
                rows.set(name, await compareWithControl(name));
            },
            2 * TIMEOUT_MS + 5000,
        );

        test.concurrent.each(names.filter(name => UNDER_CORE_ACL.test(name)))(
            "with core's ACL: %s",
            async name => expectSuccess(name, await run(name, 'acl')),
            TIMEOUT_MS + 5000,
        );
    });
}

module.exports = { compareWithControl, describeScenarios };
