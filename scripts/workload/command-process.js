'use strict';

// A child process that runs the commands of its parent, one at a time.

const { fork } = require('node:child_process');
const { once } = require('node:events');

class CommandProcess {
    #child;
    #exited;

    /**
     * @param {string} file - a script that calls `serveCommands`
     * @param {string[]} args
     */
    constructor(file, args) {
        this.#child = fork(file, args);
        this.#exited = once(this.#child, 'exit');
        this.pid = this.#child.pid;
    }

    /** Resolves with the result of a command. Rejects if the process has exited. */
    async call(command, argument) {
        const failed = this.#exited.then(([code, signal]) => {
            throw new Error(`a process has exited (${signal ?? code}) during "${command}"`);
        });

        this.#child.send({ argument, command }, () => {});
        const [{ result }] = await Promise.race([once(this.#child, 'message'), failed]);

        return result;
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
