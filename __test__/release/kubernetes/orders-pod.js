'use strict';

// The service or client from docs/overload.md, in the `example` image. Each line of input sets the
// client's calls per second. It prints a line for every finished call.

const { hostname } = require('node:os');
const { createInterface } = require('node:readline');

const { RustUDPClusterManager } = require('imqueue-udp-cluster');

const { IMQClient, IMQService, expose } = require('../../../harness/imqueue.js').rpc;
const { sleep } = require('../../../harness/wait.js');

const CALL_TIMEOUT_MS = 5000;
/** Limits each pod to 20 calls per second. */
const POOL_SIZE = 10;
const MEAN_WORK_MS = 500;

const logger = new console.Console(process.stderr);
const freeAt = Array(POOL_SIZE).fill(0);

/** Simulates waiting for a pooled connection and holding it for `ms`. */
function usePool(ms) {
    const first = freeAt.indexOf(Math.min(...freeAt));

    freeAt[first] = Math.max(freeAt[first], performance.now()) + ms;
    return sleep(freeAt[first] - performance.now());
}

class Orders extends IMQService {
    /** @returns {Promise<string>} the name of the pod that handled the call */
    async place() {
        await usePool(MEAN_WORK_MS * (0.5 + Math.random()));
        return hostname();
    }
}

// Equivalent to the compiled `@expose()` decorator. Only rpc 1.x reads the metadata.
const { prototype } = Orders;
Reflect.defineMetadata?.('design:paramtypes', [], prototype, 'place');
Reflect.defineMetadata?.('design:returntype', Promise, prototype, 'place');
expose()(prototype, 'place', Object.getOwnPropertyDescriptor(prototype, 'place'));

class OrdersClient extends IMQClient {
    place() {
        return this.remoteCall('place');
    }
}

function options(managerOptions) {
    const manager = new RustUDPClusterManager({ ...managerOptions, logger, atLeastOnce: true });
    const password = process.env.REDIS_PASSWORD;

    return { clusterManagers: [manager], logger, password };
}

/** Sends calls at random times, like independent users, without waiting or retrying. */
async function runClient() {
    const client = new OrdersClient({ ...options(), callTimeout: CALL_TIMEOUT_MS });
    let rate = 1;

    async function call() {
        const sentAt = performance.now();
        // rpc 1.x has no timeout of its own.
        const pod = await Promise.race([client.place(), sleep(CALL_TIMEOUT_MS)]).catch(() => {});

        console.log(JSON.stringify({ ms: Math.round(performance.now() - sentAt), pod }));
    }

    createInterface(process.stdin)
        .on('line', line => (rate = Number(line)))
        .on('close', () => process.exit());
    await client.start();
    for (let at = performance.now(); ; at -= (1000 * Math.log(1 - Math.random())) / rate) {
        await sleep(Math.max(0, at - performance.now()));
        call();
    }
}

if (process.argv[2] === 'service') {
    new Orders(options({ concurrency: 15, skipLateCalls: true })).start();
} else {
    runClient();
}
