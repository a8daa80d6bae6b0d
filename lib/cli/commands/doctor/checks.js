'use strict';

const { networkInterfaces } = require('node:os');

const { endpointOf, isLoopback } = require('../../../util/server.js');
const { now } = require('../../../util/time.js');
const { readEndpoint } = require('../../../util/validate.js');
const { Connection } = require('../../fleet/connection.js');
const { error, warning } = require('../../fleet/problems.js');
const { list, plural } = require('../../format.js');
const { isOlder } = require('./core.js');
const { checkDeliveryModes } = require('./delivery-modes.js');
const { checkHandshake } = require('./handshake.js');
const { checkProgress } = require('./progress.js');
const {
    delayedMessage,
    event,
    leasedMessage,
    message,
    optionalCommands,
    roundTrip,
    stockService,
} = require('./round-trip.js');
const { checkDefaultUser, checkSignatures } = require('./security.js');

/** @typedef {import('../../fleet/broker.js').ObservedBroker} ObservedBroker */
/** @typedef {import('../../fleet/types.js').Problem} Problem */
/** @typedef {Problem | string} Outcome - a string explains why something was skipped */
/** @typedef {Iterable<Outcome> | AsyncIterable<Outcome>} Outcomes */

/**
 * @typedef {object} Facts
 * @property {import('../../options.js').Settings} settings
 * @property {import('../../fleet/observer.js').Observer} observer
 * @property {import('../../fleet/types.js').Snapshot} snapshot
 * @property {string} [coreVersion] - unless core isn't installed here
 * @property {Map<string, string>} logs - the manager's log messages, keyed by code
 */

/** Older versions of core ignore the `clusterManagers` option. */
const OLDEST_CORE = '2.0.26';

const MAX_CLOCK_SKEW_MS = 5000;
const MAX_KEEPALIVE_SECONDS = 60;

/**
 * The commands that a drain needs on top of those in the round trips. Any of them could have been
 * disabled with `rename-command`.
 */
const DRAIN_COMMANDS =
    'DEL EVAL EXEC LTRIM MULTI PEXPIRE RENAMENX SADD SCAN SREM TYPE WATCH ZRANGE ZREMRANGEBYRANK'.split(
        ' ',
    );

/**
 * Lists the checks, with causes before effects so that the first error is the one to fix. A check
 * passes if it yields nothing.
 *
 * @type {(facts: Facts) => [name: string, passed: string, outcomes: Outcomes][]}
 */
function checks(facts) {
    const { brokers, queues } = facts.snapshot;
    const waiting = queues.reduce((sum, queue) => sum + Number(queue.atLeast.waiting), 0);
    const atLeast = queues.some(queue => queue.waiting === null) ? 'at least ' : '';
    const read = `${plural(queues.length, 'queue')} with consumers, ${atLeast}${plural(waiting, 'message')} waiting`;
    const delivered = 'sent and received on each broker';
    const trip = (/** @type {import('./round-trip.js').Test} */ test) =>
        onEachBroker(facts, broker => roundTrip(test, broker, facts));

    return [
        ['core', 'supports cluster managers', checkCore(facts)],
        ['brokers', 'all responding', checkBrokers(facts)],
        [
            'discovery',
            `${plural(brokers.length, 'broker')} ${facts.settings.list ? 'found' : 'discovered'}`,
            checkDiscovery(facts),
        ],
        ['messages', delivered, trip(message)],
        ['delayed messages', delivered, trip(delayedMessage)],
        ['events', delivered, trip(event)],
        ['leases', 'leased and acknowledged on each broker', trip(leasedMessage)],
        ['optional commands', 'allowed on each broker', trip(optionalCommands)],
        ['stock services', 'supported on each broker', trip(stockService)],
        [
            'settings',
            'as recommended',
            onEachBroker(facts, broker => checkSettings(broker, facts), 'reads'),
        ],
        ['queues', read, facts.settings.queues ? checkQueues(facts) : ['--no-queues is set']],
        [
            'delivery modes',
            'connected services and their clients agree (send-only processes are not checked)',
            facts.settings.queues ? checkModes(facts) : ['--no-queues is set'],
        ],
    ];
}

function* checkCore(/** @type {Facts} */ { coreVersion }) {
    if (!coreVersion) {
        yield '@imqueue/core is not installed in this directory';
    } else if (isOlder(coreVersion, OLDEST_CORE)) {
        yield error('coreTooOld', `@imqueue/core ${coreVersion} is older than ${OLDEST_CORE}`);
    }
}

