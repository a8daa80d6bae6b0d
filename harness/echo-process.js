'use strict';

// A service or client process, started by echo.js.

const { Calculator, CalculatorClient } = require('./calculator.js');
const { serveCommands } = require('./command-process.js');
const { median } = require('./helpers.js');
const { queueOptions } = require('./queue-options.js');
const { sleep } = require('./wait.js');

const { brokers, manager, peer, queue, role } = JSON.parse(process.argv[2]);
let party;

async function start() {
    const { logger, ...viaRedis } = queueOptions({ manager }, brokers);
    const transport = peer
        ? { clusterManagers: [await require(peer.file).createManager(peer)] }
        : viaRedis;
    const options = { ...transport, ...queue, logger };

    party =
        role === 'service'
            ? new Calculator(options, 'Echo')
            : new CalculatorClient(options, 'Echo', 'EchoClient');
    await party.start();
}

/** Builds database-style rows, which cost far more to serialize than one string of equal size. */
function makeRecords(bytes) {
    const order = number => ({
        id: 5_000_000 + number,
        customer: `buyer-${number}@example.com`,
        status: number % 3 === 0 ? 'shipped' : 'pending',
        total: 19.5 + number,
        isGift: number % 5 === 0,
        items: ['SKU-10482', 'SKU-77310'],
        placedAt: '2026-11-30T08:15:00.000Z',
        city: 'Rotterdam',
        currency: 'EUR',
    });
    const length = Math.max(1, Math.round(bytes / JSON.stringify(order(0)).length));

    return Array.from({ length }, (_, number) => order(number));
}

async function run({ bytes = 200, count = Infinity, inFlight, ms = Infinity, rate, waitMs }) {
    const [records, times, startedAt] = [makeRecords(bytes), [], performance.now()];
    const request = waitMs ? [records, waitMs, 'echoAfter'] : [records, 'echo'];
    const elapsed = () => performance.now() - startedAt;
    const call = async () => {
        const at = performance.now();

        if ((await party.remoteCall(...request)).at(-1).id !== records.at(-1).id) {
            throw new Error('a wrong reply');
        }
        times.push(performance.now() - at);
    };
    const closedLoop = async () => {
        while (elapsed() < ms && times.length < count) {
            await call();
        }
    };
    const calls = Array.from({ length: inFlight ?? 0 }, closedLoop);

    while (rate && elapsed() < ms) {
        while (calls.length < (elapsed() * rate) / 1000) {
            calls.push(call());
        }
        await sleep(Math.max(1, (1000 * calls.length) / rate - elapsed()));
    }
    await Promise.all(calls);
    return { calls: times.length, latency: median(times), rate: (1000 * times.length) / elapsed() };
}

serveCommands({ run, start });
