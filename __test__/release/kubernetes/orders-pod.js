'use strict';

// The service or client from docs/overload.md, in the `example` image. Each line of input sets the
// client's calls per second. It prints a line for every finished call.

const { hostname } = require('node:os');
const { createInterface } = require('node:readline');

const { RustUDPClusterManager } = require('imqueue-udp-cluster');

const { Calculator, CalculatorClient } = require('../../../harness/calculator.js');
const { callOnSchedule, createPool } = require('../../../harness/load.js');
const { sleep } = require('../../../harness/wait.js');

const CALL_TIMEOUT_MS = 5000;
/** Limits each pod to 20 calls per second. */
const POOL_SIZE = 10;
const MEAN_WORK_MS = 500;

const logger = new console.Console(process.stderr);
const usePool = createPool(POOL_SIZE);

/** Replaces the service's handler, and replies with this pod's name. */
async function placeOrder() {
    await usePool(MEAN_WORK_MS * (0.5 + Math.random()));
    return hostname();
}

function options(managerOptions) {
    const manager = new RustUDPClusterManager({ ...managerOptions, logger, atLeastOnce: true });
    const password = process.env.REDIS_PASSWORD;

    return { clusterManagers: [manager], logger, password };
}

/** Sends calls at random times, like independent users, without waiting or retrying. */
async function runClient() {
    const client = new CalculatorClient(
        { ...options(), callTimeout: CALL_TIMEOUT_MS },
        'Orders',
        'OrdersClient',
    );
    let rate = 1;

    function* arrivals() {
        for (let at = 0; ; at -= (1000 * Math.log(1 - Math.random())) / rate) {
            yield { at };
        }
    }

    async function call() {
        const sentAt = performance.now();
        // rpc 1.x has no timeout of its own.
        const pod = await Promise.race([client.double(0), sleep(CALL_TIMEOUT_MS)]).catch(() => {});

        console.log(JSON.stringify({ ms: Math.round(performance.now() - sentAt), pod }));
    }

    createInterface(process.stdin)
        .on('line', line => (rate = Number(line)))
        .on('close', () => process.exit());
    await client.start();
    await callOnSchedule(arrivals(), call);
}

if (process.argv[2] === 'service') {
    const service = new Calculator(options({ concurrency: 15, skipLateCalls: true }), 'Orders');

    service.double = placeOrder;
    service.start();
} else {
    runClient();
}
