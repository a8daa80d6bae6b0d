'use strict';

// The client. The line that matters is `clusterManagers`; the rest lets the demo look inside.

const { randomInt } = require('node:crypto');
const { setInterval, setTimeout } = require('node:timers/promises');
const { IMQDelay } = require('@imqueue/rpc');
const { RustUDPClusterManager } = require('imqueue-udp-cluster');

const { CalculatorClient } = require('../testing/workload/calculator');
const { Ledger } = require('./support/ledger');
const { generate } = require('./support/load');
const { logger } = require('./support/logger');
const { observeManager, observeQueue } = require('./support/observe');
const { report, serve, settings } = require('./support/parent');

/** Messages are delayed by a random time between these, in ms. */
const DELAYS = [1_000, 10_000];

const manager = new RustUDPClusterManager({ ...settings.manager, logger });
observeManager(manager, report);

const client = new CalculatorClient({ clusterManagers: [manager], logger }, 'Calculator');
const ledger = new Ledger();
let load;
/** Calls a second. */
let rate;

observeQueue(client.imq, {
    report,
    sending: (broker, { args: [number] }) => ledger.route(number, broker),
});

serve({
    start: () => client.start(),
    destroy: () => client.destroy(),

    /** Makes calls, one after the other. Returns the broker of each call. */
    async call(count) {
        const brokers = [];
        while (count-- > 0) {
            brokers.push((await ledger.call(number => client.double(number))).broker);
        }
        return brokers;
    },

    /** Starts to make calls and to send delayed messages, at these rates a second. */
    startLoad({ rate: calls, delayed = 0 }) {
        const stop = new AbortController();
        const call = () => ledger.call(number => client.double(number)).catch(() => {});

        rate = calls;
        const done = Promise.all([
            generate(() => rate, call, stop.signal),
            generate(delayed, sendDelayed, stop.signal),
            tick(stop.signal),
        ]);

        load = { stop, done };
    },

    changeRate(calls) {
        rate = calls;
    },

    /** Stops making calls, waits for answers, and returns the results. */
    async finishLoad({ patience }) {
        load.stop.abort();
        await load.done;
        await Promise.race([ledger.settled(), setTimeout(patience, undefined, { ref: false })]);
        return ledger.result();
    },
});

/** Makes a call that the service gets after some seconds. */
function sendDelayed() {
    const delay = randomInt(...DELAYS);

    ledger.call(number => client.double(number, new IMQDelay(delay)), delay).catch(() => {});
}

/** Reports the results of each second. */
async function tick(signal) {
    try {
        for await (const _ of setInterval(1000, undefined, { signal })) {
            report('second', ledger.takeSecond());
        }
    } catch {
        // Aborted: the load is over.
    }
}
