'use strict';

// Real commands whose output can't be written.

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { mkdtempSync, rmSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { text } = require('node:stream/consumers');

const { times } = require('../../../harness/helpers.js');
const { sleep, waitFor } = require('../../../harness/wait.js');
const { COMMAND, runCli, scenarios } = require('../../support/cli.js');
const { freePort } = require('../../support/ports.js');
const { onLinux } = require('../../support/skip-if.js');

const scenario = scenarios({ brokers: 1, isListed: true });

const addDeadLetters = broker =>
    broker.call('LPUSH', 'imq:Q:dead-letters', ...times(90, id => `{"id":"${id}"}`));

onLinux('needs /dev/full', describe)('with stdout on a full disk', () => {
    const redirect = how => ({ within: ['sh', '-c', `exec "$@" ${how}`, 'sh'] });
    const FULL = redirect('>/dev/full');
    const ERROR = 'error: cannot write to stdout: ENOSPC: no space left on device, write';

    for (const line of ['doctor', 'dead-letters --json', 'watch', 'watch --json', '--version']) {
        scenario(`${line} names the error once, and exits with 1`, async ({ run }) => {
            const { code, stderr } = await run(line.split(' '), FULL);

            expect(stderr.replace(/^Brokers from .*\n/, '')).toBe(`${ERROR}\n`);
            expect(code).toBe(1);
        });
    }

    for (const [line, how] of [
        ['requeue Q', '>/dev/full'],
        ['requeue Q --json', '>/dev/full 2>&1'],
    ]) {
        scenario(`${line} ${how} moves every message`, async ({ brokers: [a], run }) => {
            await addDeadLetters(a);

            expect(await run(line.split(' '), redirect(how))).toMatchObject({ code: 1 });
            expect(await a.call('LLEN', 'imq:Q')).toBe(90);
        });
    }

    scenario('serve keeps serving, and exits with 1 when it is stopped', async ({ start }) => {
        const address = `127.0.0.1:${await freePort()}`;
        const command = start(['serve', '--http', address], FULL);
        const scrape = () => fetch(`http://${address}/metrics`).then(reply => reply.text(), String);

        await waitFor(async () => /usable_brokers 1/.test(await scrape()), 30_000, 100);
        expect(await command.close()).toBe(1);
        expect(command.lines).toEqual([ERROR]);
    });

    it.concurrent.each([
        ['>/dev/full', "error: unknown option '--bogus'\n"],
        ['>/dev/full 2>&1', ''],
    ])('a usage error with %s still exits with 2, and blames nothing else', async (how, stderr) => {
        expect(await runCli(['doctor', '--bogus'], redirect(how))).toMatchObject({
            code: 2,
            stderr,
        });
    });
});

describe('a large export', () => {
    const ARGS = ['dead-letters', 'Q', '--json'];
    const addLargeDeadLetters = broker =>
        broker.call(
            'LPUSH',
            'imq:Q:dead-letters',
            ...times(90, id => JSON.stringify({ id: `${id}`, message: 'x'.repeat(10_000) })),
        );

    scenario(
        'fails if its file only has room for part of it',
        async ({ brokers: [a], keep, run }) => {
            const directory = mkdtempSync(join(tmpdir(), 'imqueue-export-'));
            // Like a disk that fills up, the size limit lets a write succeed in part.
            const within = ['sh', '-c', 'ulimit -f 200; exec "$@" >export.json', 'sh'];

            keep({ close: () => rmSync(directory, { recursive: true }) });
            await addLargeDeadLetters(a);

            expect(await run(ARGS, { cwd: directory, within })).toMatchObject({
                code: 1,
                stderr: expect.stringMatching(/^error: cannot write to stdout: EFBIG/m),
            });
        },
    );

    scenario('reaches a slow reader in full', async ({ brokers: [a] }) => {
        await addLargeDeadLetters(a);
        const child = spawn(COMMAND[0], [COMMAND[1], ...ARGS, '--brokers', a.address], {
            killSignal: 'SIGKILL',
            timeout: 60_000,
        });
        const exited = once(child, 'exit');

        await once(child.stdout, 'readable');
        // A command that didn't wait for us would exit right after its first write.
        await Promise.race([exited, sleep(1000)]);

        expect(JSON.parse(await text(child.stdout)).deadLetters).toHaveLength(90);
        expect(await exited).toEqual([0, null]);
    });
});

describe('with a closed pipe', () => {
    async function run(args, { address }) {
        const child = spawn(COMMAND[0], [COMMAND[1], ...args, '--brokers', address], {
            killSignal: 'SIGKILL',
            timeout: 60_000,
        });

        child.stdout.destroy();
        const [[code], stderr] = await Promise.all([once(child, 'exit'), text(child.stderr)]);

        return { code, stderr };
    }

    scenario('doctor still fails for a dead broker', async ({ brokers: [a] }) => {
        await a.kill();
        expect(await run(['doctor'], a)).toEqual({ code: 1, stderr: '' });
    });

    scenario('requeue moves every message, and succeeds', async ({ brokers: [a] }) => {
        await addDeadLetters(a);

        expect(await run(['requeue', 'Q'], a)).toEqual({ code: 0, stderr: '' });
        expect(await a.call('LLEN', 'imq:Q')).toBe(90);
    });

    scenario('watch exits quietly', async ({ brokers: [a] }) => {
        expect(await run(['watch'], a)).toEqual({ code: 0, stderr: '' });
    });
});
