'use strict';

const { once } = require('node:events');
const { createInterface } = require('node:readline/promises');

const ensureRedis = require('../../testing/ensure-redis.js');
const { USER_CACHE, findServer } = require('../../testing/find-server.js');
const { startFleet } = require('../../testing/index.js');
const { interrupted } = require('../interrupted.js');
const { startAnnouncer } = require('./announce.js');
const { startDashboard } = require('./serve/index.js');

/** @typedef {import('../options.js').Settings} Settings */

const MAX_MEMORY = '256mb';

/** The settings that docs/brokers.md recommends. */
const ARGS = ['--notify-keyspace-events', 'Ex', '--tcp-keepalive', '15', '--maxmemory', MAX_MEMORY];

/** To fill a broker, we lower `maxmemory` to this and write a key of the same size. */
const FULL_BYTES = 8 * 2 ** 20;
const FILLER = 'imqueue-dev:filler';

const CHECK_MS = 100;

/** @type {Record<string, ['kill' | 'freeze' | 'fill' | 'heal' | 'restart', string]>} */
const KEYS = {
    k: ['kill', 'was killed'],
    f: ['freeze', 'is frozen'],
    m: ['fill', 'is out of memory'],
    h: ['heal', 'is healthy'],
    r: ['restart', 'was restarted and is empty'],
};
const HELP =
    'Keys: 1 to 9 select a broker. k kills it, f freezes it, m fills its memory, h heals it, r restarts it. q quits.';

/** A Redis server that's announced for as long as it's running. */
class DevBroker {
    /** @type {import('../../../index.js').Announcer | undefined} */
    #announcer;
    #settings;

    constructor(
        /** @type {import('../../testing/types.js').TestBroker} */ redis,
        /** @type {Settings} */ settings,
    ) {
        this.redis = redis;
        this.#settings = settings;
        // Stop the heartbeats if something else kills Redis.
        setInterval(() => redis.pid ?? this.leave(), CHECK_MS);
    }

    /**
     * Starts Redis if necessary and announces it. We need our own announcer, because a test fleet
     * uses a private UDP port that the user's services aren't listening on.
     */
    async start() {
        await this.redis.start({ announce: false });
        this.#announcer ??= await startAnnouncer(this.redis, this.#settings);
    }

    async leave() {
        const announcer = this.#announcer;

        this.#announcer = undefined;
        await announcer?.stop();
    }

    async kill() {
        await this.redis.kill();
        await this.leave();
    }

    async freeze() {
        await this.start();
        this.redis.freeze();
    }

    async fill() {
        await this.heal();
        await this.redis.call('SETRANGE', FILLER, FULL_BYTES, 'x');
        await this.redis.call('CONFIG', 'SET', 'maxmemory', FULL_BYTES);
    }

    async heal() {
        this.redis.resume();
        await this.start();
        await this.redis.call('CONFIG', 'SET', 'maxmemory', MAX_MEMORY);
        await this.redis.call('DEL', FILLER);
    }

    async restart() {
        await this.kill();
        await this.start();
    }
}

/** Runs local brokers and the dashboard until the command is interrupted. */
exports.run = async (/** @type {Settings} */ settings) => {
    await provideRedis(settings);
    const fleet = await startFleet({ args: ARGS, brokers: 0 });

    try {
        const servers = await Promise.all(
            Array.from({ length: settings.brokers }, () => fleet.add({ announce: false })),
        );
        // Sort by port so that the numbering matches the dashboard's.
        const brokers = servers
            .sort((a, b) => a.port - b.port)
            .map(server => new DevBroker(server, settings));

        await startDashboard({ ...settings, access: {} });
        // Trap signals before the first heartbeat, so that every `up` is followed by a `down`.
        const interrupt = interrupted();
        await Promise.all(brokers.map(broker => broker.start()));
        servers.forEach(({ address }, index) => console.log(`Broker ${index + 1} is ${address}`));
        const list = servers.map(({ address }) => address).join(',');

        console.log(`Broker list for IMQ_REDIS or --brokers: ${list}`);
        console.log(`For clusterOptions(): DISABLE_CLUSTER_MANAGER=1 REDIS_CLUSTER=${list}`);
        console.log(HELP);
        await Promise.race([interrupt, handleKeys(brokers)]);
        await Promise.all(brokers.map(broker => broker.leave()));
        return 0;
    } finally {
        await fleet.stop();
    }
};

/** Offers to download Redis if it isn't installed. */
async function provideRedis(/** @type {Settings} */ { download }) {
    try {
        findServer();
    } catch (error) {
        const question = `Redis is not installed. Download it from apt or conda-forge into ${USER_CACHE}?`;

        if (!download && !(await confirm(question))) {
            throw error;
        }
        ensureRedis({ cacheRoot: USER_CACHE });
    }
}

/** Asks a yes/no question. Without a terminal, the answer is no. */
async function confirm(/** @type {string} */ question) {
    if (!process.stdin.isTTY || !process.stdout.isTTY) {
        return false;
    }
    const reader = createInterface({
        input: process.stdin,
        output: process.stdout,
        terminal: false,
    });
    const answer = await Promise.race([
        reader.question(`${question} [y/N] `),
        once(reader, 'close'),
    ]);

    reader.close();
    return /^y(es)?$/i.test(String(answer).trim());
}

/** Handles keyboard shortcuts. Resolves when the user presses q or Ctrl+C. */
function handleKeys(/** @type {DevBroker[]} */ brokers) {
    let selected = 1;
    let done = Promise.resolve();

    async function handleKey(/** @type {string} */ key) {
        selected = brokers[Number(key) - 1] ? Number(key) : selected;
        const broker = brokers[selected - 1];
        const name = `Broker ${selected} (${broker.redis.address})`;

        if (Object.hasOwn(KEYS, key)) {
            const [action, result] = KEYS[key];
            await broker[action]().then(
                () => console.log(`${name} ${result}`),
                error => console.error(`${name}: ${action} failed: ${error.message}`),
            );
        } else if (key.trim()) {
            console.log(key === String(selected) ? `${name} is selected` : HELP);
        }
    }

    return new Promise(resolve => {
        // In raw mode, Ctrl+C arrives as a keypress instead of a signal.
        process.stdin.setRawMode?.(true);
        process.stdin
            .resume()
            .on('error', () => {})
            .on('data', keys => {
                for (const key of String(keys)) {
                    if (key === 'q' || key === '\x03') {
                        return resolve(undefined);
                    }
                    done = done.then(() => handleKey(key));
                }
            });
    });
}
