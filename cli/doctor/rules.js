// @ts-check
'use strict';

// What can be wrong with a fleet. To add a rule, yield a finding. Put it before the rules whose
// findings a user should correct later.

const { isLoopback } = require('../../lib/server.js');
const { homepage } = require('../../package.json');
const { duration } = require('../format.js');

/** @typedef {import('./examine.js').Facts} Facts */
/** @typedef {import('./examine.js').HeardBroker} HeardBroker */

/**
 * @typedef {object} Finding
 * @property {'error' | 'warning'} level - an error keeps services from working with a broker
 * @property {string} code - stays the same when the words change
 * @property {string} [broker] - its address
 * @property {string} seen
 * @property {string} fix - a command, or what to do
 */

const DOCS = `${homepage}/blob/main/docs`;

/** Older ones ignore the option `clusterManagers`. */
const OLDEST_CORE = '2.0.26';

/** Delayed messages come late by as much as the clocks of hosts differ. */
const CLOCK_MS = 10_000;

/** One more service needs some connections to each broker. */
const CONNECTIONS = 10;

/** Until Redis notices that a service is dead, it gives messages to it. */
const KEEPALIVE_S = 60;

/** A Redis that is fuller than this will soon refuse messages. */
const FULL = 0.9;

/**
 * What to do about announcements that are ignored, by the reasons in `stats().unauthenticated`.
 *
 * @type {Record<string, string>}
 */
const DISTRUST = {
    clockSkew: 'On the host whose clock is wrong: timedatectl set-ntp true',
    unknownKey: `Give this host and the broker the same key file: ${DOCS}/security.md`,
    unsigned: `Give the broker the key file: ${DOCS}/security.md`,
    badSignature: `Find out who sends this: ${DOCS}/security.md`,
    replay: `Find out who sends this: ${DOCS}/security.md`,
};

/**
 * Why services cannot use a broker, and what to do, by the codes of `redis.js`. HOST, PORT and REASON
 * (the error text of Redis or of the system) are replaced.
 *
 * @type {Record<string, [seen: string, fix: string]>}
 */
const PROBLEMS = {
    cannotSave: [
        'takes no messages, since it cannot save them',
        'On its host, make room on the disk: df -h',
    ],
    closed: ['closes connections', 'Read the log of this Redis'],
    forbidden: [
        'refuses a command, since your Redis user lacks a permission: REASON',
        'Give your services a Redis user with all permissions',
    ],
    full: [
        'accepts no more connections',
        'On its host: redis-cli -p PORT CONFIG SET maxclients 40000',
    ],
    loading: ['is loading its data', 'Wait until it is done'],
    noRedis: ['is no Redis', 'Announce the port of Redis instead'],
    other: ['cannot be used: REASON', 'Read the log of this Redis'],
    passwordMissing: [
        'needs a password',
        'Set REDIS_PASSWORD here, and the option "password" in your services',
    ],
    passwordWrong: [
        'refuses the password, or the user',
        'Correct REDIS_PASSWORD and REDIS_USERNAME here, and the options of your services',
    ],
    protected: [
        'accepts only connections from its own host, since it has no password',
        'On its host: redis-cli -p PORT CONFIG SET requirepass PASSWORD',
    ],
    refused: [
        'refuses connections. Redis does not run, or listens on another address',
        "Start this Redis. If it runs: redis-cli -p PORT CONFIG SET bind '127.0.0.1 HOST'",
    ],
    timeout: [
        'does not answer. A firewall or a NetworkPolicy drops connections, or Redis hangs',
        'On its host: redis-cli -p PORT ping',
    ],
    tls: ['cannot be reached with TLS: REASON', 'Correct the variables IMQ_REDIS_TLS_*'],
    tlsMissing: [
        'uses TLS, and you do not',
        'Set IMQ_REDIS_TLS=1 here, and the option "tls" in your services (core 3.5 or newer)',
    ],
    tlsNeedless: [
        'does not use TLS, and you do',
        'Set IMQ_REDIS_TLS=0 here, and remove the option "tls" from your services',
    ],
    unknownHost: ['has a host name that is not known here', 'Let it announce its IP address'],
    unreachable: [
        'is in a network that cannot be reached from here',
        `If it has another address, set SELECTED_INTERFACES for it: ${DOCS}/settings.md`,
    ],
};

