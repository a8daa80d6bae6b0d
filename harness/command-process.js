'use strict';

// Controls a child Node.js process over its IPC channel. The parent uses `CommandProcess`, and the
// child uses `serveCommands` and `emitEvent`.
//
//   parent to child: { type: 'call', id, command, argument } or { type: 'end' }
//   child to parent: { type: 'result', id, result } or { type: 'event', event }

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { basename } = require('node:path');

const { mustFinish } = require('./must-finish.js');
const { monotonicNow } = require('./wait.js');

/** Long enough for a child to start and emit its first event on a busy machine. */
const EVENT_TIMEOUT_MS = 10_000;

/** Sending fails once the other process is gone, which both sides detect separately. */
const ignoreSendError = () => {};

class CommandProcess {
    #callTimeout;
    #child;
    #closed;
    #exitStatus = null;
    #lastId = 0;
    #name;
    #stderr = '';
    /** Callbacks that run on every message, and when the child exits. */
    #waiters = new Set();
    /** Every event the child has emitted so far, as `{ event, at, ...details }`. */
    events = [];

    /**
     * @param {string} file - a script that calls `serveCommands`
     * @param {object} [settings] - passed to the script as JSON in `process.argv[2]`
     * @param {object} [options]
     * @param {number} [options.callTimeout] - default timeout for `call` in ms. Default: none
     * @param {Record<string, string>} [options.env] - extra environment variables
     * @param {string} [options.name] - identifies the child in errors. Default: the file name
     * @param {boolean} [options.quiet] - hides the child's output and adds its stderr to errors
     * @param {string[]} [options.within] - a command prefix, such as `ip netns exec NAME`
     */
    constructor(file, settings = {}, { callTimeout, env, name, quiet, within = [] } = {}) {
        const [command, ...args] = [...within, process.execPath, file, JSON.stringify(settings)];
        const output = quiet ? ['ignore', 'pipe'] : ['inherit', 'inherit'];

        this.#callTimeout = callTimeout;
        this.#name = name ?? basename(file);
        this.#child = spawn(command, args, {
            env: { ...process.env, ...env },
            stdio: ['ignore', ...output, 'ipc'],
        });
        this.pid = this.#child.pid;
        this.#child.stderr?.on('data', text => (this.#stderr += text));
        this.#child.on('message', message => {
            if (message.type === 'event') {
                this.events.push(message.event);
            }
            this.#waiters.forEach(check => check(message));
        });
        // Unlike 'exit', 'close' fires only after the child's last message has been delivered.
        this.#closed = once(this.#child, 'close');
        this.#child.once('close', (code, signal) => {
            this.#exitStatus = signal ?? code;
            this.#waiters.forEach(check => check());
        });
    }

    /** Runs a command in the child and resolves with its result. Calls can overlap. */
    async call(command, argument, timeout = this.#callTimeout) {
        const id = ++this.#lastId;
        const findReply = message => message?.id === id && message;

        this.#child.send({ argument, command, id, type: 'call' }, ignoreSendError);
        return (await this.#wait(`the result of ${command}`, findReply, timeout)).result;
    }

    /** Resolves with the first matching event, even if it was emitted before this call. */
    async waitForEvent(matches, timeout) {
        return (await this.waitForEvents(1, matches, timeout))[0];
    }

    /** Resolves with all matching events once there are at least `count` of them. */
    waitForEvents(count, matches, timeout = EVENT_TIMEOUT_MS) {
        const findEvents = () => {
            const found = this.events.filter(matches);
            return found.length >= count && found;
        };

        return this.#wait(`${count} matching event(s)`, findEvents, timeout);
    }

    /** Waits for a promise, but rejects if the child exits first. */
    unlessExited(promise) {
        let check;

        return new Promise((resolve, reject) => {
            check = () => this.#exitStatus !== null && reject(this.#exitError());
            promise.then(resolve, reject);
            this.#waiters.add(check);
            check();
        }).finally(() => this.#waiters.delete(check));
    }

    /** Resolves with the exit code, or null if a signal killed the child. */
    get exited() {
        return this.#closed.then(([code]) => code);
    }

    signal(name) {
        this.#child.kill(name);
    }

    /** Asks the child to shut down gracefully and resolves with its exit code. */
    async end() {
        this.#child.send({ type: 'end' }, ignoreSendError);
        return this.exited;
    }

    /** Kills the child if it is still running and waits for it to exit. */
    async kill() {
        this.signal('SIGKILL');
        await this.#closed;
    }

    /** Resolves with the first truthy result of `find`. Rejects on exit or timeout. */
    #wait(description, find, timeout) {
        let check;
        let timer;

        return new Promise((resolve, reject) => {
            check = message => {
                const found = find(message);

                if (found) {
                    resolve(found);
                } else if (this.#exitStatus !== null) {
                    reject(this.#exitError());
                }
            };
            if (timeout !== undefined) {
                const problem = `did not send ${description} within ${timeout} ms`;
                timer = setTimeout(() => reject(this.#error(problem)), timeout);
            }
            this.#waiters.add(check);
            check();
        }).finally(() => {
            clearTimeout(timer);
            this.#waiters.delete(check);
        });
    }

    #exitError() {
        return this.#error(`has exited (${this.#exitStatus})`);
    }

    #error(problem) {
        const recent = this.events.slice(-20);
        const context = recent.length > 0 ? `; last events: ${JSON.stringify(recent)}` : '';

        return new Error(`${this.#name} ${problem}${context}\n${this.#stderr}`.trimEnd());
    }
}

/**
 * Handles calls from the parent. If a command throws, the child exits with code 1.
 *
 * @param {Record<string, Function>} commands
 * @param {() => unknown} [shutDown] - runs when the parent calls `end()` or exits. It must either
 *     exit the process or release everything that keeps it alive. If it returns a promise, exiting
 *     before that settles is a failure. Default: exit immediately
 */
function serveCommands(commands, shutDown = () => process.exit()) {
    function end() {
        // Without these listeners, the IPC channel no longer keeps the process alive.
        process.off('message', onMessage).off('disconnect', end);
        mustFinish(shutDown());
    }

    async function runCommand({ argument, command, id }) {
        try {
            const result = await commands[command](argument);
            process.send({ id, result, type: 'result' }, ignoreSendError);
        } catch (error) {
            // Exit explicitly, because some children ignore uncaught exceptions.
            console.error(error);
            process.exit(1);
        }
    }

    function onMessage(message) {
        return message.type === 'end' ? end() : runCommand(message);
    }

    process.on('message', onMessage).on('disconnect', end);
    // The parent may have exited while the child was starting.
    if (!process.connected) {
        end();
    }
}

/** Sends an event to the parent, with a `monotonicNow` timestamp in `at`. */
function emitEvent(name, details) {
    const event = { event: name, at: monotonicNow(), ...details };

    process.send({ event, type: 'event' }, ignoreSendError);
}

module.exports = { CommandProcess, emitEvent, serveCommands };
