'use strict';

const { execFileSync } = require('node:child_process');
const { join } = require('node:path');

const { TEST_OPTIONS } = require('../../../scripts/build-broker.js');
const { Program } = require('../../helpers/program.js');
const { ROOT } = require('../../helpers/run-node.js');

let built;

/** Builds the example program of crates/kubernetes, and returns its path. */
function podsProgram() {
    const args = ['build', ...TEST_OPTIONS, '--example', 'pods', '--message-format', 'json'];
    built ??= execFileSync('cargo', args, {
        cwd: ROOT,
        encoding: 'utf8',
        maxBuffer: 1 << 26,
        stdio: ['ignore', 'pipe', 'inherit'],
    })
        .trim()
        .split('\n')
        .map(line => JSON.parse(line))
        .find(({ executable, target }) => executable && target.name === 'pods').executable;
    return built;
}

/** The example program of crates/kubernetes. It follows the pods of a {@link KubernetesApi}. */
class PodWatcher {
    #program;

    /**
     * @param {KubernetesApi} api
     * @param {object} [options] - of the program; short times by default
     */
    static start(api, options = {}) {
        const all = {
            namespace: api.namespace,
            url: api.url,
            caFile: join(api.files, 'ca.crt'),
            tokenFile: join(api.files, 'token'),
            refresh: 500,
            timeout: 1000,
            watch: 1000,
            ...options,
        };
        return new PodWatcher([podsProgram(), JSON.stringify(all)], process.env);
    }

    /** Starts it as in a pod, where it has to find the API itself. */
    static startInPod(api, options = {}) {
        const line = api.inPod([podsProgram(), JSON.stringify(options)]);
        return new PodWatcher(line, { ...process.env, ...api.env });
    }

    /** Starts it where there is neither a service account nor an API. */
    static startOutside() {
        return new PodWatcher([podsProgram()], { PATH: process.env.PATH });
    }

    constructor(line, env) {
        this.#program = new Program(line, env);
    }

    get pid() {
        return this.#program.pid;
    }

    /** The addresses that it reported, one list for each change. */
    get reported() {
        return this.#program.lines.filter(isChange).map(({ addresses }) => addresses);
    }

    /** All lines of its log, each with its level. */
    get log() {
        return this.#program.lines
            .filter(isNotice)
            .map(({ level, message }) => `${level}: ${message}`);
    }

    /** Waits until the last reported list has exactly these addresses. */
    async reports(addresses, deadline) {
        const wanted = JSON.stringify(addresses);
        await this.#program.line(
            line =>
                isChange(line) &&
                JSON.stringify(line.addresses) === wanted &&
                line === this.#program.lines.findLast(isChange),
            deadline,
        );
    }

    /** Resolves with the first line of its log that matches. */
    async logged(pattern, deadline) {
        const { level, message } = await this.#program.line(
            line => isNotice(line) && pattern.test(line.message),
            deadline,
        );
        return `${level}: ${message}`;
    }

    /** Resolves once `count` lines of its log match. */
    async loggedTimes(count, pattern, deadline) {
        await this.#program.some(
            count,
            line => isNotice(line) && pattern.test(line.message),
            deadline,
        );
    }

    status() {
        return this.#program.request('status');
    }

    /** Stops the library, and starts it again in the same process. */
    restart() {
        return this.#program.request('again');
    }

    /** Lets it end. Resolves with the time that the library needed for that, in ms. */
    async end() {
        const code = await this.#program.end();
        if (code !== 0) {
            throw new Error(`it ended with ${code}`);
        }
        return this.#program.lines.at(-1).took;
    }

    kill() {
        return this.#program.kill();
    }
}

const isChange = ({ event }) => event === 'changed';
const isNotice = ({ event }) => event === 'notice';

module.exports = { PodWatcher, podsProgram };
