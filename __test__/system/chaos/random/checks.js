'use strict';

// Invariants that must hold once the faults have healed.

const { monotonicNow } = require('../../../../harness/wait.js');
const { ALL, OUTAGES, around, findAllowedFailure } = require('./allowed-failures.js');

/** A reader, a writer and a lease connection per process. */
const CONNECTIONS_PER_BROKER = 3;
/** Keys that can outlive the traffic: lease and presence bookkeeping, failure counts and locks. */
const PERMANENT_KEY =
    /:(lease-heartbeats|reader-presence|sweeper|watch:lock)$|:(lease-index|failures):[^:]+$/;
/** How soon a call must start if no fault affects it, regardless of other calls. */
const START_WITHIN_MS = 2000;
/** How soon a killed service's calls must be answered, not counting the handler's own time. */
const TAKEOVER_MS = 10_000;
/** How long a pending pop can still take a message after a fault hits its service. */
const PENDING_POP_MS = 1500;
/** A stall this short mustn't duplicate a message that isn't due yet. */
const SHORT_STALL_MS = 2000;
/** The leftover checks aren't atomic, so they only pass once no call has moved for this long. */
const QUIET_MS = 2000;
/** Tolerance for timestamp rounding in Redis and the senders. */
const ROUNDING_MS = 5;

/** Checks that every non-stock process reads from and writes to every broker. */
async function checkConvergence(cluster, since) {
    const writes = cluster.ledger.events.filter(({ at, writer }) => at > since && writer);
    const problems = [];

    for (const broker of cluster.living('broker')) {
        const connections = await broker.process.call('CLIENT', 'LIST');

        for (const { name, process } of cluster.living('client', 'service')) {
            if (!connections.includes(`:reader:pid:${process.pid}:`)) {
                problems.push(`${name} does not read ${broker.name}`);
            }
            if (!writes.some(({ who, writer }) => who === broker.name && writer === name)) {
                problems.push(`${name} does not write to ${broker.name}`);
            }
        }
    }
    return problems;
}

/** Looks for messages, handlers and extra connections that remain after the traffic stops. */
async function checkLeftovers(cluster) {
    const [brokers, services] = [cluster.living('broker'), cluster.living('service')];
    const gone = cluster.members.filter(({ isStopped, role }) => isStopped && role === 'client');
    const { events } = cluster.ledger;
    const problems = [];

    for (const { name, process: redis } of brokers) {
        const indexes = await redis.call('KEYS', 'imq:Calculator:lease-index:*');

        if (indexes.length > services.length) {
            const leases = await redis.call('ZUNION', indexes.length, ...indexes);
            const heartbeats = await redis.call(
                'ZRANGE',
                'imq:Calculator:lease-heartbeats',
                0,
                -1,
                'WITHSCORES',
            );

            problems.push(
                `${name} still has the index of a dead consumer: ${JSON.stringify({ heartbeats, indexes, leases })}`,
            );
        }
        for (const key of await redis.call('KEYS', '*')) {
            if (gone.some(client => key.startsWith(`imq:${client.name}-`))) {
                // `cleanup` would take a minute to delete a stopped client's keys.
                await redis.call('DEL', key);
            } else if (!PERMANENT_KEY.test(key)) {
                problems.push(`${name} still has ${key}`);
            }
        }
    }
    for (const member of cluster.living('client', 'service')) {
        const { name, outbox } = member;
        const sockets = await cluster.exec(member, 'ss', '-Htn', 'state', 'established');
        const count = sockets.split('\n').length - 1;

        // A lost call's request stays in the outbox. `checkCalls` decides whether that loss is OK.
        const isInFlight = call =>
            call.sender === member && call.answered.length + call.rejected.length === 0;
        const inFlightCalls = cluster.ledger.messages('call').filter(isInFlight).length;

        if (outbox?.messages > inFlightCalls || outbox?.evicted > 0) {
            problems.push(`the outbox of ${name} is ${JSON.stringify(outbox)}`);
        }
        if (count > CONNECTIONS_PER_BROKER * brokers.length) {
            problems.push(`${name} has ${count} connections`);
        }
    }
    // A call that's still in flight would look lost, so wait for the stock service too.
    for (const { name } of cluster.living('service', 'stock')) {
        if (events.findLast(({ id, who }) => who === name && id)?.running > 0) {
            problems.push(`${name} still runs a handler`);
        }
    }
    if (events.some(({ at, id }) => id && at > monotonicNow() - QUIET_MS)) {
        problems.push('calls are still on their way');
    }
    return problems;
}