async function* checkBrokers(/** @type {Facts} */ facts) {
    const { observer, settings, snapshot } = facts;
    const own = Object.values(networkInterfaces()).flatMap((found = []) =>
        found.map(({ address }) => address),
    );
    const isOwn = (/** @type {string} */ host) => isLoopback(host) || own.includes(host);

    for (const { host, port, source } of observer.manager?.servers ?? []) {
        if (isOwn(host) && source !== 'relay' && !isOwn(readEndpoint(source)?.host ?? '')) {
            yield error(
                'wrongAddress',
                `is on this host, but ${source} announces it`,
                endpointOf({ host, port }),
            );
        }
    }
    const usesTls = (/** @type {ObservedBroker} */ { endpoint }) =>
        Boolean(settings.access.tls?.isOn || endpoint.usesTls);
    const problems = snapshot.problems.flatMap(problem => {
        const broker = observer.fleet.brokers.get(String(problem.subject));
        return broker ? [explainTls(problem, broker, usesTls(broker))] : [];
    });
    yield* snapshot.brokers.length > 0 ? await Promise.all(problems) : ['no brokers found'];

    const hasProblem = (/** @type {ObservedBroker} */ { address }) =>
        snapshot.problems.some(({ level, subject }) => level === 'error' && subject === address);
    const handshakes = [...observer.fleet.brokers.values()]
        .filter(broker => usesTls(broker) && !hasProblem(broker))
        .map(broker => checkHandshake(broker, settings.access));

    yield* (await Promise.all(handshakes)).flat();
}

/**
 * A TLS mismatch looks like a network fault. To tell them apart, we retry with the opposite TLS
 * setting and no password.
 *
 * @type {(problem: Problem, broker: ObservedBroker, usesTls: boolean) => Promise<Problem>}
 */
async function explainTls(problem, { address, endpoint }, usesTls) {
    if (!['closed', 'timeout', 'tls'].includes(problem.code)) {
        return problem;
    }
    const withoutCredentials = { ...endpoint, credentials: undefined, usesTls: false };
    const otherWay = usesTls ? {} : { tls: { isOn: true, options: { rejectUnauthorized: false } } };

    try {
        (await Connection.open(withoutCredentials, otherWay)).close();
    } catch (/** @type {any} */ fault) {
        if (!fault.isReply) {
            return problem;
        }
    }
    return usesTls
        ? error('tlsNeedless', 'does not use TLS', address)
        : error('tlsMissing', 'needs TLS', address);
}

function* checkDiscovery(/** @type {Facts} */ { logs, observer: { fleet, manager }, settings }) {
    const { expect = 1, port } = settings;
    const discovered = fleet.announced;

    for (const entry of fleet.unresolved) {
        yield error('lookupFailed', 'could not be resolved', entry);
    }
    if (!manager) {
        if (discovered > 0 && discovered < expect) {
            yield error(
                'tooFewBrokers',
                `The list has ${discovered} of ${expect} expected brokers`,
            );
        }
        return;
    }
    const { unauthenticated, ignored, rejectedFrom } = manager.stats().discovery;
    const names = [...new Set(manager.servers.map(server => server.name))];

    for (const [code, text] of logs) {
        if (Object.hasOwn(unauthenticated, code)) {
            yield error(code, text);
        } else if (code === 'untrustedHeartbeat' || code === 'remoteLoopback') {
            // If no broker is missing, this was probably someone else's heartbeat.
            yield (discovered < expect ? error : warning)(code, text);
        }
    }
    if (!manager.listening || (discovered === 0 && logs.has('bindFailed'))) {
        yield error('portHeld', `Another program has exclusive use of UDP port ${port}`);
    } else if (discovered === 0 && ignored.name > 0) {
        yield error('otherName', 'Brokers were discovered, but none matches --name');
    } else if (discovered === 0) {
        const garbage = rejectedFrom ? `. Datagrams from ${rejectedFrom} were rejected` : '';
        yield error('noBrokersFound', `No brokers were discovered on UDP port ${port}${garbage}`);
    } else if (discovered < expect) {
        yield error('tooFewBrokers', `Discovered ${discovered} of ${expect} expected brokers`);
    } else if (fleet.unresolved.size === 0 && !fleet.isDiscovered(now())) {
        yield 'not enough time to discover all brokers. Raise --wait';
    }
    if (names.length > 1) {
        yield warning('severalNames', `Several fleets use port ${port}: ${list(names)}`);
    }
}

async function* checkSettings(/** @type {ObservedBroker} */ broker, /** @type {Facts} */ facts) {
    const { endpoint, evicts, reading } = broker;
    const { info = {} } = reading;
    let connection;

    if (!reading.info) {
        yield 'forbids INFO';
    }
    if (evicts === 'volatile') {
        yield warning(
            'evictionPolicy',
            'evicts keys with a TTL when it is full, such as the timers for delayed messages',
        );
    } else if (evicts && !Number(info.evicted_keys)) {
        yield warning('evictionPolicy', 'evicts queues when it is full');
    }
    if (reading.info && facts.settings.atLeastOnce) {
        yield* checkPersistence(info);
    }
    try {
        connection = await Connection.open(endpoint, facts.settings.access);
        // A provider may block one check's command but allow the others.
        for (const check of [checkClock, checkDrainCommands, checkBufferLimit, checkKeepalive]) {
            yield* await Array.fromAsync(check(connection)).catch(fault => [String(fault.message)]);
        }
    } catch (/** @type {any} */ fault) {
        yield String(fault.message);
    } finally {
        connection?.close();
    }
    yield* checkSignatures(broker, facts.settings);
    yield* checkDefaultUser(broker, facts.settings);
}

