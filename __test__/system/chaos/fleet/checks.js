'use strict';

// A check has a `name`, its `actual` and `expected` values, `isOk`, and `examples` of what failed.

const { readInfo } = require('../../../../harness/info.js');
const { poll } = require('../../../../harness/wait.js');
const { countWriters, deleteReplies } = require('./brokers.js');
const { CONNECTIONS_PER_POD } = require('./layout.js');

const CALLS_AND_JOBS = ['call', 'job', 'scheduled job'];
const ALL_KINDS = [...CALLS_AND_JOBS, 'event'];
/** A client resends its calls 12 seconds after losing a broker, and may have to do so twice. */
const SETTLE_TIMEOUT_MS = 30_000;
/** The test shares the CPU with the fleet, so it polls slowly. */
const POLL_INTERVAL_MS = 250;

function equal(name, actual, expected, examples = []) {
    return { actual, examples, expected, isOk: actual === expected, name };
}

function atMost(name, actual, limit, examples = []) {
    return { actual, examples, expected: `at most ${limit}`, isOk: actual <= limit, name };
}

function atLeast(name, actual, limit) {
    return { actual, examples: [], expected: `at least ${limit}`, isOk: actual >= limit, name };
}

/** Checks that no message has a problem. Fails on an empty list, which would prove nothing. */
function noMessage(name, messages, hasProblem) {
    const bad = messages.filter(hasProblem);

    return {
        actual: `${bad.length} of ${messages.length}`,
        examples: bad.map(describeMessage),
        expected: '0 of at least 1',
        isOk: bad.length === 0 && messages.length > 0,
        name,
    };
}

function describeMessage({ answered, at, id, kind, rejected, started, to }) {
    const after = record => `after ${Math.round(record.at - at)} ms`;

    return [
        `${kind} ${id} to ${to}`,
        ...started.map(run => `started in ${run.pod} ${after(run)}`),
        ...answered.map(answer => `answered ${after(answer)}`),
        ...rejected.map(failure => `failed ${after(failure)} with ${failure.text}`),
    ].join(', ');
}

function noWarning(name, warnings) {
    const lines = warnings.map(({ pod, text }) => `${pod}: ${text}`);

    return equal(name, lines.length, 0, lines);
}

/** Retries checks until they all pass or time runs out, and resolves with the last results. */
function eventually(check, timeout = SETTLE_TIMEOUT_MS) {
    return poll(check, checks => checks.every(({ isOk }) => isOk), timeout, POLL_INTERVAL_MS);
}

/** Waits until every pod has all of its connections to every broker. */
async function checkConnections(fleet) {
    const pods = fleet.living('pods').reduce((sum, { count }) => sum + count, 0);
    const brokers = fleet.living('broker');
    const fewest = async count => Math.min(...(await Promise.all(brokers.map(count))));
    const connections = await eventually(async () => [
        atLeast(
            'connections per broker',
            await fewest(broker => readInfo(broker.process, 'connected_clients')),
            (CONNECTIONS_PER_POD + fleet.idleClients) * pods,
        ),
    ]);
    const transports = await eventually(async () => [
        equal('transports per broker', await fewest(countWriters), pods + 1),
    ]);

    return [...connections, ...transports];
}

/**
 * Stops the traffic, and waits for these kinds of message to arrive. It also waits for the outboxes
 * to empty, so that no copy can turn up after the phase is over.
 */
async function checkNothingLost(fleet, kinds = CALLS_AND_JOBS) {
    await fleet.stopTraffic();
    return eventually(async () => {
        // Services keep their copy of a reply until it's taken, which a dead client never does.
        for (const member of fleet.members.filter(({ isDead }) => isDead)) {
            await Promise.all(fleet.living('broker').map(broker => deleteReplies(broker, member)));
        }
        const outboxes = equal('messages left in outboxes', await fleet.countOutboxes(), 0);
        const { ledger } = fleet;
        const isLost = message => !ledger.isDelivered(message) || message.rejected.length > 0;

        return [
            ...kinds.map(kind => noMessage(`lost ${kind}s`, ledger.messages(kind), isLost)),
            outboxes,
        ];
    });
}

/** Stops the traffic, and checks that there were no losses, duplicates or warnings. */
async function checkUndisturbed(fleet) {
    const losses = await checkNothingLost(fleet, ALL_KINDS);
    const { ledger } = fleet;

    return [
        ...losses,
        noMessage('repeated messages', ledger.messages(...ALL_KINDS), ledger.isRepeated),
        noWarning('warnings', ledger.warnings),
    ];
}

module.exports = {
    CALLS_AND_JOBS,
    atLeast,
    atMost,
    checkConnections,
    checkNothingLost,
    checkUndisturbed,
    equal,
    eventually,
    noMessage,
    noWarning,
};
