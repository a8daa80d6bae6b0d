'use strict';

// Runs deploy/docker/compose.yaml with the `docker` on the PATH, and checks that scaling and
// restarting brokers doesn't lose messages.

const { execFile } = require('node:child_process');
const { randomUUID } = require('node:crypto');
const { join } = require('node:path');
const { promisify } = require('node:util');

const { sleep } = require('../../../harness/wait.js');

const PASSWORD = randomUUID();
const OPTIONS = {
    env: {
        ...process.env,
        COMPOSE_FILE: join(__dirname, '../../../deploy/docker/compose.yaml'),
        COMPOSE_PROJECT_NAME: 'imqueue-test',
        DASHBOARD_PORT: '0',
        FLEET_KEY: randomUUID(),
        REDIS_PASSWORD: PASSWORD,
    },
    maxBuffer: 64 * 1024 * 1024,
};

/** A queue without a consumer. */
const QUEUE = 'imq:Idle';
const MESSAGES_PER_BROKER = 1000;

async function docker(...args) {
    const { stdout } = await promisify(execFile)('docker', args, OPTIONS);
    return stdout.split('\n').filter(Boolean);
}

const compose = (...args) => docker('compose', ...args);
const runningBrokers = () => compose('ps', '--quiet', '--status=running', 'broker');
const redis = (broker, ...args) =>
    docker('exec', broker, 'redis-cli', '-e', '-a', PASSWORD, ...args);

/** Polls `read` until its output matches. Errors are retried, since a container may be starting. */
async function poll(read, pattern) {
    let output;

    for (let attempt = 0; attempt < 60; attempt++) {
        output = await read().then(String, error => error.message);
        if (pattern.test(output)) {
            return;
        }
        await sleep(500);
    }
    throw new Error(`expected ${pattern}, but got: ${output}`);
}

/** Pushes new messages to every running broker, and returns them all. */
async function fill() {
    const sent = [];

    for (const broker of await runningBrokers()) {
        const packets = Array.from({ length: MESSAGES_PER_BROKER }, (_, message) =>
            JSON.stringify({ id: randomUUID(), message, from: 'test' }),
        );
        await poll(() => redis(broker, 'PING'), /^PONG/);
        await redis(broker, 'LPUSH', QUEUE, ...packets);
        sent.push(...packets);
    }
    return sent;
}

/** Pops the messages from every running broker. */
async function consume() {
    const received = [];

    for (const broker of await runningBrokers()) {
        await poll(() => redis(broker, 'PING'), /^PONG/);
        received.push(...(await redis(broker, 'RPOP', QUEUE, '1000000')));
    }
    return received;
}

function waitForClientReply() {
    const since = new Date().toISOString();
    return poll(() => compose('logs', '--since', since, 'client'), /2 \* 21 = 42/);
}

jest.setTimeout(300_000);

describe('compose.yaml', () => {
    // The first build compiles the Rust code.
    beforeAll(() => compose('up', '--build', '--detach'), 1_800_000);

    afterAll(() => compose('down', '--volumes', '--timeout=0'));

    it('answers the example client and shows the brokers on the dashboard', async () => {
        const [address] = await compose('port', 'dashboard', '8080');
        const metrics = async () => (await fetch(`http://${address}/metrics`)).text();

        await waitForClientReply();
        await poll(metrics, /^imqueue_fleet_usable_brokers 2$/m);
    });

    it.each([
        {
            name: 'scaling from 4 brokers to 2',
            before: 4,
            after: 2,
            commands: ['compose scale broker=2'],
        },
        {
            name: 'running up after scaling out',
            before: 3,
            after: 2,
            commands: ['compose up --detach'],
        },
        {
            name: 'stopping one broker',
            before: 2,
            after: 1,
            commands: ['stop imqueue-test-broker-1'],
        },
        {
            name: 'recreating every broker',
            before: 2,
            after: 2,
            commands: ['compose up --detach --force-recreate broker'],
        },
        {
            name: 'stopping and restarting everything',
            before: 2,
            after: 2,
            commands: ['compose stop', 'compose up --detach'],
        },
    ])('keeps every message: $name', async ({ after, before, commands, name }) => {
        await compose('scale', `broker=${before}`);
        const sent = await fill();
        const startedAt = Date.now();

        for (const command of commands) {
            await docker(...command.split(' '));
        }
        const seconds = Math.round((Date.now() - startedAt) / 1000);
        const received = await consume();
        const distinct = new Set(received);
        const kept = sent.filter(packet => distinct.has(packet)).length;

        process.stdout.write(`${name}: ${kept} of ${sent.length} kept, in ${seconds} s\n`);
        expect(kept).toBe(before * MESSAGES_PER_BROKER);
        expect(received.length).toBe(kept);
        // Any longer would mean that a drain ran into its timeout.
        expect(seconds).toBeLessThan(60);
        expect(await runningBrokers()).toHaveLength(after);
        expect(new Set(await compose('ps', '--all', '--format={{.ExitCode}}', 'broker'))).toEqual(
            new Set(['0']),
        );
        await waitForClientReply();
    });
});
