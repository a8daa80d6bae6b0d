'use strict';

// Runs the production example's shutdown recipes in processes that use the packed tarball.

const { mkdirSync, symlinkSync } = require('node:fs');
const { join } = require('node:path');

const { CommandProcess } = require('../../harness/command-process.js');
const { directory: coreDirectory } = require('../../harness/imqueue.js');
const { monotonicNow, waitFor } = require('../../harness/wait.js');
const { startFleet } = require('../../lib/testing/index.js');
const { HAS_OLDER_RPC, readExample } = require('../support/production-example.js');
const { Project } = require('../support/project.js');
const { ROOT } = require('../support/repository.js');

const LISTENERS = /^for \(const signal.*?^}$/ms;
const [RECIPE, GATEWAY_RECIPE] = ['service.ts', 'gateway.ts'].map(
    file => /^(const server|async function shutDown).*^}$/ms.exec(readExample(file))[0],
);
/** The earlier recipe, which users still have, has these listeners and no `handleSignals`. */
const EARLIER_LISTENERS = `
process.removeAllListeners('SIGTERM').on('SIGTERM', shutDown);
process.removeAllListeners('SIGINT').on('SIGINT', shutDown);`;
const FIXTURE = require.resolve('../support/fixtures/shutdown-process.js');
const ROLES = ['service', 'gateway', 'worker', 'job'];
/** Ten deploys with the recipe, and then one with the earlier one. */
const DEPLOYS = [
    ...Array.from({ length: 10 }, (_, index) => ({
        signal: ['SIGTERM', 'SIGINT', 'SIGHUP'][index % 3],
    })),
    { isEarlier: true, signal: 'SIGTERM' },
];
const FOREVER_MS = 600_000;

const project = new Project();
let fleet, processes, sender, timer;

const eventsOf = (name, programs = processes) =>
    programs.flatMap(({ events }) => events.filter(({ event }) => event === name));
const idsOf = (name, programs) => eventsOf(name, programs).map(({ id }) => id);

/** Starts a process and waits until it's ready. `timeoutMs` replaces the recipe's limit. */
async function start(role, { isEarlier, timeoutMs = 20_000, ...options }) {
    const recipe = (role === 'gateway' ? GATEWAY_RECIPE : RECIPE).replace('20_000', timeoutMs);
    const program = new CommandProcess(join(project.directory, 'main.js'), {
        ...options,
        brokers: fleet.brokers.map(({ address }) => address),
        // A recipe that removes no listeners must also work for clients that are created later.
        listensFirst: !isEarlier && !HAS_OLDER_RPC,
        project: project.directory,
        queueOptions: isEarlier ? {} : { handleSignals: false },
        recipe: isEarlier ? recipe.replace(LISTENERS, EARLIER_LISTENERS) : recipe,
        role,
    });

    processes.push(program);
    await program.waitForEvent(({ event }) => event === 'ready', 60_000);
    return program;
}

/** Sends a signal, and resolves with the exit code and how long that took. */
async function stop(program, signal = 'SIGTERM') {
    const signaledAt = monotonicNow();

    program.signal(signal);
    return { code: await program.exited, ms: monotonicNow() - signaledAt };
}

/** Sends a task through a gateway, and resolves with the response's body or the error. */
function post(gateway, task) {
    const [{ port }] = eventsOf('ready', [gateway]);
    const url = `http://127.0.0.1:${port}/${encodeURIComponent(JSON.stringify(task))}`;

    return fetch(url, { method: 'POST' })
        .then(response => response.text())
        .catch(error => `${task.id}: ${error.cause ?? error}`);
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
    it('deploys under load fail and repeat nothing', async () => {
        const [sent, exits, responses] = [[], [], []];
        const startAll = ({ isEarlier } = {}) =>
            Promise.all(ROLES.map(role => start(role, { atLeastOnce, isEarlier })));
        const sentTo = role => sent.filter(({ to }) => to === role).map(({ id }) => id);
        const isBusy = ({ events }) =>
            events.some(({ event, ms }) => ['started', 'forwarded'].includes(event) && ms > 4000);
        // A load balancer lets its requests reach a gateway before that's stopped.
        const forwarded = () => {
            const ids = sentTo('gateway');

            return waitFor(() => new Set(idsOf('forwarded')).isSupersetOf(new Set(ids)), 30_000);
        };

        sender = await start('sender', { atLeastOnce });
        let current = await startAll(DEPLOYS[0]);

        timer = setInterval(() => {
            const number = sent.length;
            const to = ROLES[number % ROLES.length];

            sent.push({ id: `${to} ${number}`, ms: (number * 250) % 5250, to });
            if (to === 'gateway') {
                responses.push(post(current[ROLES.indexOf(to)], sent.at(-1)));
            } else {
                sender.call('send', sent.at(-1));
            }
        }, 10);
        for (const [index, { signal }] of DEPLOYS.entries()) {
            const old = current;

            [current] = await Promise.all([
                startAll(DEPLOYS[index + 1]),
                waitFor(() => old.every(isBusy), 30_000),
            ]);
            await forwarded();
            exits.push(...old.map(program => stop(program, signal)));
        }
        clearInterval(timer);
        const [calls, requests] = [sentTo('service'), sentTo('gateway')];
        const receipts = [...calls, ...requests].map(id => `receipt ${id}`);
        const expected = [...sent.map(({ id }) => id), ...receipts].sort();
        const isOver = () =>
            idsOf('finished').length >= expected.length && idsOf('answered').length >= calls.length;

        await waitFor(isOver, 30_000).catch(() => {});
        exits.push(...current.map(program => stop(program)));
        expect((await Promise.all(exits)).filter(({ code }) => code !== 0)).toEqual([]);
        expect([...eventsOf('failed'), ...eventsOf('rejected')]).toEqual([]);
        expect(await Promise.all(responses)).toEqual(requests);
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
