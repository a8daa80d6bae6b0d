'use strict';

const { SandboxedCli } = require('../../../support/simulated-fleet/cli.js');
const { createFakeBinding } = require('../../../support/fake-binding.js');

const run = (line, options) => new SandboxedCli(line, options).finish();
const failure = (code, pattern) => ({ code, stderr: expect.stringMatching(pattern), stdout: '' });

it.each([
    ['dead-letters --help', /default:\s+63000\).*default:\s+"imq"\).*default:\s+100\)/s],
    ['serve --help', /default:\s+127\.0\.0\.1:8080\)/],
    ['dev --help', /default:\s+3\).*default:\s+127\.0\.0\.1:63080\)/s],
])('"%s" shows the defaults', async (line, pattern) => {
    expect(await run(line)).toMatchObject({ code: 0, stdout: expect.stringMatching(pattern) });
});

// PW stands for a password in the wrong place.
it.each([
    ['requeue', /missing required argument 'queue'/],
    ['requeue REDIS://:PW\nPW@a', /invalid value in argument 2/],
    ['dead-letters a:1,rediss://:PW@a', /invalid value in argument 2/],
    ['dead-letters --limit 0', /from 1 to 10000\./],
    ['queues --port 65536', /has an invalid value\. Expected a whole number from 1 to 65535/],
    ['queues --wait 1.5', /whole number/],
    ['queues --wait 1e1', /whole number/],
    ['queues --port 65535 --wait 1 --brokers a:1,b', /entry 2 of --brokers/],
    ['serve --http redis', /HOST:PORT/],
    ['doctor --expect 0', /--expect.*invalid.*from 1/],
    ['doctor a:1 redis', /address 2 must be 'host:port'/],
    ['doctor --PW123', /unknown option in argument 2/],
    ['doctor --Password=PW', /unknown option '--Password'/],
    ['top--PW', /unknown command in argument 1/],
    ['queues --brokers redis://:PW@a/3', /--brokers.*database 0.*"prefix"/],
    ['queues --brokers redis://a?password=PW', /--brokers.*without a query/],
    ['queues --brokers redis://me:PW,PW,PW@a:1,b:1', /entry 1 of --brokers/],
    ['queues --brokers redis://:PW/PW#PW?PW@a', /entry 1 of --brokers/],
    ['queues --brokers a:1,redis://:PW@a:1', /a:1 twice/],
    ['doctor redis://:PW@PW@a:99999', /address 1 must be a URL/],
    ['doctor dns+a:1 --port 63000', /dns\+a:1 to --brokers/],
    ['queues --broker=redis://:PW@a', /unknown option '--broker'/],
    ['doctor --password=PW', /unknown option '--password'/],
    ['doctor -aPW', /unknown option in argument 2/],
    ['doctor --keyfile PW', /unknown option '--keyfile'\n.*--key-file/],
    ["doctor -----BEGIN\nPW'\nPW", /unknown option in argument 2/],
    ["queues --wait PW'\nPW", /--wait.*invalid.*whole number/],
    ['queues --brokers a:1 redis://:PW@b', /too many arguments/],
    ['queues PW\nPW. PW', /too many arguments.* but got 2\.\n/],
    ['dead-letters --brokers a:1 redis://:PW@b', /a queue name/],
    ['announce redis://:PW@a', /argument 2.*HOST:PORT/],
    ['PW', /unknown command in argument 1/],
])('%j is a usage error that reveals no password', async (line, pattern) => {
    const result = await run(line);

    expect(result).toEqual(failure(2, pattern));
    expect(result.stderr).not.toContain('PW');
});

it.each(['DISABLE_CLUSTER_MANAGER', 'IMQ_REDIS_TLS_CA_FILE'])(
    'rejects an invalid %s',
    async name => {
        expect(await run('queues', { env: { [name]: 'maybe' } })).toEqual(
            failure(2, `^error: ${name} must be`),
        );
    },
);

it.each(['queues', 'announce a:1'])(
    '"%s" exits with 2 if the addon rejects its settings',
    async line => {
        const addon = Object.assign(createFakeBinding(), { startError: new Error('no keys') });

        expect(await run(line, { addon })).toEqual(failure(2, /^error: no keys/));
    },
);

it.each([
    ['the message of a system error', { code: 'EPERM', message: 'denied' }, /^error: denied\n$/],
    ['the stack of an unexpected error', new TypeError('bug'), /^TypeError: bug\n +at /],
])('exits with 1 and prints %s', async (_, error, pattern) => {
    const createServer = () => {
        throw error;
    };

    expect(await run('serve', { modules: { 'node:http': { createServer } } })).toEqual(
        failure(1, pattern),
    );
});
