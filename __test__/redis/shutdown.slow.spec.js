'use strict';

// Runs the production example's shutdown recipe in processes that use the packed tarball.

const { mkdirSync, symlinkSync } = require('node:fs');
const { join } = require('node:path');

const { CommandProcess } = require('../../harness/command-process.js');
const { directory: coreDirectory } = require('../../harness/imqueue.js');
const { monotonicNow, waitFor } = require('../../harness/wait.js');
const { startFleet } = require('../../lib/testing/index.js');
const { Project } = require('../support/project.js');
const { ROOT, readSource } = require('../support/repository.js');

const [RECIPE] = /^async function shutDown.*'SIGINT', shutDown\);$/ms.exec(
    readSource('examples/production/service.ts'),
);
const FIXTURE = require.resolve('../support/fixtures/shutdown-process.js');
const ROLES = ['service', 'worker', 'job'];
const DEPLOYS = 10;
const FOREVER_MS = 600_000;

const project = new Project();
let fleet, processes, sender, timer;

const eventsOf = (name, programs = processes) =>
    programs.flatMap(({ events }) => events.filter(({ event }) => event === name));
const idsOf = (name, programs) => eventsOf(name, programs).map(({ id }) => id);

/** Starts a process and waits until it's ready. `timeoutMs` replaces the recipe's limit. */
async function start(role, { timeoutMs = 20_000, ...options }) {
    const program = new CommandProcess(join(project.directory, 'main.js'), {
        ...options,
        brokers: fleet.brokers.map(({ address }) => address),
        project: project.directory,
        recipe: RECIPE.replace('20_000', timeoutMs),
        role,
    });

    processes.push(program);
    await program.waitForEvent(({ event }) => event === 'ready', 60_000);
    return program;
}

/** Sends SIGTERM, and resolves with the exit code and how long that took. */
async function stop(program) {
    const signaledAt = monotonicNow();

    program.signal('SIGTERM');
    return { code: await program.exited, ms: monotonicNow() - signaledAt };
}

const started = (program, id) =>
    program.waitForEvent(event => event.event === 'started' && event.id === id);

jest.setTimeout(180_000);

beforeAll(async () => {
    const modules = join(project.directory, 'node_modules');
    const installed = join(modules, 'imqueue-udp-cluster');
    const tarball = await project.run('npm', 'pack', '--silent', ROOT);

    mkdirSync(installed, { recursive: true });
    await project.run('tar', '-xf', tarball, '--strip-components=1', '-C', installed);
    // The default manager looks for core next to the main script.
    project.write('main.js', `require(${JSON.stringify(FIXTURE)});`);
    symlinkSync(join(coreDirectory, 'node_modules/@imqueue'), join(modules, '@imqueue'));
});

afterAll(() => project.remove());

beforeEach(async () => {
    processes = [];
    fleet = await startFleet({ brokers: 2 });
});

afterEach(async () => {
    clearInterval(timer);
    await Promise.all(processes.map(program => program.kill()));
    await fleet.stop();
});

describe.each([false, true])('with atLeastOnce: %s', atLeastOnce => {
    it('ten deploys under load fail and repeat nothing', async () => {
        const [sent, exits] = [[], []];
        const startAll = () => Promise.all(ROLES.map(role => start(role, { atLeastOnce })));

        sender = await start('sender', { atLeastOnce });
        let current = await startAll();

        timer = setInterval(() => {
            const number = sent.length;
            const to = ROLES[number % ROLES.length];

            sent.push({ id: `${to} ${number}`, ms: (number * 250) % 5250, to });
            sender.call('send', sent.at(-1));
        }, 10);
        for (let deploy = 0; deploy < DEPLOYS; deploy += 1) {
            const old = current;
            const isBusy = program => eventsOf('started', [program]).some(({ ms }) => ms > 4000);

            await waitFor(() => old.every(isBusy), 30_000);
            current = await startAll();
            exits.push(...old.map(stop));
        }
        clearInterval(timer);
        const calls = sent.filter(({ to }) => to === 'service').map(({ id }) => id);
        const expected = [...sent.map(({ id }) => id), ...calls.map(id => `receipt ${id}`)].sort();
        const isOver = () =>
            idsOf('finished').length >= expected.length && idsOf('answered').length >= calls.length;

        await waitFor(isOver, 30_000).catch(() => {});
        exits.push(...current.map(stop));
        expect((await Promise.all(exits)).filter(({ code }) => code !== 0)).toEqual([]);
        expect([...eventsOf('failed'), ...eventsOf('rejected')]).toEqual([]);
        expect(idsOf('answered').sort()).toEqual(calls.sort());
        expect(idsOf('started').sort()).toEqual(expected);
        expect(idsOf('finished').sort()).toEqual(expected);
        // No lease or message is left to run later.
        for (const broker of fleet.brokers) {
            expect(await broker.call('SCAN', 0, 'COUNT', 1e6, 'TYPE', 'list')).toEqual(['0', []]);
        }
    });

    it('an idle process exits without waiting for a timeout', async () => {
        for (const role of ROLES) {
            // The shutdown would be aborted if it took half a second.
            const program = await start(role, { atLeastOnce, timeoutMs: 500 });

            expect([role, (await stop(program)).code]).toEqual([role, 0]);
        }
    });
});

describe('when the signal aborts first', () => {
    const options = { atLeastOnce: true, timeoutMs: 1500 };

    beforeEach(async () => {
        sender = await start('sender', options);
    });

    /** Expects the shutdown to give up, long before any of the transport's own timeouts. */
    async function expectAbort(program, unfinished) {
        const { code, ms } = await stop(program);

        expect([code, eventsOf('rejected', [program])]).toMatchObject([
            1,
            [{ message: expect.stringContaining(`with ${unfinished}`), name: 'AbortError' }],
        ]);
        expect(ms).toBeLessThan(options.timeoutMs + 3000);
    }

    it.each(['worker', 'job'])("a %s's hung handlers are requeued", async to => {
        const old = await start(to, options);

        for (const id of ['a', 'b']) {
            await sender.call('send', { id, ms: FOREVER_MS, to });
            await started(old, id);
        }
        await expectAbort(old, '2 unfinished messages');
        const queue = to === 'job' ? 'imq-job:Reports' : 'imq:Mail';
        const lengths = await Promise.all(fleet.brokers.map(broker => broker.call('LLEN', queue)));

        expect(lengths[0] + lengths[1]).toBe(2);
    });

    it('a call that was waiting on its own service is answered by the next process', async () => {
        const old = await start('service', options);

        await sender.call('send', { callsItself: true, id: 'a', ms: 1000, to: 'service' });
        await started(old, 'a');
        await expectAbort(old, '1 unfinished message');
        await start('service', options);
        expect(await sender.waitForEvent(({ id }) => id === 'a')).toMatchObject({
            event: 'answered',
        });
    });

    it('a call whose reply hung brokers never confirmed is answered later', async () => {
        const old = await start('service', options);

        await sender.call('send', { id: 'a', ms: 500, to: 'service' });
        await started(old, 'a');
        fleet.brokers.forEach(broker => broker.freeze());
        await expectAbort(old, '1 unfinished message');
        fleet.brokers.forEach(broker => broker.resume());
        await start('service', options);
        expect(await sender.waitForEvent(({ id }) => id === 'a', 60_000)).toMatchObject({
            event: 'answered',
        });
    });
});
