'use strict';

const { execFile } = require('node:child_process');

const { startFleet } = require('../../lib/testing/index.js');
const { freePort } = require('./ports.js');
const { LoggedProcess } = require('./logged-process.js');

const COMMAND = [process.execPath, require.resolve('../../lib/cli/index.js')];

/** Runs the command line to its end, inside the command `within`. Gives `code`, `stdout` and `stderr`. */
function runCli(args, { cwd, env, within = [] } = {}) {
    const [program, ...rest] = [...within, ...COMMAND, ...args];
    const options = { cwd, env: { ...process.env, ...env }, maxBuffer: 2 ** 24, timeout: 60_000 };

    return new Promise(resolve => {
        execFile(program, rest, options, (error, stdout, stderr) => {
            resolve({ code: error ? error.code : 0, stdout, stderr });
        });
    });
}

/** The command line while it runs. `lines` has what it has printed. */
class RunningCli extends LoggedProcess {
    constructor(args, options) {
        super([...COMMAND, ...args], options);
    }

    /** Resolves with its exit code. A process that is killed would write no coverage. */
    async close() {
        await this.stop();
        return (await this.exited).code;
    }
}

/** Runs a test on a fleet of its own. What it passes to `keep` is closed afterwards. */
async function withFleet(options, test) {
    const fleet = await startFleet(options);
    const kept = [];
    const keep = thing => (kept.push(thing), thing);
    const run = (args, how) => runCli([...args, '--port', fleet.port], how);
    const start = (args, how) => keep(new RunningCli([...args, '--port', fleet.port], how));
    const serve = async (args = ['serve']) => {
        const address = `127.0.0.1:${await freePort()}`;
        const command = start([...args, '--http', address]);
        const get = async path => (await fetch(`http://${address}${path}`)).json();

        await command.logged('The dashboard is at');
        return { address, command, get, url: `http://${address}` };
    };

    try {
        return await test({ brokers: fleet.brokers, fleet, keep, run, serve, start });
    } finally {
        await Promise.all(kept.map(thing => thing.close()));
        await fleet.stop();
    }
}

module.exports = { COMMAND, RunningCli, runCli, withFleet };
