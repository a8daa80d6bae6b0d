'use strict';

const { spawnSync } = require('node:child_process');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { modulePath } = require('../../../support/broker.js');

const COMMANDS = ['broadcast', 'kubernetes', 'unicast', 'drain'];

function run(args, env = {}) {
    const { status, stdout, stderr } = spawnSync(modulePath('imq-announcer'), args, {
        encoding: 'utf8',
        env: { PATH: process.env.PATH, ...env },
        timeout: 10_000,
    });
    return { status, stdout, stderr: stderr.trim() };
}

/** Runs with --print-config, and returns the settings by name. */
function config(args, env) {
    const { status, stdout, stderr } = run([...args, '--print-config'], env);
    expect({ status, stderr }).toEqual({ status: 0, stderr: '' });
    return Object.fromEntries(
        stdout
            .trim()
            .split('\n')
            .map(line => [line.slice(0, 16).trim(), line.slice(16)]),
    );
}

describe("imq-announcer's help", () => {
    it('only lists the flags that apply to each command', () => {
        const has = flag =>
            COMMANDS.filter(command => run([command, '--help']).stdout.includes(`  ${flag}`));
        expect(['--dry-run', '--selector', '--redis '].map(has)).toEqual([
            ['drain'],
            ['kubernetes'],
            COMMANDS,
        ]);
    });

    it("doesn't reveal secrets, and neither does --print-config", () => {
        const { stdout } = run(['drain', '--help'], {
            IMQ_ANNOUNCER_PASSWORD: 'hunter2',
            IMQ_ANNOUNCER_REDIS: 'redis://:hunter2@x',
            IMQ_ANNOUNCER_TLS_KEY: 'hunter2',
            IMQ_ANNOUNCER_DRAIN_TO: 'redis://:hunter2@y',
        });
        expect(stdout).not.toContain('hunter2');

        const directory = mkdtempSync(join(tmpdir(), 'imqueue-keys-'));
        const keyFile = join(directory, 'keys');
        const print = () => run(['broadcast', '--print-config', '--key-file', keyFile]);
        writeFileSync(keyFile, 'hunter2-and-the-others');
        expect(print().stdout).toMatch(`key-file        ${keyFile}\n`);
        expect(print().stdout).not.toContain('hunter2');
        writeFileSync(keyFile, 'hunter2');
        expect(print().stderr).toMatch(/line 1 must be 16 to 256 characters long/);
        expect(print().stderr).not.toContain('hunter2');
        rmSync(directory, { recursive: true });
    });

    it.each(COMMANDS)('lists an environment variable for every %s setting', command => {
        const flags = run([command, '--help'])
            .stdout.split(/\n+(?= {2,6}(?:-\w, )?--)/)
            .slice(1)
            .filter(text => !/--(dry-run|print-config|help|version)/.test(text));
        expect(flags.length).toBeGreaterThan(15);
        flags.forEach(text => expect(text).toMatch(/\[env:\s+[A-Z_]+/));
    });
});

describe("imq-announcer's settings", () => {
    it('come from flags, then non-empty variables, then defaults', () => {
        const env = {
            IMQ_ANNOUNCER_COMMAND: 'unicast',
            IMQ_ANNOUNCER_PASSWORD: 'hunter2',
            IMQ_ANNOUNCER_REDIS: 'redis://me:hunter2@cache.example.com:6390/0',
            IMQ_ANNOUNCER_STOPPING: 'yes',
            IMQ_ANNOUNCER_TO: '10.0.0.1,workers.local:7,[fd00::1]',
            REDIS_BROADCAST_INTERVAL: '2.5',
            REDIS_BROADCAST_PORT: '',
        };
        expect(config(['--interval', '3'], env)).toMatchObject({
            command: 'unicast',
            interval: '3',
            password: '***',
            port: '63000',
            redis: 'cache.example.com:6390',
            to: env.IMQ_ANNOUNCER_TO,
        });
    });

    it("keep the services' hosts apart from a drain's targets", () => {
        const env = { IMQ_ANNOUNCER_TO: 'services:1' };
        const both = { ...env, IMQ_ANNOUNCER_DRAIN_TO: 'brokers:2' };

        expect(config(['drain'], env)).not.toHaveProperty('to');
        expect(config(['drain'], both).to).toBe('brokers:2');
        expect(config(['unicast'], both).to).toBe('services:1');
    });

    it.each([
        [[], {}, /Usage: .*COMMAND/],
        [[], { IMQ_ANNOUNCER_COMMAND: 'multicast' }, /unrecognized subcommand/],
        [
            ['broadcast', '--interval', 'NaN'],
            {},
            /'<argument 3>' for '--interval.*expected seconds/,
        ],
        [
            ['broadcast'],
            { REDIS_BROADCAST_INTERVAL: '0' },
            /'<hidden>' for 'REDIS_BROADCAST_INTERVAL'/,
        ],
        [['broadcast'], { IMQ_ANNOUNCER_TLS: 'maybe' }, /for 'IMQ_ANNOUNCER_TLS'/],
        [['broadcast', '--health-port', 'x'], {}, /for '--health-port.*address:port/],
        [['broadcast', '--to', '10.0.0.1'], {}, /unexpected argument '--to'/],
        [['broadcast', '--redis', 'redis://host/3'], {}, /--redis .*only database 0.*"prefix"/],
        [['drain', '--redis', 'redis://host/3'], {}, /--redis .*only database 0.*"prefix"/],
        [['unicast', '--to', 'a;b'], {}, /--to: entry 1: .*with commas/],
        [['unicast', '--to', ','], {}, /--to: expected .* hosts/],
        [['unicast', '--to', '10.0.0.256'], {}, /--to: entry 1: expected host/],
        [['kubernetes', '--api-server', 'x'], {}, /--api-server: .*URL is not valid/],
        [['kubernetes', '--api-ca', '/x'], {}, /required.*--api-server/s],
        [['broadcast', '--redis', '/run/redis.sock'], {}, /Unix socket.*--advertise :6379/],
        [['broadcast', '--advertise', '0.0.0.0'], {}, /--advertise.*the host is not/],
        [['broadcast', '--tls-ca', '/x'], {}, /--tls-ca.*require --tls/],
        [['broadcast', '--tls', '--tls-ca', '/nowhere'], {}, /TLS: --tls-ca: No such/],
        [['broadcast', '--user', 'x'], {}, /--user: a user needs a password/],
        [['broadcast', '--password-file', '/nowhere'], {}, /--password-file: .*No such/],
        [['broadcast', '--password-file', '/dev/null'], {}, /--password-file: .*it is empty/],
        // These are reread, so a pipe would come up empty or block. Standard input is one here.
        [['broadcast', '--key-file', '/dev/stdin'], {}, /--key-file.*not a regular file/],
        [
            ['broadcast', '--tls', '--tls-ca', '/dev/stdin'],
            {},
            /--tls-ca: it is not a regular file/,
        ],
        [['drain', '--prefix', 'imq,'], {}, /--prefix.*non-empty/],
        [['drain', '--timeout', '1e99'], {}, /--timeout.*expected seconds/],
        [['drain', '--signatures', 'require'], {}, /requires --key-file/],
        [['drain'], { IMQ_FLEET_KEYFILE: '/keys' }, /unknown variable IMQ_FLEET_KEYFILE/],
        [['broadcast'], { IMQ_FLEET_KEY: 'x' }, /unknown variable IMQ_FLEET_KEY /],
    ])(
        'are rejected with a specific error for the arguments %j and environment %j',
        (args, env, message) => {
            const { status, stderr } = run(args, env);
            expect(status).toBe(2);
            expect(stderr).toMatch(message);
        },
    );

    it('are also validated with --print-config', () => {
        const { status, stderr } = run(['kubernetes', '--print-config'], { DEPLOYMENT_ENV: 'a b' });
        expect(status).toBe(2);
        expect(stderr).toMatch(/for 'DEPLOYMENT_ENV'.*valid namespace/);
    });

    it.each([
        ['SECRET'],
        ['broadcast', 'SECRET'],
        ['broadcast', '--passwd=SECRET'],
        ['broadcast', '--port', 'SECRET'],
        ['broadcast', '--key-file', 'SECRET'],
        ['broadcast', '--password-file', 'SECRET'],
        ['broadcast', '--advertise', 'user:SECRET'],
        ['broadcast', '--tls', '--tls-ca', 'SECRET'],
        ['broadcast', '--tls', '--tls-name', 'SECRET'],
        ['unicast', '--to', 'a,SECRET'],
        ['kubernetes', '--api-server', 'SECRET'],
        ['drain', '--to', 'user:SECRET'],
    ])("don't leak a misplaced secret into errors (case %#)", (...args) => {
        const { status, stderr } = run(args.map(arg => arg.replace('SECRET', 'hunter2/hunter2+=')));

        expect(status).toBe(2);
        expect(stderr).not.toContain('hunter2');
    });

    it("don't leak the password from an invalid URL", () => {
        for (const redis of ['redis://:hunter2@host:99999', 'http://me:hunter2@x']) {
            const { status, stderr } = run(['broadcast'], { IMQ_ANNOUNCER_REDIS: redis });
            expect(status).toBe(2);
            expect(stderr).toMatch(/ERROR .*IMQ_ANNOUNCER_REDIS/);
            expect(stderr).not.toContain('hunter2');
        }
    });
});
