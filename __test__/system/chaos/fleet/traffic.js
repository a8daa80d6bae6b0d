'use strict';

// The fleet's load. Each function starts some traffic, and returns a function that stops it.

const { block } = require('../../../../harness/wait.js');
const { createRandom } = require('../seeded-random.js');
const { REQUEST_CHANNEL, SERVICES, calledBy, changeChannels } = require('./layout.js');

/** The rate is per process rather than per pod, so adding pods adds connections but no load. */
const SEND_INTERVAL_MS = 100;
/** Listing a kind twice makes it twice as likely. */
const KINDS = ['call', 'call', 'call', 'job', 'job', 'scheduled job', 'event'];
const MAX_DELAY_MS = 2000;
/** Well within the one second that rpc gives a handler after SIGTERM. */
const MAX_WORK_MS = 200;

const REQUESTS_PER_TURN = 200;
const TURN_MS = 200;
const LARGE_MESSAGE_BYTES = 3_000_000;
const TURNS_PER_LARGE_MESSAGE = 25;

/** Sends all four kinds of traffic, each time from a random pod in this process. */
function startPodTraffic(pods, { name, service, takesNoJobs }) {
    const random = createRandom(name);
    const callees = calledBy(service);
    const workers = callees.filter(callee => callee !== takesNoJobs);
    const targets = { call: callees, event: changeChannels(pods.length) };
    const timer = setInterval(() => {
        const kind = random.pick(KINDS);

        random.pick(pods).send({
            delay: kind === 'scheduled job' ? random.between(1, MAX_DELAY_MS) : 0,
            kind,
            to: random.pick(targets[kind] ?? workers),
            work: random.between(0, MAX_WORK_MS),
        });
    }, SEND_INTERVAL_MS);

    return () => clearInterval(timer);
}

/**
 * Imitates a saturated HTTP server, whose event loop never idles. Each turn handles many requests,
 * publishes an event for each without awaiting it, and calls every service.
 */
function startGatewayTraffic([pod]) {
    let turns = 0;
    let immediate = setImmediate(function turn() {
        // This blocks the event loop like real work, but leaves the CPU to the rest of the fleet.
        block(TURN_MS);
        for (let request = 0; request < REQUESTS_PER_TURN; request += 1) {
            pod.send({ kind: 'event', to: REQUEST_CHANNEL });
        }
        SERVICES.forEach(to => pod.send({ kind: 'call', to }));
        if (turns++ % TURNS_PER_LARGE_MESSAGE === 0) {
            pod.send({ kind: 'call', size: LARGE_MESSAGE_BYTES, to: 'Orders' });
            pod.send({ kind: 'job', size: LARGE_MESSAGE_BYTES, to: 'Mail' });
        }
        immediate = setImmediate(turn);
    });

    return () => clearImmediate(immediate);
}

module.exports = { startGatewayTraffic, startPodTraffic };
