'use strict';

const { execFile } = require('node:child_process');

const { startFleet } = require('../../lib/testing/index.js');
const { freePort } = require('./ports.js');
const { LoggedProcess } = require('./logged-process.js');

const COMMAND = [process.execPath, require.resolve('../../lib/cli/index.js')];

/** Runs the CLI to completion, and resolves with `{ code, stdout, stderr }`. */
function runCli(args, { cwd, env, within = [] } = {}) {
    const [program, ...rest] = [...within, ...COMMAND, ...args];
    const options = { cwd, env: { ...process.env, ...env }, maxBuffer: 2 ** 24, timeout: 60_000 };

    return new Promise(resolve => {
        execFile(program, rest, options, (error, stdout, stderr) => {
            resolve({ code: error ? error.code : 0, stdout, stderr });
        });
    });
}

/** A long-running CLI process. Its output is collected in `lines`. */
class RunningCli extends LoggedProcess {
    constructor(args, options) {
        super([...COMMAND, ...args], options);
    }

    /** Stops the CLI gracefully so that it writes its coverage, and resolves with the exit code. */
    async close() {
        await this.stop();
        return (await this.exited).code;
    }
}

/** Runs a test against its own fleet. Anything it passes to `keep` is closed afterward. */
async function withFleet(options, test) {
    const fleet = await startFleet(options);
    const kept = [];
    const keep = resource => (kept.push(resource), resource);
    const run = (args, spawnOptions) => runCli([...args, '--port', fleet.port], spawnOptions);
    const start = (args, spawnOptions) =>
        keep(new RunningCli([...args, '--port', fleet.port], spawnOptions));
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
        await Promise.all(kept.map(resource => resource.close()));
        await fleet.stop();
    }
}

module.exports = { COMMAND, RunningCli, runCli, withFleet };
