'use strict';

// A service or client process, started by latency.js.

const { Calculator, CalculatorClient } = require('../harness/calculator.js');
const { serveCommands } = require('../harness/command-process.js');
const { callOnSchedule } = require('../harness/load.js');
const { queueOptions } = require('../harness/queue-options.js');
const { sleep } = require('../harness/wait.js');

const { brokers, ...setup } = JSON.parse(process.argv[2]);
const options = queueOptions(setup, brokers);
/** `block` would allocate one of these for every call. */
const neverNotified = new Int32Array(new SharedArrayBuffer(4));
let client;

async function work({ args: [{ awaitMs, blockMs }] }) {
    if (awaitMs > 0) {
        await sleep(awaitMs);
    }
    Atomics.wait(neverNotified, 0, 0, blockMs);
}

/** Blocks for `ms` in every event loop turn. */
function doOtherWork(ms) {
    Atomics.wait(neverNotified, 0, 0, ms);
    setImmediate(doOtherWork, ms);
}

/** Resolves with a call's latency in ms, excluding the time spent in its handler. */
async function measureWait({ awaitMs, blockMs }) {
    const sentAt = performance.now();

    await client.double({ awaitMs, blockMs });
    return performance.now() - sentAt - awaitMs - blockMs;
}

serveCommands({
    async startService({ otherMs }) {
        await new Calculator({ ...options, beforeCall: work }).start();
        if (otherMs) {
            doOtherWork(otherMs);
        }
    },

    async startClient() {
        client = new CalculatorClient(options);
        await client.start();
    },

    makeCalls: calls => callOnSchedule(calls, measureWait),
});