/** Checks each call against the guarantees, and returns the totals. */
function checkCalls(cluster, settings) {
    const { ledger } = cluster;
    const calls = ledger.messages('call');
    const totals = { calls: calls.length, lost: 0, 'met no fault': 0, 'ran twice': 0 };

    for (const call of calls) {
        const violate = text => ledger.violate(`${call.id} ${text}`, call);
        const { at: sentAt, timestamp: sentTimestamp, delay } = call;

        if (!ledger.isDelivered(call) && !call.sender.isStopped) {
            const reason = findAllowedFailure(ledger, call, settings);

            totals.lost += 1;
            if (reason) {
                totals[`allowed: ${reason}`] = (totals[`allowed: ${reason}`] ?? 0) + 1;
            } else {
                violate('is lost');
            }
        }
        if (ledger.isRepeated(call)) {
            totals['ran twice'] += 1;
            if (call.started.length > 1 + allowedDuplicates(ledger, call, settings)) {
                violate(`ran ${call.started.length} times`);
            }
        }
        if (call.answered.some(({ isCorrect }) => !isCorrect)) {
            violate('got a wrong answer');
        }
        // Delays use the wall clock, which can drift from the monotonic clock.
        if (
            delay > 0 &&
            call.started.some(({ timestamp }) => timestamp < sentTimestamp + delay - ROUNDING_MS)
        ) {
            violate('ran before its delay had passed');
        }
        if (isFaultFree(ledger, call)) {
            const wait = call.started[0].at - sentAt;

            totals['met no fault'] += 1;
            if (wait > START_WITHIN_MS) {
                violate(`met no fault, but waited ${Math.round(wait)} ms for its handler`);
            }
        }
        if (settings.atLeastOnce && isTakenOverLate(ledger, call)) {
            violate('was answered over 10 s after its service was killed');
        }
    }
    if (ledger.events.some(({ id }) => id && !ledger.message(id).sender)) {
        ledger.violate('a call was seen that no client sent');
    }
    if (totals['met no fault'] === 0) {
        ledger.violate('each call has met a fault, so liveness was not checked');
    }
    return totals;
}

/** Whether this call started without any fault or delay that could have held it up. */
function isFaultFree(ledger, call) {
    const { at, delay } = call;
    const period = { from: at, to: at + START_WITHIN_MS };
    const holders = [call.sender.name, ...call.request.map(({ who }) => who), call.started[0]?.who];
    // Any service could have popped the call and then failed to start it.
    const mayHavePopped = ({ from, kind }) =>
        ['cut', 'slow'].includes(kind) || from > at - PENDING_POP_MS;

    return (
        delay === 0 &&
        call.started.length > 0 &&
        holders.every(who => ledger.hits(who, ALL, period).length === 0) &&
        !ledger.hits('service', ALL, { ...period, from: at - PENDING_POP_MS }).some(mayHavePopped)
    );
}

/** Finds the faults in a period that hit any member known to have held this call. */
function faultsOf(ledger, call, period) {
    const events = [call, ...call.request, ...call.started, ...call.reply];

    // Include the members that wrote the call, to catch consumers that requeued it.
    return [...new Set(events.flatMap(({ who, writer }) => [who, writer]))].flatMap(who =>
        ledger.hits(who, ALL, period),
    );
}

/**
 * How many extra runs a call may have. With `atLeastOnce`, it's roughly one for each fault that
 * affected the call. In the default mode, only an interrupted drain can duplicate a message.
 */
function allowedDuplicates(ledger, call, { atLeastOnce }) {
    const { at, delay } = call;
    const period = { from: around(at).from, to: call.started.at(-1).at };
    const isHarmless = ({ from, kind, ms, to }) =>
        kind === 'freeze' &&
        ms <= SHORT_STALL_MS &&
        from > around(at).to &&
        to < around(at + delay).from;
    // A broker that crashes may not report its last write to MONITOR.
    const faults = new Set([
        ...faultsOf(ledger, call, period).filter(fault => !isHarmless(fault)),
        ...ledger.hits('broker', ['kill'], around(at)),
    ]);
    const kinds = [...faults].map(({ kind }) => kind);

    if (atLeastOnce) {
        // A drain only counts if a delayed message comes due while it's running.
        const isDueInDrain =
            delay > 0 &&
            faultsOf(ledger, call, around(at + delay)).some(({ kind }) => kind === 'drain');

        return (
            kinds.filter(kind => kind !== 'fill' && kind !== 'drain').length + Number(isDueInDrain)
        );
    }
    return Number(kinds.includes('drain') && kinds.some(kind => OUTAGES.includes(kind)));
}

function isTakenOverLate(ledger, call) {
    const [[answer], [run]] = [call.answered, call.started];
    const period = { from: run?.at, to: answer?.at };
    const [kill] = ledger.hits(run?.who, ['kill'], period);

    return (
        answer?.at > kill?.to + TAKEOVER_MS + call.work &&
        faultsOf(ledger, call, period).length === 1 &&
        // Another failing service may have taken the call without starting or requeuing it.
        ledger.hits('service', [...OUTAGES, 'redeploy'], { from: kill.to + 1, to: answer.at })
            .length === 0
    );
}

/** Checks that no process panicked or exceeded its `concurrency` limit. */
function checkProcesses({ ledger, members }) {
    for (const { concurrency, name } of members.filter(({ role }) => role !== 'stock')) {
        const events = ledger.events.filter(({ who }) => who === name);
        const panic = events.find(({ text }) => /panicked|unhandled/i.test(text));

        if (panic) {
            ledger.violate(`${name} logged: ${panic.text}`);
        }
        if (events.some(({ running }) => running > concurrency)) {
            ledger.violate(`${name} ran more than ${concurrency} handlers at once`);
        }
    }
}

module.exports = { checkCalls, checkConvergence, checkLeftovers, checkProcesses };
