'use strict';

const { execFileSync, spawn } = require('node:child_process');
const { once } = require('node:events');
const { join } = require('node:path');

const { sleep } = require('../../../testing/workload/wait.js');
const { Program } = require('../../helpers/program.js');
const { ROOT } = require('../../helpers/run-node.js');
const { LOOPBACK, LOOPBACK_BROADCAST, Receiver, freePort } = require('../../helpers/udp.js');

/** The flood invents no brokers at this address. */
const REAL_HOST = '192.168.0.1';
const REAL_PORT = 6379;
const REAL_ID = 'real';
const REAL_NAME = 'real-broker';

const WAYS = { unicast: LOOPBACK, broadcast: LOOPBACK_BROADCAST };

/** How long it may take until the invented brokers have timed out. */
const CALM_MS = 30_000;
const LOOK_MS = 50;

/** In this time, the manager reads all datagrams, and the system's counter of dropped ones. */
const SETTLE_MS = 5000;

/** A manager that is flooded while real brokers announce themselves. */
class FloodTest {
    #announcers;
    #brokers;
    /** Another listener on the port. Without one, the manager relays no unicasts. */
    #neighbour = new Receiver();
    #port;
    #victim;

    /**
     * Starts the manager and the brokers.
     *
     * @param {object} settings
     * @param {number} settings.brokers - how many real ones
     * @param {object} [settings.options] - of the manager
     */
    static async begin({ brokers, options }) {
        buildFlood();
        const floodTest = new FloodTest(brokers, await freePort());
        try {
            await floodTest.#begin(options);
        } catch (error) {
            await floodTest.end();
            throw error;
        }
        return floodTest;
    }

    constructor(brokers, port) {
        this.#brokers = brokers;
        this.#port = port;
    }

    async #begin(options) {
        await this.#neighbour.bind(this.#port, LOOPBACK_BROADCAST);
        const settings = { port: this.#port, realHost: REAL_HOST, realName: REAL_NAME, ...options };

        this.#victim = Program.start('flooded-process.js', settings);
        await this.#victim.line(({ event }) => event === 'listening');
        this.#announcers = Program.start('announce-process.js', {
            brokers: this.#brokers,
            destinations: [`${WAYS.broadcast}:${this.#port}`],
            host: REAL_HOST,
            id: REAL_ID,
            name: REAL_NAME,
            port: REAL_PORT,
        });
        await this.#announcers.line(({ event }) => event === 'announced');
        await this.calm();
    }

    /**
     * Floods the manager. Resolves with what happened meanwhile and afterwards.
     *
     * @param {object} flood
     * @param {string} flood.kind - a key of `FLOODS`
     * @param {string} flood.way - `unicast`, which is relayed, or `broadcast`
     * @param {number} flood.rate - datagrams a second
     * @param {number} flood.seconds
     */
    async flood({ kind, way, rate, seconds }) {
        const start = performance.now();
        const before = await this.#victim.ask('begin');
        const sent = await send(kind, `${WAYS[way]}:${this.#port}`, rate, seconds, this.#names());
        const during = await this.#victim.ask('measure');
        const account = async () => {
            const after = await this.#victim.ask('measure');
            const announced = (this.#brokers * (performance.now() - start)) / 1000;
            const stats = difference(after.stats, before.stats);
            return { ...after, stats, missing: missing(stats, sent.sent + announced) };
        };
        const { lines, lost, missing: left, stats } = await this.#settled(account);

        return {
            kind,
            way,
            seconds: sent.seconds,
            sent: sent.sent,
            failed: sent.failed,
            rate: sent.sent / sent.seconds,
            cpu: difference(during.cpu, before.cpu),
            delay: during.delay,
            events: during.events,
            lines,
            lost,
            memory: during.peak,
            missing: left,
            stats,
        };
    }

    /** Measures the manager while it hears only the real brokers. */
    async idle(seconds) {
        await this.#victim.ask('begin');
        await sleep(seconds * 1000);
        const { delay, peak } = await this.#victim.ask('measure');
        return { delay, memory: peak };
    }

    /** Waits until only the real brokers are known. Resolves with their number, by three counts. */
    async calm() {
        const end = Date.now() + CALM_MS;
        for (;;) {
            const { real, all } = await this.#victim.ask('count');
            if (real === this.#brokers && all === this.#brokers) {
                const { events, servers, cluster } = await this.#victim.ask('compare');
                return { events, servers, cluster };
            }
            if (Date.now() > end) {
                throw new Error(`invented brokers are left: ${real} real brokers, ${all} in all`);
            }
            await sleep(LOOK_MS);
        }
    }

    /** Kills all processes. */
    async end() {
        this.#neighbour.close();
        await Promise.all([this.#victim?.kill(), this.#announcers?.kill()]);
    }

    /** Lets all processes end by themselves. Resolves with the exit code of the manager. */
    async finish() {
        await this.#announcers.end();
        return this.#victim.end();
    }

    /** Resolves once all datagrams are counted, or after `SETTLE_MS`. */
    async #settled(account) {
        const end = Date.now() + SETTLE_MS;
        for (;;) {
            const result = await account();
            if (Math.abs(result.missing) <= this.tolerance || Date.now() > end) {
                return result;
            }
            await sleep(LOOK_MS);
        }
    }

    /** The number of real announcements is only estimated: one a second for each broker. */
    get tolerance() {
        return 3 * this.#brokers;
    }

    #names() {
        return Array.from(
            { length: this.#brokers },
            (_, number) => `${REAL_ID}-${number}@${REAL_HOST}:${REAL_PORT + number}`,
        );
    }
}

/** Node.js itself cannot send that fast. */
function buildFlood() {
    const args = ['build', '--quiet', '--locked', '-p', 'imqueue-udp-net', '--example', 'flood'];
    execFileSync('cargo', args, { cwd: ROOT, stdio: 'inherit' });
}

async function send(kind, target, rate, seconds, names) {
    const program = join(ROOT, 'target', 'debug', 'examples', 'flood');
    const child = spawn(program, [kind, target, rate, seconds, ...names].map(String), {
        stdio: ['ignore', 'pipe', 'inherit'],
    });
    let output = '';
    child.stdout.on('data', chunk => {
        output += chunk;
    });
    await once(child, 'close');
    return JSON.parse(output);
}

/** How many of the received datagrams are in no counter. Relayed ones are received again. */
function missing({ datagrams, kernelDrops, relayed, relayEchoes }, came) {
    return Math.round(came + relayed - datagrams - kernelDrops - relayEchoes);
}

/** What was counted between two snapshots. */
function difference(after, before) {
    return Object.fromEntries(
        Object.entries(after).map(([name, value]) => [
            name,
            typeof value === 'object' ? difference(value, before[name]) : value - before[name],
        ]),
    );
}

exports.FloodTest = FloodTest;
