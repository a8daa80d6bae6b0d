'use strict';

// A service and a client that calls it at a given rate, each in a child process.

const { fork } = require('node:child_process');
const { once } = require('node:events');
const { rmSync } = require('node:fs');
const { join } = require('node:path');

const { reapOnExit } = require('../../lib/testing/reaper.js');
const { makeTmpdir } = require('./own-tmpdir.js');
const { waitFor } = require('./wait.js');

/** A call is in flight at a crash if it was made within this time of it, on a busy machine. */
const IN_FLIGHT_MS = 500;

/**
 * Resolves when both have started. The client makes no call until `setRate`.
 *
 * @param {object} settings
 * @param {object} [settings.manager] - options of both managers, such as `{ port: fleet.port }`
 * @param {boolean} [settings.useCoreManager] - uses the manager of @imqueue/core, as a control
 * @param {object} [settings.queue] - more options of the service and the client
 * @param {string} [settings.name] - of the service
 * @param {number} [settings.services] - how many processes the service has. Default: 1
 * @param {number} [settings.workMs] - how long the service takes for a call. Default: no time
 * @param {number} [settings.slowMs] - a later answer counts as slow. Default: 100
 * @param {{ service?: string[], client?: string[] }} [settings.within] - the command that runs
 *     each process, such as `ip netns exec NAME`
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
    /** Clients of @imqueue/rpc write files to `TMPDIR`. */
    #directory = makeTmpdir('workload');
    #cancelReaping = reapOnExit({ directory: this.#directory });

    constructor(settings) {
        this.services = Array.from(
            { length: settings.services ?? 1 },
            () => new WorkloadProcess('service', settings, this.#directory),
        );
        this.client = new WorkloadProcess('client', settings, this.#directory);
        this.processes = [...this.services, this.client];
    }

    /** Kills a process of the service. Its calls no longer count for `duplicates`. */
    killService() {
        return this.services.pop().kill();
    }

    /** Sets the calls a second. With `maxDelay`, every tenth is delayed by up to so many ms. */
    setRate(rate, { maxDelay = 0 } = {}) {
        return this.client.call('setRate', { rate, maxDelay });
    }

    /**
     * Counts since the start: `sent`, `delayed`, `answered`, `slow`, `failed` (rejected, or a wrong
     * answer) and `duplicates` (handled again). `unanswered` lists the failed and the pending calls
     * as `{ sentAt, error }`. `sentAt` is a time of `monotonicNow`.
     */
    async stats() {
        const stats = await this.client.call('stats');
        const handled = (await Promise.all(this.services.map(one => one.call('handled')))).flat();

        return { ...stats, duplicates: handled.length - new Set(handled).size };
    }

    /** Stops the calls, and waits up to `timeout` ms for pending ones. Resolves with `stats()`. */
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

/** Runs process.js. */
class WorkloadProcess {
    #child;
    #closed;
    #lastId = 0;
    #pending = new Map();
    #stderr = '';
    /** Each `add` and `remove` of our manager: `{ event, address, reason, at }`. */
    events = [];

    constructor(role, { within, ...settings }, directory) {
        const [execPath, ...execArgv] = [...(within?.[role] ?? []), process.execPath];

        this.#child = fork(join(__dirname, 'process.js'), [role, JSON.stringify(settings)], {
            env: { ...process.env, TMPDIR: directory },
            execArgv,
            execPath,
            stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
        });
        this.pid = this.#child.pid;
        this.#child.stderr.on('data', text => (this.#stderr += text));
        this.#child.on('message', ({ event, id, result }) => {
            if (event) {
                this.events.push(event);
            } else {
                this.#pending.get(id)(result);
                this.#pending.delete(id);
            }
        });
        this.#closed = once(this.#child, 'close').then(
            ([code, signal]) =>
                new Error(`the ${role} has exited (${signal ?? code})\n${this.#stderr}`),
        );
    }

    /** Runs a command. Rejects if the process has exited. */
    call(command, argument) {
        return new Promise((resolve, reject) => {
            const id = ++this.#lastId;

            this.#pending.set(id, resolve);
            this.#closed.then(reject);
            this.#child.send({ argument, command, id }, () => {});
        });
    }

    async kill() {
        this.#child.kill('SIGKILL');
        await this.#closed;
    }
}

/** How many LPUSH a broker has run since its start. At a low rate, each has one message. */
async function countMessages(broker) {
    const info = await broker.call('INFO', 'commandstats');
    return Number(/cmdstat_lpush:calls=(\d+)/.exec(info)?.[1] ?? 0);
}

/** Resolves when so many queues read from a broker. A workload has two. */
function waitForReaders(broker, count = 2, timeout = undefined) {
    const readers = async () =>
        (await broker.call('CLIENT', 'LIST')).match(/:reader:.* cmd=(b?rpop|b?lmove)/g);
    return waitFor(async () => (await readers())?.length >= count, timeout);
}

/** Whether a call may have been inside a broker that crashed at this time. */
function wasInFlight({ sentAt }, crashedAt) {
    return Math.abs(sentAt - crashedAt) < IN_FLIGHT_MS;
}

module.exports = { countMessages, startWorkload, waitForReaders, wasInFlight };
