'use strict';

const { once } = require('node:events');
const { createServer, request: httpRequest } = require('node:http');
const { join } = require('node:path');
const { json } = require('node:stream/consumers');

const { name } = require('../../../package.json');
const { freePort } = require('../../support/ports.js');
const { ServerProcess } = require('../../../lib/testing/server-process.js');
const { Project } = require('../../support/project.js');

/**
 * A local npm registry, made of Verdaccio and a proxy that adds the two trusted publishing routes.
 * It works with the real npm client. Instead of verifying a token signed by GitHub, the proxy takes
 * a job's identity as plain text: `OWNER/NAME WORKFLOW ENVIRONMENT`.
 */
class Registry {
    #folder = new Project();
    #proxy = createServer((request, response) => this.#answer(request, response));
    /** Maps each package name to the identity that's allowed to publish it. */
    #trusted = new Map();
    #verdaccio;
    #verdaccioPort;
    /** The token for `owner`, the user who can publish our packages. */
    token;
    url;

    /** @param {string[]} [replaced] - upstream packages to hide, so that `owner` can publish them */
    async start(replaced = []) {
        const upstream = await this.#folder.run('npm', 'config', 'get', 'registry');
        const program = await this.#folder.installTool('verdaccio@6.8.0', 'verdaccio');

        this.#verdaccioPort = await freePort();
        const config = {
            auth: { htpasswd: { file: 'htpasswd' } },
            listen: `127.0.0.1:${this.#verdaccioPort}`,
            packages: {
                // npm often rejects the unscoped Windows package's name as spam.
                [`${name}-win32-*`]: { access: '$all', publish: 'nobody' },
                [`${name}*`]: { access: '$all', publish: 'owner', unpublish: 'owner' },
                '@{owner,stranger}/*': { access: '$all', publish: 'owner' },
                ...Object.fromEntries(
                    replaced.map(it => [it, { access: '$all', publish: 'owner' }]),
                ),
                '**': { access: '$all', proxy: 'upstream' },
            },
            storage: 'storage',
            uplinks: { upstream: { url: upstream } },
        };

        this.#folder.write('config.yaml', JSON.stringify(config));
        this.#verdaccio = new ServerProcess(program, [
            '-c',
            join(this.#folder.directory, 'config.yaml'),
        ]);
        await this.#verdaccio.waitForLog(config.listen, 60_000);
        await once(this.#proxy.listen(0, '127.0.0.1'), 'listening');
        this.url = `http://127.0.0.1:${this.#proxy.address().port}/`;

        const response = await fetch(`${this.url}-/user/org.couchdb.user:owner`, {
            body: JSON.stringify({ name: 'owner', password: 'password' }),
            headers: { 'content-type': 'application/json' },
            method: 'PUT',
        });
        this.token = (await response.json()).token;
    }

    /**
     * Points a project at this registry. This replaces the developer's npm config, so that a real
     * token can't be used by accident.
     */
    connect(project, token) {
        project.write(
            'npmrc',
            token ? `${this.url.slice('http:'.length)}:_authToken=${token}` : '',
        );
        Object.assign(project.env, {
            npm_config_cache: join(project.directory, 'cache'),
            npm_config_prefer_offline: 'false',
            npm_config_registry: this.url,
            npm_config_userconfig: join(project.directory, 'npmrc'),
        });
    }

    async stop() {
        this.#proxy.close().closeAllConnections();
        await this.#verdaccio?.kill();
        this.#folder.remove();
    }

    async #answer(request, response) {
        const { headers, method, url: path } = request;
        const [, toTrust] = /^\/-\/package\/(.+)\/trust$/.exec(path) ?? [];
        const [, toPublish] = /\/oidc\/token\/exchange\/package\/(.+)$/.exec(path) ?? [];

        if (toTrust) {
            const body = await json(request);
            const { environment, repository, workflow_ref: workflow } = body[0].claims;

            this.#trusted.set(toTrust, `${repository} ${workflow.file} ${environment}`);
            response.end(JSON.stringify(body));
        } else if (
            toPublish &&
            headers.authorization === `Bearer ${this.#trusted.get(toPublish)}`
        ) {
            response.end(JSON.stringify({ token: this.token }));
        } else if (toPublish) {
            response.writeHead(404).end();
        } else {
            const options = { headers, host: '127.0.0.1', method, path, port: this.#verdaccioPort };
            const forwarded = httpRequest(options, answer =>
                answer.pipe(response.writeHead(answer.statusCode, answer.headers)),
            );

            request.pipe(forwarded.on('error', () => response.destroy()));
        }
    }
}

module.exports = { Registry };
