'use strict';

// `doctor` must pass if and only if a service can connect.

const { mkdtempSync, readFileSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { freePort } = require('../../support/ports.js');
const { RunningCli, runCli, withFleet } = require('../../support/cli.js');
const { makeCertificates } = require('../../support/kubernetes/certificates.js');
const { runNode } = require('../../support/run-node.js');
const { waitFor } = require('../../../harness/wait.js');

const directory = mkdtempSync(join(tmpdir(), 'imqueue-tls-'));

/** A service that sends itself a message and exits with 0 if it arrives. */
const SERVICE = `
    const { RustUDPClusterManager } = require(${JSON.stringify(require.resolve('../../../index.js'))});
    const { core } = require(${JSON.stringify(require.resolve('../../../harness/imqueue.js'))});
    const manager = new RustUDPClusterManager({ brokers: [process.env.REDIS_CLUSTER] });
    const queue = new core.ClusteredRedisQueue('Work', { clusterManagers: [manager] });

    require('node:diagnostics_channel').subscribe('imqueue-udp-cluster:log', ({ code }) => code === 'connectionFailed' && process.exit(1));
    process.exitCode = 2;
    queue.on('message', () => process.exit(0)).send('Work', {});`;

afterAll(() => rmSync(directory, { recursive: true }));

/** Starts Redis with TLS, and returns its address and the path to its CA certificate. */
async function startBroker(fleet, options) {
    const port = String(await freePort());
    const { authority, cert, key } = makeCertificates([], options);
    const file = (name, text) => {
        writeFileSync(join(directory, port + name), text);
        return join(directory, port + name);
    };
    const files = ['--tls-cert-file', file('cert', cert), '--tls-key-file', file('key', key)];

    await fleet.add({
        announce: false,
        args: ['--tls-port', port, '--tls-auth-clients', 'no', ...files],
    });
    return { address: `localhost:${port}`, ca: file('ca', authority) };
}

const WORKS = undefined;

it.concurrent.each(
    [
        ['an unknown CA', () => ({}), /NODE_EXTRA_CA_CERTS/],
        ['NODE_EXTRA_CA_CERTS', ca => ({ NODE_EXTRA_CA_CERTS: ca }), WORKS],
        ['IMQ_REDIS_TLS_CA_FILE', ca => ({ IMQ_REDIS_TLS_CA_FILE: ca }), WORKS],
        [
            'IMQ_REDIS_TLS_CA_FILE and redis://',
            ca => ({ IMQ_REDIS_TLS_CA_FILE: ca }),
            WORKS,
            { scheme: 'redis' },
        ],
        [
            'IMQ_REDIS_TLS_REJECT_UNAUTHORIZED',
            () => ({ IMQ_REDIS_TLS_REJECT_UNAUTHORIZED: '0' }),
            WORKS,
        ],
        [
            'NODE_TLS_REJECT_UNAUTHORIZED',
            () => ({ IMQ_REDIS_TLS: '1', NODE_TLS_REJECT_UNAUTHORIZED: '0' }),
            WORKS,
        ],
        [
            'the wrong server name',
            ca => ({ IMQ_REDIS_TLS_SERVERNAME: 'other', NODE_EXTRA_CA_CERTS: ca }),
            /altnames/,
        ],
        [
            'only a common name',
            ca => ({ NODE_EXTRA_CA_CERTS: ca }),
            /but a service .*no subject alternative name/,
            { hasOnlyCommonName: true },
        ],
    ].map(([name, variables, problem, options = {}]) => ({ name, options, problem, variables })),
)(
    'doctor and a service agree on whether TLS works with $name',
    ({ options: { scheme = 'rediss', ...options }, problem, variables }) =>
        withFleet({ brokers: 0 }, async ({ fleet }) => {
            const { address, ca } = await startBroker(fleet, options);
            const env = { ...variables(ca), REDIS_CLUSTER: `${scheme}://${address}` };
            const doctor = await runCli(['doctor'], { env });
            const service = await runNode(['--eval', SERVICE], { env, timeout: 30_000 });

            expect(doctor).toMatchObject({
                code: problem ? 1 : 0,
                stdout: expect.stringMatching(problem ?? /No errors/),
            });
            expect(service).toMatchObject({ code: doctor.code });
        }),
    60_000,
);

it('serve picks up a renewed CA file, but ignores a half-written one', () =>
    withFleet({ brokers: 0 }, async ({ fleet, keep }) => {
        const { address, ca } = await startBroker(fleet);
        const [current, http] = [readFileSync(ca, 'utf8'), `127.0.0.1:${await freePort()}`];
        const env = { IMQ_REDIS_TLS_CA_FILE: ca, REDIS_CLUSTER: `rediss://${address}` };
        const status = async () => (await fetch(`http://${http}/queues.json?queue=A`)).status;

        writeFileSync(ca, makeCertificates([]).authority);
        const serve = keep(new RunningCli(['serve', '--http', http], { env }));

        await serve.logged('The dashboard is at');
        writeFileSync(ca, current.slice(0, 300));
        await serve.logged('keeping the previous TLS files');
        expect(await status()).toBe(503);
        writeFileSync(ca, current);
        await waitFor(async () => (await status()) === 200, 20_000);
    }));
