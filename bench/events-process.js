'use strict';

// A publisher or a subscriber, started by events.js.

const { serveCommands } = require('../harness/command-process.js');
const { times } = require('../harness/helpers.js');
const { core } = require('../harness/imqueue.js');
const { queueOptions } = require('../harness/queue-options.js');
const { monotonicNow, sleep } = require('../harness/wait.js');
const nats = require('./peers/nats.js');

/** @typedef {{ number: number, text: string }} Event */

/**
 * @typedef {object} Client
 * @property {(event: Event) => Promise<unknown>} publish - resolves once a broker has confirmed it
 * @property {(handler: (event: Event) => void) => Promise<unknown>} subscribe
 */

const CHANNEL = 'News';
const { ports, system } = JSON.parse(process.argv[2]);
let received = 0;

/** @type {() => Promise<Client>} */
async function connectToNats() {
    const connection = await nats.connect(ports[0]);

    return {
        publish(event) {
            connection.publish(CHANNEL, JSON.stringify(event));
            return connection.flush();
        },
        subscribe(handler) {
            connection.subscribe(CHANNEL, { callback: (_, event) => handler(event.json()) });
            return connection.flush();
        },
    };
}

/** @type {() => Promise<Client>} */
async function connectToRedis() {
    const brokers = ports.map((/** @type {number} */ port) => ({ host: '127.0.0.1', port }));
    const options = queueOptions(system === 'ours' ? { manager: {} } : {}, brokers);
    const queue = await new core.ClusteredRedisQueue(`Process${process.pid}`, options).start();

    return {
        publish: event => queue.publish(event, CHANNEL),
        subscribe: handler => queue.subscribe(CHANNEL, handler),
    };
}

const connect = system === 'nats' ? connectToNats : connectToRedis;

serveCommands({
    async subscribe() {
        const seen = new Set();
        const { subscribe } = await connect();

        // Before 3.9, core delivers one copy per broker. Since then, it delivers them out of order.
        await subscribe(({ number }) => (received = seen.add(number).size));
    },

    /** Resolves with the events received per second. */
    async measure(/** @type {number} */ ms) {
        const [startedAt, before] = [monotonicNow(), received];

        await sleep(ms);
        return (1000 * (received - before)) / (monotonicNow() - startedAt);
    },

    /** Publishes until the process is killed. */
    async startPublishing(/** @type {{ bytes: number, inFlight: number }} */ { bytes, inFlight }) {
        const { publish } = await connect();
        const text = 'x'.repeat(bytes);
        let number = 0;

        times(inFlight, async () => {
            while (process.connected) {
                await publish({ number: ++number, text });
            }
        });
    },
});
