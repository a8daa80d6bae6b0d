'use strict';

// Runs in the `example` image as either the service or a client. The client sends calls until stdin
// closes, and each line of input sets its calls per second.

const { readFileSync } = require('node:fs');
const { createInterface } = require('node:readline');

const { UDPClusterManager } = require('imqueue-udp-cluster');

const { Calculator, CalculatorClient } = require('../../../harness/calculator.js');
const { Caller } = require('../../../harness/caller.js');

const DELAY_MS = 8000;

const { env } = process;
const [role, first] = process.argv.slice(2);
const logger = new console.Console(process.stderr);
const manager = new UDPClusterManager({ logger, atLeastOnce: env.AT_LEAST_ONCE === 'true' });
const options = { clusterManagers: [manager], logger, password: env.REDIS_PASSWORD };

// Core doesn't read these variables itself before 3.5.
if (env.IMQ_REDIS_TLS) {
    const ca = readFileSync(env.IMQ_REDIS_TLS_CA_FILE);
    options.tls = { ca, servername: env.IMQ_REDIS_TLS_SERVERNAME };
}

async function runClient() {
    const client = new CalculatorClient(options);
    const caller = new Caller(client);

    function call() {
        const number = Number(first) + caller.counts.sent;

        caller.call(number, number % 5 === 0 ? DELAY_MS : 0);
    }

    await client.start();
    let timer;
    for await (const rate of createInterface(process.stdin)) {
        clearInterval(timer);
        timer = setInterval(call, 1000 / Number(rate));
    }
    clearInterval(timer);
    await caller.settle(DELAY_MS + 30_000);
    await client.destroy();
    const { answered, sent } = caller.counts;
    const result = { answered, errors: caller.errors, sent };

    process.stdout.write(JSON.stringify(result), () => process.exit());
}

if (role === 'service') {
    const beforeCall = async ({ args: [number] }) => console.log(`handled ${number}`);
    new Calculator({ ...options, beforeCall }).start();
} else {
    runClient();
}
