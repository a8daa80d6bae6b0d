'use strict';

const { execFile } = require('node:child_process');

const { startFleet } = require('../../lib/testing/index.js');
const { freePort } = require('./ports.js');
const { LoggedProcess } = require('./logged-process.js');

const COMMAND = [process.execPath, require.resolve('../../lib/cli/index.js')];

/** Runs the CLI to completion, and resolves with `{ code, stdout, stderr }`. */
function runCli(args, { cwd, env, within = [] } = {}) {
    const [program, ...rest] = [...within, ...COMMAND, ...args];
    const options = {
        cwd,
        env: { ...process.env, ...env },
        // Some commands exit with 0 on SIGTERM, which would make a timeout look like a success.
        killSignal: 'SIGKILL',
        maxBuffer: 2 ** 24,
        timeout: 60_000,
    };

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

/**
 * Runs a test against its own fleet. Anything it passes to `keep` is closed afterward. `isListed`
 * passes the brokers to each command, which saves seconds of waiting for heartbeats.
 */
async function withFleet({ isListed, ...options }, test) {
    const fleet = await startFleet(options);
    const source = () =>
        isListed
            ? ['--brokers', fleet.brokers.map(({ address }) => address)]
            : ['--port', fleet.port];
    const kept = [];
    const keep = resource => (kept.push(resource), resource);
    const run = (args, spawnOptions) => runCli([...args, ...source()], spawnOptions);
    const start = (args, spawnOptions) =>
        keep(new RunningCli([...args, ...source()], spawnOptions));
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

/** Returns a function that declares tests, each with its own fleet. See `withFleet`. */
function scenarios({ declare = it.concurrent, timeout = 90_000, ...defaults } = {}) {
    return (title, test, options) =>
        declare(title, () => withFleet({ ...defaults, ...options }, test), timeout);
}

/** Matches the result of a command that wrote nothing to stderr. */
const exit = (code, pattern) => ({ code, stderr: '', stdout: expect.stringMatching(pattern) });

module.exports = { COMMAND, RunningCli, exit, runCli, scenarios, withFleet };
