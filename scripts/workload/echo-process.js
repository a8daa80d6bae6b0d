'use strict';

// The service or the client of echo.js.

const { RustUDPClusterManager } = require('../../index.js');
const { IMQClient, IMQService, expose } = require('./imqueue.js').rpc;
const { median } = require('./median.js');
const { sleep } = require('./wait.js');

const [role, json] = process.argv.slice(2);
const { cluster, manager, queue } = JSON.parse(json);
const logger = { log() {}, info() {}, warn() {}, error() {} };
const options = cluster
    ? { ...queue, cluster, logger }
    : { ...queue, clusterManagers: [new RustUDPClusterManager({ ...manager, logger })], logger };

class Echo extends IMQService {
    /**
     * @param {string} text
     * @returns {string}
     */
    echo(text) {
        return text;
    }
}

// What TypeScript makes of `@expose()`. Only rpc 1.x reads the metadata.
Reflect.defineMetadata?.('design:paramtypes', [String], Echo.prototype, 'echo');
Reflect.defineMetadata?.('design:returntype', String, Echo.prototype, 'echo');
expose()(Echo.prototype, 'echo', Object.getOwnPropertyDescriptor(Echo.prototype, 'echo'));

class EchoClient extends IMQClient {}

const party = role === 'service' ? new Echo(options) : new EchoClient(options);

async function run({ bytes = 200, inFlight, ms, rate }) {
    const [text, times, start] = ['x'.repeat(bytes), [], performance.now()];
    const elapsed = () => performance.now() - start;
    const call = async () => {
        const at = performance.now();

        if ((await party.remoteCall(text, 'echo')) !== text) {
            throw new Error('a wrong reply');
        }
        times.push(performance.now() - at);
    };
    const closedLoop = async () => {
        while (elapsed() < ms) {
            await call();
        }
    };
    const calls = Array.from({ length: inFlight ?? 0 }, closedLoop);

    while (rate && elapsed() < ms) {
        while (calls.length < (elapsed() * rate) / 1000) {
            calls.push(call());
        }
        await sleep(1);
    }
    await Promise.all(calls);
    return { calls: times.length, latency: median(times), rate: (1000 * times.length) / elapsed() };
}

process.on('disconnect', () => process.exit());
process.on('message', async load => process.send(await run(load)));
party.start().then(() => process.send('started'));
