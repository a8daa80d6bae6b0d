// @ts-check
'use strict';

const { subscribe, unsubscribe } = require('node:diagnostics_channel');
const { setTimeout: sleep } = require('node:timers/promises');

const { RustUDPClusterManager } = require('../../index.js');
const { endpointOf } = require('../../lib/server.js');
const { withTimeout } = require('../../lib/time.js');
const { findCore } = require('../redis.js');
const { askBroker } = require('./ask-broker.js');
const { addresses, socketsOn } = require('./host.js');
const { askKubernetes } = require('./ask-kubernetes.js');

/** Brokers announce themselves once a second. Other processes need up to 2 s to notice us. */
const LISTEN_MS = 3300;

/** How long to wait for the last answers after that. */
const ANSWER_MS = 1000;

const SILENT = { info() {}, warn() {}, error() {} };

/** @typedef {import('../options.js').Settings} Settings */

/**
 * @typedef {import('./ask-broker.js').BrokerFacts & {
 *     address: string,
 *     host: string,
 *     name: string,
 *     port: number,
 *     source: string,
 *     starts: number,
 * }} HeardBroker - `source` is who announces it, and `starts` how often it had a new id
 */

/**
 * @typedef {object} Facts
 * @property {string} [coreVersion] - of `@imqueue/core`. Without it, brokers cannot be asked
 * @property {string} [failure] - why we cannot listen, unless another program has the port
 * @property {boolean} isListening
 * @property {HeardBroker[]} brokers
 * @property {import('./ask-kubernetes.js').PodFacts} [pod]
 * @property {string[]} addresses - the IPv4 addresses of this host
 * @property {{ code: string, message: string }[]} notices - what the manager logged
 * @property {string[]} otherNames - names of brokers that `--name` excludes
 * @property {number} port
 * @property {(import('./host.js').Socket & { lost: number })[]} sockets - of other processes on the
 *     port; `lost` counts the datagrams that they lost while we listened
 * @property {import('../../index.js').ClusterStats} [stats]
 * @property {string} redisCli - how to start `redis-cli` for these brokers
 */

/**
 * Listens for some seconds, and asks each broker that it hears. Changes nothing.
 *
 * @param {Settings} settings
 * @returns {Promise<Facts>}
 */
async function examine(settings) {
    const port = Number(settings.manager.port);
    const core = findCore();
    const before = socketsOn(port);
    /** @type {Facts['notices']} */
    const notices = [];
    const facts = {
        addresses: addresses(),
        coreVersion: core?.version,
        brokers: [],
        isListening: false,
        notices,
        otherNames: [],
        port,
        redisCli: redisCli(settings.access),
        sockets: [],
    };
    const addNotice = (/** @type {any} */ { code, message }) => {
        notices.push({ code, message: message.replace(/^\w+: /, '') });
    };

    subscribe('imqueue-udp-cluster:notice', addNotice);
    try {
        const pod = askKubernetes(process.env);
        const heard = await listen(settings, core?.Redis);
        const sockets = socketsOn(port).map(socket => {
            const drops = before.find(({ inode }) => inode === socket.inode)?.drops ?? socket.drops;
            return { ...socket, lost: socket.drops - drops };
        });
        return { ...facts, ...heard, pod: await pod, sockets };
    } catch (/** @type {any} */ error) {
        // Such as a missing binary, or a key file that cannot be read.
        return { ...facts, failure: error.message };
    } finally {
        unsubscribe('imqueue-udp-cluster:notice', addNotice);
    }
}

/** @returns {Promise<Pick<Facts, 'brokers' | 'isListening' | 'otherNames' | 'stats'>>} */
async function listen(/** @type {Settings} */ settings, /** @type {any} */ Redis) {
    // Listen to all names, to show the others.
    const { name: wanted, ...options } = settings.manager;
    const manager = new RustUDPClusterManager({ ...options, logger: SILENT, passive: true });
    /** @type {Map<string, any>} */
    const heard = new Map();
    const otherNames = new Set();

    const join = (/** @type {import('../../index.js').ClusterServer} */ server) => {
        const { host, name, port } = server;
        const address = endpointOf(server);
        const { answer = Redis && askBroker(Redis, server, settings), starts = 0 } =
            heard.get(address) ?? {};

        heard.set(address, { address, answer, host, name, port, starts: starts + 1 });
    };
    const hear = (/** @type {import('../../index.js').ClusterServer} */ server) => {
        if (wanted === undefined || server.name === wanted) {
            join(server);
        } else {
            otherNames.add(server.name);
        }
    };
    manager.on('add', hear);
    manager.on('update', hear);
    try {
        await sleep(LISTEN_MS);
        const sources = new Map(manager.servers.map(it => [endpointOf(it), it.source]));
        const brokers = [...heard.values()].map(async ({ answer, ...broker }) => {
            const facts =
                answer && ((await withTimeout(ANSWER_MS, answer)) ?? { problem: 'timeout' });
            return { ...broker, source: sources.get(broker.address) ?? 'relay', ...facts };
        });
        return {
            brokers: await Promise.all(brokers),
            isListening: manager.listening,
            otherNames: [...otherNames],
            stats: manager.stats(),
        };
    } finally {
        await manager.destroy();
    }
}

/** The `redis-cli` command for the same user. It does not contain the password. */
function redisCli(/** @type {import('../redis.js').Access} */ { password, tls, username }) {
    return [
        password === undefined ? '' : 'REDISCLI_AUTH="$REDIS_PASSWORD"',
        'redis-cli',
        username === undefined ? '' : `--user ${username}`,
        tls ? '--tls' : '',
    ]
        .filter(Boolean)
        .join(' ');
}

exports.examine = examine;
