'use strict';

const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { freePort } = require('../../../support/ports.js');
const { makeCertificates } = require('../../../support/kubernetes/certificates.js');
const { startFakeTcpServer } = require('../../../support/fake-tcp-server.js');
const { allIds, exit, fill, ids, numbers, testFleet } = require('./fleet.js');

/** Part of every password that must not leak. Percent-encoding doesn't change it. */
const SECRET = 'hunter';

// The certificate is issued to localhost.
const { authority, cert, key } = makeCertificates([]);
const directory = mkdtempSync(join(tmpdir(), 'imqueue-drain-'));

afterAll(() => rmSync(directory, { recursive: true }));

function file(name, content) {
    writeFileSync(join(directory, name), content);
    return join(directory, name);
}

/** Starts an unannounced broker whose default user has the given password. */
function listed(fleet, password, config = []) {
    return fleet.broker({
        announcer: null,
        config,
        setup: ['CONFIG', 'SET', 'requirepass', password],
    });
}

/** Returns the Redis arguments for a user with full permissions. */
const user = (name, password) => ['--user', name, 'on', `>${password}`, '~*', '+@all'];

describe('a drain with URLs as targets', () => {
    testFleet('moves messages to three brokers with different passwords', async fleet => {
        const awkward = `${SECRET},@/#?:%`;
        const common = user('common', `${SECRET}-common`);
        const limit = ['--maxmemory', '50mb'];
        const [from, ...targets] = await Promise.all([
            listed(fleet, 'admin', common),
            listed(fleet, awkward, limit),
            listed(fleet, 'admin', [...limit, ...user('me@shop', `${SECRET}-second`)]),
            listed(fleet, 'admin', [...limit, ...common]),
        ]);
        Object.assign(fleet.env, {
            IMQ_ANNOUNCER_PASSWORD: `${SECRET}-common`,
            IMQ_ANNOUNCER_DRAIN_TO: [
                `redis://:${encodeURIComponent(awkward)}@${targets[0].address}`,
                `redis://me%40shop:${SECRET}-second@${targets[1].address}/0`,
                `redis://${targets[2].address}`,
            ].join(),
            IMQ_ANNOUNCER_USER: 'common',
        });
        await fill(from, 200, { size: 50_000 });
        const results = [];

        for (const args of [['--print-config'], ['--dry-run'], []]) {
            results.push(await fleet.drain(from, ...args));
        }
        const moved = await Promise.all(targets.map(target => ids(target)));

        expect(results).toEqual(results.map(() => exit(0, targets[1].address)));
        expect(JSON.stringify(results)).not.toContain(SECRET);
        expect(moved).not.toContainEqual([]);
        expect(await allIds(targets)).toEqual(numbers(200));
    });

    testFleet('only sends each target its own credentials', async fleet => {
        const from = await listed(fleet, `${SECRET}-common`);
        const received = ['', '', ''];
        const record = index => socket =>
            socket.on('data', data => {
                received[index] += data;
                socket.write(`-ERR ${JSON.stringify(String(data))}\r\n`);
            });
        const [first, second, third] = await Promise.all(
            received.map(async (_, index) => fleet.keep(await startFakeTcpServer(record(index)))),
        );
        const to = `redis://:${SECRET}-own@${first.address},redis://nopass@${second.address},${third.address}`;

        await fill(from, 1);
        const result = await fleet.drain(from, '--password', `${SECRET}-common`, '--to', to);

        expect(result).toEqual(exit(1, `skipping ${first.address}`));
        expect(result.log).not.toContain(SECRET);
        expect(received.map(text => [...new Set(text.match(/^\w.*/gm))])).toEqual([
            ['AUTH', `${SECRET}-own`],
            ['AUTH', 'nopass'],
            ['AUTH', `${SECRET}-common`],
        ]);
    });

    testFleet('enables TLS for rediss://, but never disables it for redis://', async fleet => {
        const port = String(await freePort());
        const files = ['--tls-cert-file', file('cert', cert), '--tls-key-file', file('key', key)];
        const config = ['--tls-port', port, '--tls-auth-clients', 'no', ...files];
        const [plain, secure] = [
            await fleet.broker({ announcer: null }),
            await fleet.broker({ announcer: null, config }),
        ];
        const secureUrl = `rediss://localhost:${port}`;
        const ca = ['--tls-ca', file('ca', authority)];

        await fill(plain, 1);
        expect(await fleet.drain(plain, '--to', secureUrl, ...ca)).toEqual(exit(0));
        expect(
            await fleet.drain({ address: secureUrl }, '--to', `redis://${plain.address}`, ...ca),
        ).toEqual(exit(1, `skipping ${plain.address}`));
        expect([await ids(plain), await ids(secure)]).toEqual([[], [0]]);
    });

    testFleet('reports invalid settings without revealing passwords', async fleet => {
        for (const [line, message] of [
            ['drain --to a:1,redis://:PW@b/3', /entry 2: only database 0.*"prefix"/],
            ['drain --to redis://:PW,PW,PW@b', /entry 1: .*%2C/],
            ['drain --to rediss://b --tls-ca /no/file', /TLS: --tls-ca: No such file/],
            ['drain --to a:1 redis://:PW@b', /unexpected argument '<argument \d+>'/],
            ['drain --timeout redis://:PW@b', /invalid value '<argument \d+>'/],
            ['unicast --to redis://:PW,PW@b', /--to: entry 1: expected host/],
            ['broadcast --advertise redis://:PW@b', /--advertise .*expected host/],
        ]) {
            const [command, ...args] = line.replaceAll('PW', SECRET).split(' ');
            const process = fleet.run(command, { address: 'a:1' }, args);
            const { code } = await process.exited;

            expect({ code, log: process.lines.join('\n') }).toEqual(exit(2, message));
            expect(process.lines.join()).not.toContain(SECRET);
        }
    });
});
