'use strict';

const { execFile } = require('node:child_process');
const { join } = require('node:path');

const { LoggedProcess } = require('./logged-process.js');

const COMMAND = [process.execPath, join(__dirname, '..', '..', 'cli', 'index.js')];

/**
 * Runs the command line to its end.
 *
 * @param {string[]} args
 * @param {object} [how]
 * @param {string[]} [how.command] - what runs it, with its arguments
 * @param {Record<string, string>} [how.env] - added to the environment
 * @param {string[]} [how.within] - the command that runs all this
 * @returns {Promise<{ code: number, stdout: string, stderr: string }>}
 */
function runCli(args, { command = COMMAND, env = {}, within = [] } = {}) {
    const [program, ...rest] = [...within, ...command, ...args];
    const options = { env: { ...process.env, ...env }, timeout: 20_000 };

    return new Promise(resolve => {
        execFile(program, rest, options, (error, stdout, stderr) => {
            resolve({ code: error?.code ?? 0, stdout, stderr });
        });
    });
}

/** The command line while it runs. `lines` has what it has printed. */
class RunningCli extends LoggedProcess {
    constructor(args, options) {
        super([...COMMAND, ...args], options);
    }

    /** Ends it as Ctrl+C does. Resolves with its exit code. */
    async end() {
        this.signal('SIGCONT');
        this.signal('SIGINT');
        return (await this.exited).code;
    }

    /** A process that is killed writes no coverage. */
    close() {
        return this.stop();
    }
}

module.exports = { RunningCli, runCli };