/** @returns {Generator<Finding>} */
function* examineHost(/** @type {Facts} */ { coreVersion, failure, isListening, port, sockets }) {
    if (failure) {
        return yield error('cannotListen', failure, `Correct this: ${failure}`);
    }
    if (!isListening) {
        const { owner = 'Another program', pid } = sockets.find(socket => socket.pid) ?? {};
        const seen = `${owner} uses UDP port ${port}, and does not share it`;
        const fix = pid
            ? `kill ${pid}`
            : `Stop the program that this shows: sudo ss -ulpn 'sport = :${port}'`;
        return yield error('portHeld', seen, fix);
    }
    if (!coreVersion) {
        const seen = 'Cannot check the brokers: @imqueue/core is not installed here';
        yield error('coreMissing', seen, 'Run this command in the folder of a service');
    } else if (coreVersion.localeCompare(OLDEST_CORE, undefined, { numeric: true }) < 0) {
        const seen = `Services here use @imqueue/core ${coreVersion}, which cannot find brokers`;
        yield error(
            'coreTooOld',
            seen,
            `Update it to ${OLDEST_CORE} or newer: ${DOCS}/deployment.md`,
        );
    }
    for (const { owner = 'A program', lost } of sockets) {
        if (lost > 0) {
            const seen = `${owner} reads too slowly, and lost ${lost} announcements in 3 s`;
            yield warning('datagramsLost', seen, 'sudo sysctl -w net.core.rmem_max=4194304');
        }
    }
}

/** @returns {Generator<Finding>} */
function* examineAnnouncements(/** @type {Facts} */ facts) {
    const { brokers, notices, pod, port } = facts;
    const unauthenticated = notices.filter(({ code }) => Object.hasOwn(DISTRUST, code));
    const names = [...new Set(brokers.map(({ name }) => name))];

    for (const { code, message } of unauthenticated) {
        yield error(code, message, DISTRUST[code]);
    }
    if (brokers.length === 0 && unauthenticated.length === 0) {
        yield explainSilence(facts);
        if (pod?.mayFollowPods === false) {
            const seen = `${pod.account} may not list and watch pods. If brokers use it, they find no service`;
            yield warning(
                'podsForbidden',
                seen,
                `Apply rbac.yaml: ${DOCS}/deployment.md#kubernetes`,
            );
        }
    }
    if (names.length > 1) {
        const seen = `Several fleets use port ${port}: ${names.join(', ')}`;
        yield warning('severalNames', seen, 'Set the option "name" in your services');
    }
}

/** @returns {Finding} */
function explainSilence(/** @type {Facts} */ { addresses, otherNames, pod, port, sockets, stats }) {
    const nothing = `No broker was heard on UDP port ${port} in 3 s`;
    const other = sockets.find(({ hearsEverything }) => hearsEverything);
    const [address = 'HOST'] = addresses;
    const unicast = `imq-announcer unicast --to ${address}${port === 63_000 ? '' : ` --port ${port}`}`;

    if (otherNames.length > 0) {
        const seen = `No broker has this name. Other names: ${otherNames.join(', ')}`;
        return error('otherName', seen, 'Set --name to one of these names, or leave it out');
    }
    if (stats && stats.datagrams > 0) {
        const seen = `${nothing}. What came from ${stats.rejectedFrom} is no announcement`;
        return error('nothingHeard', seen, `Announce your brokers: ${DOCS}/deployment.md`);
    }
    if (pod) {
        const fix = `Give this pod the label of services, and open ${port}/udp: ${DOCS}/deployment.md#kubernetes`;
        return error('nothingHeard', nothing, fix);
    }
    let seen = `${nothing}. Either nobody announces a Redis, or the broadcasts do not arrive here`;
    if (other) {
        seen +=
            `. ${other.owner ?? 'Another program'} also listens on this port. If it uses UDPClusterManager` +
            ' of @imqueue/core, it takes the unicast announcements, and this process does not get them';
    }
    return error('nothingHeard', seen, `Announce your Redis. On its host: ${unicast}`);
}

/** @returns {Generator<Finding>} */
function* examineBroker(/** @type {HeardBroker} */ broker, /** @type {Facts} */ { addresses }) {
    const { host, info, port, problem, reason = '', source, starts } = broker;
    const isFromElsewhere = !isOwn(source.replace(/:\d+$/, ''), addresses) && source !== 'relay';

    if (isFromElsewhere && isOwn(host, addresses)) {
        const seen = `is an address of this host, but was announced by ${source}`;
        const fix = `Set SELECTED_INTERFACES for this broker: ${DOCS}/settings.md`;
        return yield error('wrongAddress', seen, fix);
    }
    if (problem) {
        const [seen, fix] = PROBLEMS[problem].map(text => {
            const known = text.replace('HOST', host).replace('PORT', String(port));
            return known.replace('REASON', reason);
        });
        return yield error(problem, seen, fix);
    }
    if (info?.cluster_enabled === '1') {
        const fix = 'Start it without cluster-enabled';
        yield error('cluster', 'belongs to a Redis Cluster, which services cannot use', fix);
    }
    if (info?.role === 'slave') {
        const fix = 'Do not announce replicas: unset REDIS_BROADCAST_REPLICAS';
        yield error('replica', 'is a replica, and takes no messages', fix);
    }
    // One restart is normal.
    if (starts > 2) {
        const fix = 'Use one module or one sidecar for each Redis';
        yield warning('announcedTwice', 'is announced by several programs', fix);
    }
}

