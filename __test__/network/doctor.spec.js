'use strict';

const { execFileSync } = require('node:child_process');
const { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { basename, join } = require('node:path');

const { makeCertificates } = require('../../testing/workload/kubernetes/certificates.js');
const { Broker } = require('../helpers/broker.js');
const { runCli } = require('../helpers/cli.js');
const { isAnnounced } = require('../helpers/events.js');
const { Lan, describeHosts } = require('../helpers/lan.js');
const { ROOT, builtBinding } = require('../helpers/run-node.js');
const { WallClock } = require('../helpers/wall-clock.js');

/** Settings that `doctor` does not warn about. */
const GOOD = ['--protected-mode', 'no', '--notify-keyspace-events', 'Ex', '--tcp-keepalive', '15'];

const TLS_PORT = 6400;

/** The UDP port of the good fleet. The others have the next ports. */
const GOOD_PORT = 63_100;

/** How many fleets are examined at the same time. */
const TOGETHER = 6;

/**
 * How to make each fault, by its code in `doctor`. There are options of Redis (`redis`), of its
 * announcer (`announce`), of a second announcer (`also`), of the announcer of another broker
 * (`another`), and of another program on the port (`beside`). `then` runs after all that. `doctor`
 * gets `args` and `env`.
 */
const faultsIn = directory => ({
    // This host.
    cannotListen: { env: { IMQ_FLEET_KEY_FILE: '/no/such/file' } },
    portHeld: { beside: { exclusive: true } },
    datagramsLost: { announce: { interval: 0.01 }, beside: {} },

    // Announcements.
    nothingHeard: { then: (_, port, host) => dropAnnouncements(port, host) },
    otherName: { args: ['--name', 'blue'] },
    unsigned: { env: { IMQ_FLEET_KEY_FILE: join(directory, 'keys') } },
    severalNames: { another: { name: 'blue' } },
    announcedTwice: { announce: { interval: 0.2 }, also: { interval: 0.3 } },

    // Brokers.
    wrongAddress: { announce: { host: '127.0.0.1' } },
    passwordMissing: { redis: ['--requirepass', 'secret'] },
    passwordWrong: { redis: ['--requirepass', 'secret'], env: { REDIS_PASSWORD: 'other' } },
    protected: { redis: ['--protected-mode', 'yes'] },
    refused: { redis: ['--bind', '127.0.0.1'] },
    full: { redis: ['--maxclients', '1'], then: broker => broker.call('PING') },
    timeout: { then: broker => process.kill(broker.pid, 'SIGSTOP') },
    forbidden: {
        redis: ['--requirepass', 'secret', '--user', 'app', 'on', '>secret', '~*', '+ping'],
        env: { REDIS_PASSWORD: 'secret', REDIS_USERNAME: 'app' },
    },
    cannotSave: {
        then: async broker => {
            await broker.call('CONFIG', 'SET', 'save', '1 1');
            rmSync(broker.dir, { recursive: true });
            await broker.call('BGSAVE').catch(() => {});
        },
    },
    tlsMissing: {
        announce: { port: TLS_PORT },
        redis: [
            ...['--tls-port', String(TLS_PORT), '--tls-auth-clients', 'no'],
            ...[
                '--tls-key-file',
                join(directory, 'key'),
                '--tls-cert-file',
                join(directory, 'cert'),
            ],
        ],
    },
    tlsNeedless: { env: { IMQ_REDIS_TLS: '1' } },
    cluster: { redis: ['--cluster-enabled', 'yes'] },
    replica: { redis: ['--replicaof', '10.77.0.2', '1'] },

    // Settings.
    clockSkew: { hasWrongClock: true },
    memoryFull: { redis: ['--maxmemory', '500kb'] },
    connections: { redis: ['--maxclients', '5'] },
    keyspaceEvents: { redis: ['--notify-keyspace-events', ''] },
    evictionPolicy: { redis: ['--maxmemory', '1gb', '--maxmemory-policy', 'allkeys-lru'] },
    otherDatabase: {
        then: async broker => {
            await broker.call('SELECT', 1);
            await broker.call('LPUSH', 'imq:Orders', 'x');
        },
    },
    keepalive: { redis: ['--tcp-keepalive', '300'] },
});

function dropAnnouncements(port, host) {
    const rules = [
        'add table ip imq',
        'add chain ip imq input { type filter hook input priority 0; }',
        `add rule ip imq input udp dport ${port} drop`,
    ];
    const [command, ...rest] = [...host, 'nft', rules.join('; ')];
    execFileSync(command, rest);
}

describeHosts('doctor', () => {
    const directory = mkdtempSync(join(tmpdir(), 'imqueue-doctor-'));
    const faults = faultsIn(directory);
    const examined = {};
    const things = [];
    let clock;
    let lan;

    beforeAll(async () => {
        const { cert, key } = makeCertificates(['10.77.0.2']);
        Object.entries({ cert, key, keys: 'a key that nobody else has' }).forEach(
            ([name, text]) => {
                writeFileSync(join(directory, name), text);
            },
        );
        lan = new Lan(2);
        clock = new WallClock();
        clock.step(3600);

        const waiting = Object.entries({ none: {}, ...faults }).map((entry, index) => {
            return [...entry, GOOD_PORT + index];
        });
        const work = async () => {
            while (waiting.length > 0) {
                const [code, fault, port] = waiting.shift();
                examined[code] = await examine(fault, port);
            }
        };
        await Promise.all(Array.from({ length: TOGETHER }, work));
    }, 120_000);

    afterAll(async () => {
        await Promise.all(things.map(thing => thing.close()));
        await lan?.close();
        clock?.close();
        rmSync(directory, { recursive: true });
    });

    async function start(options) {
        const broker = await Broker.start({ module: null, within: lan.within(2), ...options });
        things.push(broker);
        return broker;
    }

    /** Makes a fleet with a fault on host 2, and examines it from host 1. */
    async function examine(fault, udpPort) {
        const {
            also,
            announce,
            another,
            args = [],
            beside,
            env,
            hasWrongClock,
            redis = [],
            then,
        } = fault;
        const broker = await start({
            config: [...GOOD, ...redis],
            env: hasWrongClock ? clock.env : {},
        });
        const announcers = [{ port: broker.port, ...announce }];
        if (also) {
            announcers.push({ port: broker.port, ...also });
        }
        if (another) {
            announcers.push({ port: (await start({ config: GOOD })).port, ...another });
        }
        for (const options of announcers) {
            const usual = {
                destinations: [`10.77.0.255:${udpPort}`],
                host: '10.77.0.2',
                interval: 0.5,
            };
            const announcer = lan.run(2, 'announce-process.js', { ...usual, ...options });
            await announcer.line(isAnnounced);
        }
        if (beside) {
            const options = { port: udpPort, ...beside };
            await lan
                .run(1, 'idle-socket-process.js', options)
                .line(({ event }) => event === 'bound');
        }
        await then?.(broker, udpPort, lan.within(1));

        const line = ['doctor', '--json', '--port', String(udpPort), ...args];
        const { code, stdout } = await runCli(line, { env, within: lan.within(1) });
        return { ...JSON.parse(stdout), exitCode: code };
    }

    it('should find nothing wrong with a good fleet', () => {
        expect(examined.none).toMatchObject({ exitCode: 0, findings: [], ok: true });
    });

    it.each(Object.keys(faults))('should find %s and nothing else', code => {
        const { exitCode, findings, first, ok } = examined[code];
        expect(findings.map(finding => finding.code)).toEqual([code]);
        expect(first).toEqual(findings[0]);
        expect([ok, exitCode]).toEqual(first.level === 'error' ? [false, 1] : [true, 0]);
    });

    const findingsOf = ({ stdout }) => JSON.parse(stdout).findings.map(({ code }) => code);

    it('should say in a pod if its service account may not watch pods', async () => {
        const api = lan.run(2, 'kubernetes-api-process.js', { host: '10.77.0.2' });
        const { env } = await api.line(({ event }) => event === 'listening');
        const ask = async (...question) => (await api.ask(JSON.stringify(question))).value;
        const within = [...lan.within(1), ...(await ask('inPod', []))];
        const doctor = () => runCli(['doctor', '--json', '--port', '63000'], { env, within });

        expect(findingsOf(await doctor())).toEqual(['nothingHeard']);
        await ask('forbid', 'watch');
        expect(findingsOf(await doctor())).toEqual(['nothingHeard', 'podsForbidden']);
        await api.end();
    });

    it('should end in time although no DNS server answers', async () => {
        const port = 62_999;
        const broker = { host: 'redis.example.com', interval: 0.5, port: 6379 };
        const announcer = lan.run(2, 'announce-process.js', {
            destinations: [`10.77.0.255:${port}`],
            ...broker,
        });
        await announcer.line(isAnnounced);
        const server = lan.run(1, 'idle-socket-process.js', { port: 53 });
        await server.line(({ event }) => event === 'bound');
        const file = join(directory, 'resolv.conf');
        writeFileSync(file, 'nameserver 127.0.0.1');
        const mount = `mount --bind ${file} /etc/resolv.conf && exec "$@"`;

        const began = performance.now();
        const within = [...lan.within(1), 'sh', '-c', mount, 'sh'];
        const result = await runCli(['doctor', '--json', '--port', String(port)], { within });
        expect(findingsOf(result)).toEqual(['unknownHost']);
        expect(performance.now() - began).toBeLessThan(8_000);
    });

    it('should say if @imqueue/core is missing or too old', async () => {
        const copy = join(directory, 'copy');
        for (const part of [
            'binding.js',
            'cli',
            'index.js',
            'lib',
            'package.json',
            basename(builtBinding()),
        ]) {
            cpSync(join(ROOT, part), join(copy, part), { recursive: true });
        }
        const command = ['env', '-C', copy, process.execPath, 'cli/index.js'];
        const args = ['doctor', '--json', '--port', String(GOOD_PORT)];
        const doctor = () => runCli(args, { command, within: lan.within(1) });
        expect(findingsOf(await doctor())).toEqual(['coreMissing']);

        const core = join(copy, 'node_modules', '@imqueue', 'core');
        mkdirSync(core, { recursive: true });
        writeFileSync(join(core, 'package.json'), '{ "version": "2.0.9" }');
        symlinkSync(join(ROOT, 'node_modules', 'ioredis'), join(copy, 'node_modules', 'ioredis'));
        expect(findingsOf(await doctor())).toEqual(['coreTooOld']);
    });

    it('should end with what to do first', async () => {
        const args = ['doctor', '--port', '63000'];
        const { code, stdout } = await runCli(args, { within: lan.within(1) });
        expect(code).toBe(1);
        expect(stdout).toMatch(/\[nothingHeard\]/);
        expect(stdout).toMatch(/\n\nDo this first: .*unicast --to 10\.77\.0\.1\n$/);
    });
});
