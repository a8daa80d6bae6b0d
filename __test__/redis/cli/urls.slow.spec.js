'use strict';

const { once } = require('node:events');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { createServer } = require('node:tls');

const { encode } = require('../../../lib/queue/packet.js');
const { freePort } = require('../../support/ports.js');
const { makeCertificates } = require('../../support/kubernetes/certificates.js');
const { waitFor } = require('../../../harness/wait.js');
const { RunningCli, exit, runCli, scenarios } = require('../../support/cli.js');
const { startFakeTcpServer } = require('../../support/fake-tcp-server.js');

/** Every password in this file contains this string, even after percent-encoding. */
const SECRET = 'hunter';
const COMMON = { REDIS_USERNAME: 'common', REDIS_PASSWORD: `${SECRET}-common` };

// The certificate is issued for localhost.
const { authority, cert, key } = makeCertificates([]);
const directory = mkdtempSync(join(tmpdir(), 'imqueue-urls-'));

const scenario = scenarios({ brokers: 0 });

afterAll(() => rmSync(directory, { recursive: true }));

function file(name, text) {
    writeFileSync(join(directory, name), text);
    return join(directory, name);
}

/** Runs the CLI and asserts that it doesn't print a password. */
async function run(args, env = COMMON) {
    const result = await runCli(args, { env });

    expect(result.stdout + result.stderr).not.toContain(SECRET);
    return result;
}

/** Starts three brokers with different credentials. The last one uses `COMMON`. */
async function startBrokers({ fleet }) {
    const awkward = `${SECRET},@/#?:%`;
    const start = (password, user = '') => {
        const args = [
            '--requirepass',
            password,
            ...(user ? `--user ${user} ~* &* +@all`.split(' ') : []),
        ];
        return fleet.add({ announce: false, args });
    };
    const brokers = await Promise.all([
        start(awkward),
        start('admin', `me@shop on >${SECRET}-second`),
        start('admin', `common on >${COMMON.REDIS_PASSWORD}`),
    ]);
    const list = [
        `redis://:${encodeURIComponent(awkward)}@${brokers[0].address}`,
        `redis://me%40shop:${SECRET}-second@${brokers[1].address}/0`,
        `redis://${brokers[2].address}`,
    ];
    return { brokers, list };
}

scenario('doctor authenticates to three brokers with different passwords', async world => {
    const { brokers, list } = await startBrokers(world);
    const shown = brokers.map(({ address }) => `redis://${address}`).join(', ');
    const results = await Promise.all([
        run(['doctor', '--brokers', list]),
        run(['doctor'], { ...COMMON, REDIS_CLUSTER: `${list}` }),
        run(['doctor', ...list]),
    ]);

    expect(results).toMatchObject(
        ['--brokers', 'REDIS_CLUSTER', 'the arguments'].map(origin =>
            exit(0, `^Brokers from ${origin}: ${shown}\n[^]*3 brokers found\n✓ messages`),
        ),
    );
});

scenario('counts, lists and requeues across brokers with different passwords', async world => {
    const { brokers, list } = await startBrokers(world);
    const letter = encode({ id: 'a', message: {}, from: 'Shop' }, {});
    const runOnAll = (...args) => run([...args, '--brokers', list]);

    await Promise.all(
        brokers.map(broker => broker.call('LPUSH', 'imq:Orders:dead-letters', letter)),
    );
    expect(await runOnAll('dead-letters')).toMatchObject(exit(0, '3 dead letters on 3 brokers'));
    expect(await runOnAll('requeue', 'Orders')).toMatchObject(exit(0, '3 messages on 3 brokers'));
    expect(JSON.parse((await runOnAll('queues', '--json')).stdout).queues).toMatchObject([
        { dead: 0, name: 'Orders', waiting: 3 },
    ]);
    expect(JSON.parse((await runOnAll('brokers', '--json')).stdout).brokers).toMatchObject(
        brokers.map(() => ({ isUsable: true })),
    );
});

