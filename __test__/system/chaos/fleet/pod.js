'use strict';

const { RustUDPClusterManager } = require('../../../../index.js');
const { Calculator, CalculatorClient } = require('../../../../harness/calculator.js');
const { core } = require('../../../../harness/imqueue.js');
const { sleep } = require('../../../../harness/wait.js');
const { jobQueueOf } = require('./layout.js');
const { record } = require('./record.js');

/** The settings recommended in docs/production.md. */
const MANAGER_OPTIONS = { atLeastOnce: true, concurrency: 50, skipLateCalls: true };
const CALL_TIMEOUT_MS = 60_000;

/** One application with its own manager, and therefore its own transport and connections. */
class Pod {
    #clients = new Map();
    #name;
    #inFlightCalls = new Set();
    #options;
    /** Sends jobs and events. After `serve()`, it also reads jobs. */
    #queue;
    #sentCount = 0;
    #service;

    constructor(name, service) {
        const warn = (...parts) => record('warning', { pod: name, text: parts.join(' ') });
        const logger = { error: warn, info() {}, log() {}, warn };

        this.manager = new RustUDPClusterManager({ ...MANAGER_OPTIONS, logger });
        this.#name = name;
        this.#options = { clusterManagers: [this.manager], logger };
        this.#queue = core.default.create(jobQueueOf(service), this.#options);
        this.#service = service;
    }

    /** Starts handling the service's calls and jobs. */
    async serve() {
        const handle = async ({ id, padding, work }) => {
            record('started', { id, pod: this.#name, size: padding.length });
            await sleep(work);
            return id;
        };
        const service = Object.assign(new Calculator(this.#options, this.#service), {
            double: handle,
        });

        await Promise.all([service.start(), this.#queue.on('message', handle).start()]);
    }

    async addClient(service) {
        const options = { ...this.#options, callTimeout: CALL_TIMEOUT_MS };
        const client = new CalculatorClient(options, service, `${this.#name}-${service}`);

        this.#clients.set(service, client);
        await client.start();
        return client;
    }

    async subscribe(channel) {
        const queue = core.default.create(`${channel}Subscriber`, this.#options);

        await queue.subscribe(channel, ({ id }) => record('started', { id, pod: this.#name }));
    }

    /** Sends a `call`, `job`, `scheduled job` or `event` without waiting for the result. */
    send({ delay = 0, kind, size = 200, to, work = 0, client = this.#clients.get(to) }) {
        const id = `${this.#name}#${++this.#sentCount}`;
        const message = { id, padding: 'x'.repeat(size), work };
        const fail = error => record('rejected', { id, text: `${error.code}: ${error.message}` });

        record('sent', { delay, id, kind, size, to });
        if (kind === 'call') {
            const call = client
                .double(message)
                .then(answer => record('answered', { id, isCorrect: answer === id }), fail)
                .finally(() => this.#inFlightCalls.delete(call));

            this.#inFlightCalls.add(call);
        } else if (kind === 'event') {
            this.#queue.publish(message, to).catch(fail);
        } else {
            this.#queue.send(jobQueueOf(to), message, delay).catch(fail);
        }
    }

    /** Finishes pending work, since rpc destroys its clients as soon as it handles SIGTERM. */
    async prepareToExit() {
        await Promise.all([this.#queue.stop(), ...this.#inFlightCalls]);
        await this.manager.flush();
    }
}

exports.Pod = Pod;