/** Only warns, because calls survive a crash without a disk. Snapshots are too rare to count. */
function* checkPersistence(/** @type {Record<string, string>} */ info) {
    if (info.aof_enabled === undefined) {
        yield 'does not report its appendonly setting';
    } else if (info.aof_enabled === '0') {
        yield warning(
            'noPersistence',
            'has no append-only file, so a crash can lose jobs, retries and dead letters',
        );
    } else if (info.aof_last_bgrewrite_status === 'err') {
        // Redis accepts writes and reports the file as enabled even if it couldn't create it.
        yield warning(
            'cannotSave',
            'failed to rewrite its append-only file. If it has never written one, a crash loses jobs',
        );
    }
}

/**
 * Compares Redis's clock with this host's. Services use their own clocks, so a difference only
 * suggests that the hosts aren't synchronized.
 */
async function* checkClock(/** @type {Connection} */ { execute }) {
    const skew = Math.abs(1000 * (await execute('TIME'))[0] - Date.now());

    if (skew > MAX_CLOCK_SKEW_MS) {
        yield warning(
            'clockSkew',
            `has a clock that is ${Math.round(skew / 1000)} seconds off from this host's`,
        );
    }
}

async function* checkDrainCommands(/** @type {Connection} */ { execute }) {
    const known = await execute('COMMAND INFO', ...DRAIN_COMMANDS);
    const missing = DRAIN_COMMANDS.filter((_, index) => !known[index]);

    if (missing.length > 0) {
        yield warning('missingCommand', `lacks ${missing.join(', ')}, which a drain needs`);
    }
}

async function* checkBufferLimit(/** @type {Connection} */ { execute }) {
    const [, limits] = await execute('CONFIG GET', 'client-output-buffer-limit');

    if (limits === undefined) {
        yield 'does not report its client-output-buffer-limit setting';
    } else if (/normal (?!0 0 )/.test(limits)) {
        yield warning('bufferLimit', 'drops large replies, along with the messages in them');
    }
}

async function* checkKeepalive(/** @type {Connection} */ { execute }) {
    const [, keepalive] = await execute('CONFIG GET', 'tcp-keepalive');

    if (keepalive === undefined) {
        yield 'does not report its tcp-keepalive setting';
    } else if (keepalive === '0' || keepalive > MAX_KEEPALIVE_SECONDS) {
        yield warning('keepalive', "takes minutes to notice that a consumer's host is gone");
    }
}

async function* checkQueues(/** @type {Facts} */ facts) {
    const { observer, snapshot } = facts;
    const { brokers, problems, queues, unknown } = snapshot;
    const hasProcesses = [...observer.fleet.brokers.values()].some(
        ({ reading }) => reading.processes?.size,
    );

    yield* checkProgress(facts);
    yield* problems.filter(({ subject }) => subject && !observer.fleet.brokers.has(subject));
    yield* brokers.length > 0 ? unknown : ['no brokers found'];
    if (queues.length === 0 && unknown.length === 0 && !hasProcesses) {
        yield 'no services are connected, and no messages are waiting';
    }
}

function checkModes(/** @type {Facts} */ { observer, settings }) {
    const readings = [...observer.fleet.brokers.values()].map(({ reading }) => reading);

    return checkDeliveryModes(
        readings.flatMap(({ consumers }) => [...(consumers ?? [])]),
        Boolean(settings.atLeastOnce),
    );
}

/**
 * Runs a check on all brokers concurrently. Read-only checks also run on brokers that reject
 * writes, since they may reveal the cause.
 *
 * @type {(facts: Facts, check: (broker: ObservedBroker) => Outcomes, needs?: 'reads' | 'writes') =>
 *     Outcomes}
 */
async function* onEachBroker({ observer, snapshot }, check, needs = 'writes') {
    const results = snapshot.brokers.map(async ({ address, fault, pingMs }) => {
        const broker = /** @type {ObservedBroker} */ (observer.fleet.brokers.get(address));
        // Skip a draining broker, which could move our test messages or shut down at any moment.
        const isLeaving = broker.removed === 'leaving' || broker.reading.isDraining;
        const blockingFault = needs === 'reads' && pingMs && !broker.isBanned ? undefined : fault;
        const reason = blockingFault?.message ?? (isLeaving && 'is leaving the fleet');
        const outcomes = reason ? [reason] : await Array.fromAsync(check(broker));

        return outcomes.map(outcome =>
            typeof outcome === 'string'
                ? `${address} ${outcome}`
                : { ...outcome, subject: address },
        );
    });
    yield* results.length > 0 ? (await Promise.all(results)).flat() : ['no brokers found'];
}

/** Runs the checks in order. A result's `passed` is only set if nothing was found or skipped. */
async function runChecks(/** @type {Facts} */ facts) {
    const results = [];

    for (const [check, passed, outcomes] of checks(facts)) {
        const all = await Array.fromAsync(outcomes);
        results.push({
            check,
            passed: all.length === 0 ? passed : undefined,
            findings: all.filter(outcome => typeof outcome !== 'string'),
            skipped: [...new Set(all.filter(outcome => typeof outcome === 'string'))],
        });
    }
    return results;
}

exports.runChecks = runChecks;