scenario('serve never reveals a password, even one that a broker rejects', async world => {
    const { brokers, list } = await startBrokers(world);
    const http = `127.0.0.1:${await freePort()}`;
    const get = async path => (await fetch(`http://${http}${path}`)).text();
    const wrongList = list.with(1, `redis://:${SECRET}-wrong@${brokers[1].address}`);
    const serve = world.keep(
        new RunningCli(['serve', '--http', http, '--brokers', wrongList], { env: COMMON }),
    );

    await serve.logged('The dashboard is at');
    await waitFor(async () => /imqueue_fleet_usable_brokers 2/.test(await get('/metrics')));
    await waitFor(async () => /passwordWrong/.test(await get('/fleet.json')));
    const pages = await Promise.all(
        ['/', '/metrics', '/fleet.json', '/queues.json?queue=A'].map(get),
    );

    expect([...pages, ...serve.lines].join()).not.toContain(SECRET);
});

scenario('sends each broker only its own credentials', async ({ keep }) => {
    const received = ['', '', ''];
    const [first, second, third] = await Promise.all(
        received.map((_, index) =>
            startFakeTcpServer(socket =>
                socket.on('data', data => {
                    received[index] += data;
                    socket.write('-WRONGPASS\r\n');
                }),
            ).then(keep),
        ),
    );

    await run([
        'doctor',
        `redis://:${SECRET}-own@${first.address}`,
        `redis://nopass@${second.address}`,
        third.address,
    ]);
    expect(received.map(text => [...new Set(text.match(/^[a-z].*/gm))])).toEqual([
        ['auth', `${SECRET}-own`],
        ['auth', 'nopass'],
        ['auth', 'common', COMMON.REDIS_PASSWORD],
    ]);
});

scenario('turns TLS on for rediss://, but never off for redis://', async ({ fleet }) => {
    const port = String(await freePort());
    const files = ['--tls-cert-file', file('cert', cert), '--tls-key-file', file('key', key)];
    const args = [
        '--tls-port',
        port,
        '--tls-auth-clients',
        'no',
        '--requirepass',
        SECRET,
        ...files,
    ];
    const { address } = await fleet.add({ announce: false, args });
    const [secure, plain] = [`:${SECRET}@localhost:${port}`, `:${SECRET}@${address}`];
    const ca = file('ca', authority);
    const cases = [
        [[`rediss://${secure}`, `redis://${plain}`], { NODE_EXTRA_CA_CERTS: ca }],
        [[`rediss://${secure}`], { IMQ_REDIS_TLS_CA_FILE: ca }],
        [[`redis://${secure}`], { IMQ_REDIS_TLS_CA_FILE: ca }],
        [[`redis://${plain}`], { IMQ_REDIS_TLS_CA_FILE: ca }, 'tlsNeedless'],
        [[`rediss://${plain}`], {}, 'tlsNeedless'],
        [[`rediss://${secure}`], {}, 'tls'],
        [[`redis://${secure}`], {}, 'tlsMissing'],
    ];

    for (const [list, env, code] of cases) {
        const { findings } = JSON.parse((await run(['doctor', '--json', ...list], env)).stdout);
        const errors = findings.filter(({ level }) => level === 'error');

        expect({ list, codes: errors.map(error => error.code) }).toEqual({
            list,
            codes: code ? [code] : [],
        });
    }
});

scenario('sends the hostname in the TLS handshake, as services do', async ({ keep }) => {
    const names = new Set();
    const SNICallback = (name, done) => done(new Error(`${names.add(name).size} names`));
    const server = keep(createServer({ cert, key, SNICallback }).listen(0, '127.0.0.1'));

    await once(server, 'listening');
    await run(['brokers', '--brokers', `rediss://localhost:${server.address().port}`]);
    expect([...names]).toEqual(['localhost']);
});

scenario("doesn't echo an unrecognized value, which could be a password", async ({ fleet }) => {
    const broker = await fleet.add();
    const list = ['--brokers', broker.address];

    await broker.call('LPUSH', 'imq:Orders:dead-letters', 'x');
    expect(
        await Promise.all([
            run(['requeue', SECRET, ...list], {}),
            run(['requeue', 'Orders', '--id', SECRET, ...list], {}),
            run(['doctor', '--name', SECRET, '--wait', 4, '--port', fleet.port], {}),
            run(['queues'], { DISABLE_CLUSTER_MANAGER: SECRET }),
        ]),
    ).toMatchObject([{ code: 1 }, { code: 1 }, { code: 1 }, { code: 2 }]);
});
