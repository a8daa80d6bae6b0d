'use strict';

const { ServerProcess } = require('../../lib/testing/server-process.js');
const { monotonicNow, waitFor } = require('../../harness/wait.js');

/** A child process whose output tests can wait for. Timestamps come from `monotonicNow`. */
class LoggedProcess extends ServerProcess {
    #times = [];
    lines = [];

    /**
     * @param {string[]} line - the command and its arguments
     * @param {object} [options]
     * @param {Record<string, string>} [options.env] - added to the environment
     * @param {string[]} [options.within] - a command prefix, such as `ip netns exec NAME`
     */
    constructor(line, { env, within = [] } = {}) {
        const [command, ...args] = [...within, ...line];

        super(command, args, env);
        this.on('line', text => {
            this.lines.push(text);
            this.#times.push(monotonicNow());
        });
    }

    /** Resolves with `{ at, text }` for the first line that matches a substring or regex. */
    async logged(pattern, timeout = 20_000) {
        const matches = line => pattern.test?.(line) ?? line.includes(pattern);
        const text = await waitFor(() => this.lines.find(matches), timeout).catch(() => {
            throw new Error(`not logged within ${timeout} ms: ${pattern}\n${this.log}`);
        });

        return { at: this.#times[this.lines.indexOf(text)], text };
    }

    /** Sends a signal, and returns the time it was sent. */
    signal(name) {
        const at = monotonicNow();
        super.signal(name);
        return at;
    }

    close() {
        return this.kill();
    }
}

exports.LoggedProcess = LoggedProcess;
