'use strict';

const { once } = require('node:events');
const { spawn } = require('node:child_process');
const { join } = require('node:path');
const { text } = require('node:stream/consumers');

const { SCENARIOS } = require('./scenarios.js');

/** A process that runs longer hangs. Most need less than a second. */
const DEADLINE_MS = 60_000;

/** Makes the system overwrite freed memory, so that using it afterwards causes a fault. */
const ENVIRONMENT = { ...process.env, MALLOC_PERTURB_: '90' };

/**
 * Runs scenarios, several at the same time. Each run has its own port, to which 2,000 new brokers a
 * second are announced.
 */
class Runner {
    #flood;
    #ports;
    #summary;

    /** @param {number} parallel - how many runs there can be at the same time */
    constructor(parallel) {
        // Systems give free ports from a higher range, so no other test hears these brokers.
        const first = 20_000 + ((process.pid * 8) % 10_000);

        this.#ports = Array.from({ length: parallel }, (_, index) => first + index);
        this.#flood = spawn(
            process.execPath,
            [join(__dirname, 'flood-process.js'), ...this.#ports],
            { stdio: ['pipe', 'pipe', 'inherit'] },
        );
        this.#summary = text(this.#flood.stdout);
    }

    /**
     * Runs a scenario several times.
     *
     * @param {string} scenario - its name in scenarios.js
     * @param {object} options
     * @param {string} options.node - the path of a Node.js
     * @param {number} options.runs - how many times
     * @param {number} options.seed - decides when each run ends
     * @returns {Promise<string[]>} the runs that failed, and how
     */
    async run(scenario, { node, runs, seed }) {
        const failures = [];
        let next = 0;

        await Promise.all(
            this.#ports.map(async port => {
                while (next < runs) {
                    this.#checkFlood();
                    const run = next;
                    next += 1;
                    const options = { scenario, port, ...chooseEnd(seed + run) };
                    const failure = judge(scenario, await runProgram(node, options));
                    if (failure) {
                        failures.push(`${JSON.stringify(options)}: ${failure}`);
                    }
                }
            }),
        );
        return failures;
    }

    #checkFlood() {
        if (this.#flood.exitCode !== null || this.#flood.signalCode !== null) {
            throw new Error('the process that announces brokers has ended');
        }
    }

    /** Ends the flood. Resolves with the number of announcements a second to each port. */
    async close() {
        this.#flood.stdin.end();
        const { sent, ms } = JSON.parse(await this.#summary);
        return (sent / ms) * 1000;
    }
}

/** The moment at which a run ends, and the variant of its scenario. */
function chooseEnd(seed) {
    const random = randomNumbers(seed);
    const [unit, most] = [
        ['adds', 150],
        ['turns', 150],
        ['ms', 150],
    ][seed % 3];
    return {
        moment: { unit, count: Math.ceil(random() * most) },
        variant: Math.floor(random() * 2),
    };
}

/** The mulberry32 generator: numbers from 0 to 1, the same for the same seed. */
function randomNumbers(seed) {
    let state = seed;
    return () => {
        state = (state + 0x6d2b79f5) | 0;
        let mixed = Math.imul(state ^ (state >>> 15), state | 1);
        mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
        return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
    };
}

async function runProgram(node, options) {
    const program = spawn(node, [join(__dirname, 'program.js'), JSON.stringify(options)], {
        env: ENVIRONMENT,
        stdio: ['ignore', 'pipe', 'pipe'],
        timeout: DEADLINE_MS,
        killSignal: 'SIGKILL',
    });
    if (SCENARIOS[options.scenario].kill) {
        program.stdout.once('data', () => program.kill('SIGTERM'));
    }
    const [[code, signal], stderr] = await Promise.all([
        once(program, 'close'),
        text(program.stderr),
        program.stdout.resume(),
    ]);
    return { code, signal, stderr };
}

/** Returns what is wrong with the end of a run, or undefined. */
function judge(scenario, { code, signal, stderr }) {
    const expected = SCENARIOS[scenario];
    const silent = expected.stderr ? expected.stderr.test(stderr) : stderr === '';

    if (code !== expected.code || signal !== expected.signal || !silent) {
        return `code ${code}, signal ${signal}, stderr ${JSON.stringify(stderr)}`;
    }
}

exports.Runner = Runner;