/** @returns {Generator<Finding>} */
function* examineSettings(/** @type {HeardBroker} */ broker, /** @type {Facts} */ { redisCli }) {
    const { ahead = 0, config = {}, host, info = {}, otherDatabases = [], port } = broker;
    const events = config['notify-keyspace-events'];
    const keepalive = Number(config['tcp-keepalive'] ?? KEEPALIVE_S);
    const left = Number(config.maxclients ?? info.maxclients) - Number(info.connected_clients);
    const [used, room] = [Number(info.used_memory), Number(info.maxmemory)];
    const set = (/** @type {string} */ what) => {
        return `${redisCli} -h ${host} -p ${port} CONFIG SET ${what}   # and write it into redis.conf`;
    };

    if (Math.abs(ahead) > CLOCK_MS) {
        const off = `${duration(Math.abs(ahead))} ${ahead > 0 ? 'ahead of' : 'behind'}`;
        yield error(
            'clockSkew',
            `has a clock that is ${off} that of this host`,
            DISTRUST.clockSkew,
        );
    }
    if (room > 0 && used > FULL * room) {
        const seen = `uses ${Math.round((100 * used) / room)} % of its memory (maxmemory)`;
        yield error(
            'memoryFull',
            seen,
            'Start more brokers, or more services that read the queues',
        );
    }
    if (left < CONNECTIONS) {
        yield error(
            'connections',
            `accepts only ${left} more connections`,
            set('maxclients 40000'),
        );
    }
    if (events !== undefined && !(events.includes('E') && /[xA]/.test(events))) {
        const seen =
            'does not send the events that services need for delayed messages (notify-keyspace-events)';
        yield warning('keyspaceEvents', seen, set('notify-keyspace-events Ex'));
    }
    if (room > 0 && info.maxmemory_policy !== 'noeviction') {
        yield warning(
            'evictionPolicy',
            'deletes queues when it is full',
            set('maxmemory-policy noeviction'),
        );
    }
    if (otherDatabases.length > 0) {
        const seen = `has queues in database ${otherDatabases.join(', ')}. Services read only database 0`;
        yield warning('otherDatabase', seen, 'Find out who sends messages there');
    }
    if (keepalive === 0 || keepalive > KEEPALIVE_S) {
        const seen =
            'needs minutes to notice that a service is dead.' +
            ' Messages that it gives to this service until then are lost';
        yield warning('keepalive', seen, set('tcp-keepalive 15'));
    }
}

/** Whether an address belongs to this host. */
function isOwn(/** @type {string} */ host, /** @type {string[]} */ addresses) {
    return isLoopback(host) || addresses.includes(host);
}

/** @returns {Finding} */
function error(/** @type {string} */ code, /** @type {string} */ seen, /** @type {string} */ fix) {
    return { level: 'error', code, seen, fix };
}

/** @returns {Finding} */
function warning(
    /** @type {string} */ code,
    /** @type {string} */ seen,
    /** @type {string} */ fix,
) {
    return { level: 'warning', code, seen, fix };
}

/**
 * The groups of rules. A group is left out unless `isKnown` returns true. `fine` is the text for a
 * group without findings.
 */
const GROUPS = [
    {
        title: 'this host',
        isKnown: () => true,
        fine: (/** @type {Facts} */ { port }) => `can listen on UDP port ${port}`,
        rules: examineHost,
    },
    {
        title: 'announcements',
        isKnown: (/** @type {Facts} */ { isListening }) => isListening,
        fine: (/** @type {Facts} */ { brokers }) => `${count(brokers.length)} heard`,
        rules: examineAnnouncements,
    },
    {
        title: 'brokers',
        isKnown: (/** @type {Facts} */ { brokers, coreVersion }) =>
            coreVersion !== undefined && brokers.length > 0,
        fine: (/** @type {Facts} */ { brokers }) => `${count(brokers.length)} can be used`,
        rules: forEachBroker(examineBroker),
    },
    {
        title: 'settings',
        isKnown: (/** @type {Facts} */ { brokers }) => brokers.some(({ info }) => info),
        fine: () => 'are good',
        rules: forEachBroker(examineSettings),
    },
];

/** @param {(broker: HeardBroker, facts: Facts) => Iterable<Finding>} rules */
function forEachBroker(rules) {
    return (/** @type {Facts} */ facts) => {
        return facts.brokers.flatMap(broker => {
            return [...rules(broker, facts)].map(it => ({ ...it, broker: broker.address }));
        });
    };
}

function count(/** @type {number} */ brokers) {
    return brokers === 1 ? '1 broker' : `${brokers} brokers`;
}

/**
 * Applies all rules.
 *
 * @param {Facts} facts
 * @returns {{ title: string, fine: string, findings: Finding[] }[]}
 */
function judge(facts) {
    return GROUPS.filter(({ isKnown }) => isKnown(facts)).map(({ title, fine, rules }) => {
        return { title, fine: fine(facts), findings: [...rules(facts)] };
    });
}

exports.judge = judge;
