'use strict';

// A service and a client that calls it at a given rate, each in a child process.

const { rmSync } = require('node:fs');

const { reapOnExit } = require('../lib/testing/reaper.js');
const { CommandProcess } = require('./command-process.js');
const { makeTmpdir } = require('./own-tmpdir.js');
const { waitFor } = require('./wait.js');

/** Calls made this close to a crash count as in flight. The margin allows for a busy machine. */
const IN_FLIGHT_MS = 500;

/**
 * Resolves once every process has started. The client stays idle until you call `setRate`.
 *
 * @param {object} settings
 * @param {object} [settings.manager] - options for every manager, such as `{ port: fleet.port }`
 * @param {boolean} [settings.useCoreManager] - uses core's own manager, as a control
 * @param {object} [settings.queue] - extra options for the service and the client
 * @param {string} [settings.name] - the service's name
 * @param {number} [settings.services] - the number of service processes. Default: 1
 * @param {number} [settings.workMs] - how long each call takes to handle. Default: 0
 * @param {number} [settings.slowMs] - calls that take longer than this count as slow. Default: 100
 * @param {{ service?: string[], client?: string[] }} [settings.within] - a command prefix for each
 *     role, such as `ip netns exec NAME`
 */
async function startWorkload(settings) {
    const workload = new Workload(settings);

    try {
        await Promise.all(workload.processes.map(child => child.call('start')));
    } catch (error) {
        await workload.close();
        throw error;
    }
    return workload;
}

class Workload {
    /** rpc clients write files to `TMPDIR`. */
    #directory = makeTmpdir('workload');
    #cancelReaping = reapOnExit({ directory: this.#directory });
    #settings;

    constructor(settings) {
        this.#settings = settings;
        this.services = Array.from({ length: settings.services ?? 1 }, () =>
            startProcess('service', settings, this.#directory),
        );
        this.client = startProcess('client', settings, this.#directory);
        this.processes = [...this.services, this.client];
    }

    /** Kills one service process. The calls it handled no longer count toward `duplicates`. */
    killService() {
        return this.services.pop().kill();
    }

    /** Deploys: starts a new service process, and then sends SIGTERM to the oldest one. */
    async replaceService() {
        const service = startProcess('service', this.#settings, this.#directory);

        this.processes.push(service);
        this.services.push(service);
        await service.call('start');
        this.services.shift().signal('SIGTERM');
    }

    /** Sets the calls per second. Every tenth call is delayed by up to `maxDelay` ms. */
    setRate(rate, { maxDelay = 0 } = {}) {
        return this.client.call('setRate', { rate, maxDelay });
    }

    /**
     * Resolves with the totals so far: `sent`, `delayed`, `answered`, `slow`, `failed` (rejected or
     * answered incorrectly) and `duplicates`. `unanswered` lists the failed and pending calls as
     * `{ sentAt, error }`, where `sentAt` is a `monotonicNow` timestamp.
     */
    async stats() {
        const stats = await this.client.call('stats');
        const handled = (await Promise.all(this.services.map(one => one.call('handled')))).flat();

        return { ...stats, duplicates: handled.length - new Set(handled).size };
    }

    /** Stops making calls, waits up to `timeout` ms for replies, and resolves with `stats()`. */
    async finish(timeout = 3000) {
        await this.client.call('finish', timeout);
        return this.stats();
    }

    async close() {
        await Promise.all(this.processes.map(child => child.kill()));
        rmSync(this.#directory, { force: true, recursive: true });
        this.#cancelReaping();
    }
}

/** Starts process.js, which emits each `add` and `remove` as `{ event, address, reason, at }`. */
function startProcess(role, { within, ...settings }, directory) {
    const options = {
        env: { TMPDIR: directory },
        name: `the ${role}`,
        quiet: true,
        within: within?.[role],
    };

    return new CommandProcess(require.resolve('./process.js'), { ...settings, role }, options);
}

/** Waits until at least `count` queues are reading from a broker. A default workload has two. */
function waitForReaders(broker, count = 2, timeout = undefined) {
    const readers = async () =>
        (await broker.call('CLIENT', 'LIST')).match(/:reader:.* cmd=(b?rpop|b?lmove|blmpop)/g);
    return waitFor(async () => (await readers())?.length >= count, timeout);
}

/** Whether a call may have been in flight when a broker crashed at `crashedAt`. */
function wasInFlight({ sentAt }, crashedAt) {
    return Math.abs(sentAt - crashedAt) < IN_FLIGHT_MS;
}

module.exports = { startWorkload, waitForReaders, wasInFlight };
