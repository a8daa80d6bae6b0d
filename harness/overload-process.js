'use strict';

// A service or client process, started by overload.js.

const { Calculator, CalculatorClient } = require('./calculator.js');
const { serveCommands } = require('./command-process.js');
const { chance } = require('./helpers.js');
const { callOnSchedule, createPool } = require('./load.js');
const { queueOptions } = require('./queue-options.js');
const { sleep } = require('./wait.js');

/** Matches @imqueue's own examples. */
const CALL_TIMEOUT_MS = 5000;

const { brokers, poolSize, role, tries, workMs, ...subject } = JSON.parse(process.argv[2]);

/** Schedules calls at random times, at each phase's `rate` for its `seconds`. */
function* planCalls(phases) {
    let [number, phaseStart] = [0, 0];

    for (const { rate, seconds } of phases) {
        for (let at = phaseStart; at < phaseStart + seconds;) {
            yield { at: 1000 * at, number: number++ };
            at -= Math.log(chance(`gap ${number}`)) / rate;
        }
        phaseStart += seconds;
    }
}

function serviceCommands() {
    const usePool = createPool(poolSize);
    const beforeCall = ({ args: [number] }) => usePool(workMs * (0.5 + chance(`work ${number}`)));

    return {
        async start() {
            await new Calculator({ ...queueOptions(subject, brokers), beforeCall }).start();
        },
    };
}

function clientCommands() {
    const options = { ...queueOptions(subject, brokers), callTimeout: CALL_TIMEOUT_MS };
    const client = new CalculatorClient(options);
    /** Times are in seconds since the first call. `lastTimedOut` is when that attempt started. */
    const record = { answeredAt: [], calls: 0, failed: 0, lastTimedOut: 0 };
    let startedAt;
    const clock = () => (performance.now() - startedAt) / 1000;

    // rpc 1.x has no timeout of its own.
    const isAnswered = number =>
        Promise.race([
            client.double(number).then(
                result => result === 2 * number,
                () => false,
            ),
            sleep(CALL_TIMEOUT_MS, false),
        ]);

    async function call({ number }) {
        for (let attempt = 1; attempt <= tries; attempt += 1) {
            const sentAt = clock();

            if (await isAnswered(number)) {
                record.answeredAt.push(clock());
                return;
            }
            record.lastTimedOut = Math.max(record.lastTimedOut, sentAt);
            // Back off for up to 1 s before the second attempt, and 2 s before the third.
            await sleep(1000 * attempt * chance(`pause ${number} ${attempt}`));
        }
        record.failed += 1;
    }

    return {
        async start() {
            await client.start();
        },

        /** Resolves once every call has settled. */
        async makeCalls(phases) {
            startedAt = performance.now();
            const calls = await callOnSchedule(planCalls(phases), call);

            return { ...record, calls: calls.length };
        },
    };
}

serveCommands(role === 'service' ? serviceCommands() : clientCommands());
