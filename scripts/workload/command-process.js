'use strict';

// A child process that runs the commands of its parent, one at a time.

const { fork } = require('node:child_process');
const { once } = require('node:events');
const { basename } = require('node:path');

class CommandProcess {
    #child;
    #exited;
    #file;

    /**
     * @param {string} file - a script that calls `serveCommands`
     * @param {string[]} args
     */
    constructor(file, args) {
        this.#child = fork(file, args);
        this.#exited = once(this.#child, 'exit');
        this.#file = file;
        this.pid = this.#child.pid;
    }

    /** Resolves with the result of a command. Rejects if the process has exited. */
    async call(command, argument) {
        this.#child.send({ argument, command }, () => {});
        const [{ result }] = await this.unlessExited(once(this.#child, 'message'));

        return result;
    }

    /** Waits for a promise. Rejects if the process exits first. */
    unlessExited(promise) {
        const failed = this.#exited.then(([code, signal]) => {
            throw new Error(`${basename(this.#file)} has exited (${signal ?? code})`);
        });

        return Promise.race([promise, failed]);
    }

    /** Kills the process, as a memory limit would. */
    async close() {
        this.#child.kill('SIGKILL');
        await this.#exited;
    }
}

/** In the child: runs each command by the function of that name, and ends with the parent. */
function serveCommands(/** @type {Record<string, Function>} */ commands) {
    process.on('disconnect', () => process.exit());
    process.on('message', async ({ argument, command }) => {
        process.send({ result: await commands[command](argument) });
    });
}

module.exports = { CommandProcess, serveCommands };
