'use strict';

const { once } = require('node:events');
const { get } = require('node:http');

const { freePort } = require('./ports.js');
const { modulePath } = require('./broker.js');
const { LoggedProcess } = require('./logged-process.js');

/** An `imq-announcer` process, with helpers for querying its health port. */
class Sidecar extends LoggedProcess {
    /**
     * Resolves once the sidecar has started.
     *
     * @param {string[]} args
     * @param {object} [options]
     * @param {Record<string, string>} [options.env]
     * @param {string} [options.health] - overrides `--health-port`, which breaks `get()`
     * @param {string[]} [options.within] - a command prefix, such as `ip netns exec NAME`
     */
    static async start(args, options) {
        const healthPort = await freePort();
        const all = ['--health-port', options?.health ?? `127.0.0.1:${healthPort}`, ...args];
        const sidecar = new Sidecar(healthPort, all, options);
        await sidecar.logged(/started/);
        return sidecar;
    }

    constructor(healthPort, args, options) {
        super([modulePath('imq-announcer'), ...args], options);
        this.healthPort = healthPort;
    }

    /** Sends a GET request to the health port, and resolves with `{ status, body }`. */
    async get(path) {
        const request = get({ host: '127.0.0.1', port: this.healthPort, path, agent: false });
        const [response] = await once(request, 'response');
        let body = '';
        for await (const chunk of response.setEncoding('utf8')) {
            body += chunk;
        }
        return { status: response.statusCode, body };
    }

    /** Resolves with a metric's value, or `undefined` if it's missing. */
    async metric(name) {
        const { body } = await this.get('/metrics');
        const line = body.split('\n').find(text => text.startsWith(`imq_announcer_${name} `));
        return line && Number(line.split(' ').at(-1));
    }
}

module.exports = { Sidecar };
