'use strict';

// Helpers for the scenarios that follow a program from its start to its end.

const { once } = require('node:events');
const { createInterface } = require('node:readline');

const load = file => `require(${JSON.stringify(require.resolve(file))})`;

/** Writes are synchronous, so that a kill can't lose what the program has reported. */
const PRELUDE = `const say = line => require('node:fs').writeSync(1, line + '\\n');
    const { setTimeout: sleep } = require('node:timers/promises');
    const kill = signal => process.kill(process.pid, signal);
    const options = { clusterManagers: [manager], logger: silentLogger };`;

/** Defines `Calculator` and `CalculatorClient` in a program. */
const WITH_RPC = `const { Calculator, CalculatorClient } = ${load('../../../../harness/calculator.js')};`;

/** Defines `publisher()` and `worker()`. @imqueue/job has no option for a manager, so we add it. */
const WITH_JOB = `const jobs = ${load('../../../support/fixtures/imqueue-job.js')};
    const create = core.default.create.bind(core.default);
    core.default.create = (name, given, mode) => create(name, { ...given, ...options }, mode);
    const publisher = (name = 'Work') => new jobs.JobQueuePublisher({ logger: silentLogger, name });
    const worker = () => new jobs.JobQueueWorker({ logger: silentLogger, name: 'Work' });`;

/**
 * Like `world.process()`, with the world's kind of manager and a queue named Work. The program calls
 * `say()` with a number to count that message as received, or with a word to add it to `words`.
 */
function startProgram(world, body, settings) {
    const child = world.process(PRELUDE + body, { kind: world.kind, name: 'Work', ...settings });
    const program = {
        child,
        /** Its exit code or signal, once it has ended and all of its output has been read. */
        end: undefined,
        async ended(expected) {
            await world.expect('the program ends', () => program.end !== undefined, 20_000);
            world.checkEqual('it ends as expected', program.end, expected);
        },
        said: word =>
            world.expect(`the program says "${word}"`, () => program.words.includes(word), 20_000),
        words: [],
    };

    createInterface(child.stdout).on('line', line =>
        /^\d+$/.test(line) ? world.receive({ number: Number(line) }) : program.words.push(line),
    );
    once(child, 'close').then(([code, signal]) => (program.end = code ?? signal));
    return program;
}

/** Leaves `count` jobs on a broker, as @imqueue/job would. */
function pushJobs(world, broker, count) {
    const packet = () => {
        const job = world.message();

        return JSON.stringify({ from: 'Work', id: `id-${job.number}`, message: { job } });
    };

    return broker.call('LPUSH', 'imq-job:Work', ...Array.from({ length: count }, packet));
}

module.exports = { WITH_JOB, WITH_RPC, pushJobs, startProgram };
