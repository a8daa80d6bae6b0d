'use strict';

const { once } = require('node:events');
const { get } = require('node:http');

const { freePort } = require('./ports.js');
const { modulePath } = require('./broker.js');
const { LoggedProcess } = require('./logged-process.js');

/** A running `imq-announcer`, with its health port. */
class Sidecar extends LoggedProcess {
    /**
     * Resolves once it runs.
     *
     * @param {string[]} args
     * @param {object} [options]
     * @param {Record<string, string>} [options.env]
     * @param {string} [options.health] - another value of `--health-port`. `get` does not use it
     * @param {string[]} [options.within] - the command that runs it, with its arguments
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

    /** Sends a request to its health port. Resolves with `{ status, body }`. */
    async get(path) {
        const request = get({ host: '127.0.0.1', port: this.healthPort, path, agent: false });
        const [response] = await once(request, 'response');
        let body = '';
        for await (const chunk of response.setEncoding('utf8')) {
            body += chunk;
        }
        return { status: response.statusCode, body };
    }

    /** The value of one of its metrics, undefined where there is none. */
    async metric(name) {
        const { body } = await this.get('/metrics');
        const line = body.split('\n').find(text => text.startsWith(`imq_announcer_${name} `));
        return line && Number(line.split(' ').at(-1));
    }
}

module.exports = { Sidecar };
