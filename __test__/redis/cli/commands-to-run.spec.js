'use strict';

// The commands that the dashboard and `doctor` suggest for dead letters.

const { execFileSync } = require('node:child_process');
const { mkdtempSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join, relative } = require('node:path');

const { push, simulate } = require('../../support/simulated-fleet/index.js');

const FILE = join(mkdtempSync(join(tmpdir(), 'commands-')), 'password');

writeFileSync(FILE, 'secret');

async function suggest(queue, args = '', env = {}, broker = {}) {
    const fleet = await simulate({ data: [push(1, `imq:${queue}:dead-letters`)], ...broker });

    fleet.addon.readPasswordFile = () => 'secret';
    await fleet.serve(args, { env });
    return (await fleet.after(0)).problems.find(({ code }) => code === 'deadLetters');
}

it.each([
    "it's",
    'a  "b"',
    '$HOME `id` $(id); *',
    '~',
    '#',
    'é\\',
    "a\n\u202e\u00a0'1\\!\n",
    '--all',
])('passes the name %j through a shell unchanged', async queue => {
    const { commands } = await suggest(queue);
    const script = `npx() { shift 2; printf '%s\\0' "$@"; }; ${commands[2]}`;
    const words = execFileSync('bash', ['-c', script], { encoding: 'utf8' }).split('\0');

    expect(commands.join()).not.toMatch(/\p{C}|\u00a0/u);
    expect(words.slice(0, -1)).toEqual(
        queue.startsWith('-')
            ? ['discard', '--all', '--brokers', 'a:1', '--', queue]
            : ['discard', queue, '--all', '--brokers', 'a:1'],
    );
});

it('suggests nothing for a name that no argument can hold', async () => {
    expect((await suggest('Q\0R')).commands).toEqual([]);
});

const ANNOUNCED = { heartbeat: {} };

it.each(
    [
        ['', {}, 'Q', undefined, ANNOUNCED],
        ['--port 9 --name blue', {}, 'Q --port 9 --name blue', undefined, ANNOUNCED],
        ['--port 63000', {}, 'Q --brokers a:1 --port 63000'],
        [
            '--prefix {i}',
            {},
            "imq:Q --brokers a:1 --prefix '{i}'",
            undefined,
            {
                replies: {
                    LINDEX: () =>
                        '{"id":"0b9e7c52-3f41-4d6a-9c1e-5a7d2e8f4b60","from":"","message":1}',
                },
            },
        ],
        ['--tls', {}, 'Q --brokers a:1 --tls', undefined, { usesTls: true }],
        [
            `--username u --password-file ${relative('.', FILE)}`,
            {},
            `Q --brokers a:1 --username u --password-file ${FILE}`,
        ],
        ['', { REDIS_PASSWORD: 'secret' }, 'Q --brokers a:1', 'REDIS_PASSWORD'],
        [
            '--brokers redis://u:secret@a:1',
            {},
            'Q --brokers redis://a:1 --username u',
            'REDIS_PASSWORD',
        ],
        ['', { REDIS_CLUSTER: 'redis://:secret@a:1' }, 'Q', "the brokers' URLs in REDIS_CLUSTER"],
        ['--brokers redis://:secret@a:1,b:1', {}, 'Q', "the brokers' URLs in REDIS_CLUSTER"],
        [
            '--username dashboard',
            { REDIS_PASSWORD: 'secret' },
            'Q --brokers a:1',
            "an operator's REDIS_USERNAME and REDIS_PASSWORD",
        ],
    ].map(([args, env, rest, needs, broker]) => ({ args, broker, env, needs, rest })),
)(
    'repeats what `serve $args` needed to connect with $env, but no password',
    async ({ args, broker, env, needs, rest }) => {
        const problem = await suggest('Q', args, env, broker);
        const guard = needs?.includes('URLs') ? 'REDIS_CLUSTER="${REDIS_CLUSTER:?}" ' : '';

        expect(problem.commands[1]).toBe(`${guard}npx --no imqueue-udp-cluster requeue ${rest}`);
        expect(problem.fix.split('These commands need ')[1]).toBe(needs);
        expect(JSON.stringify(problem)).not.toContain('secret');
    },
);
