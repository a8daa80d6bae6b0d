'use strict';

// Runs the recipes in docs/imqueue-job.md.

const { transpileModule } = require(require('../support/typescript.js').TYPESCRIPT_5);

const { startFleet } = require('../../lib/testing/index.js');
const { SCOPE, success, useApp } = require('../support/app.js');
const { freePort } = require('../support/ports.js');
const { readSource } = require('../support/repository.js');

const JOB = JSON.stringify(require.resolve('../support/fixtures/imqueue-job.js'));
const PAGE = readSource('docs/imqueue-job.md');
const [SETUP, WORKER, PUBLISHER, SERVER, BUNDLED_SETUP] = PAGE.match(
    /(?<=```js\n).*?(?=```)/gs,
).filter(code => /setDefaultManager|setup\.js/.test(code));
const MAIL = `import { JobQueueWorker } from ${JOB};
    export const worker = new JobQueueWorker({ name: 'Mail' });`;

const { link, run, write } = useApp();
let fleet;

/** Only changes where `@imqueue/job` comes from, and adds to the manager's options. */
const adapt = (code, options = '') =>
    code
        .replace("'@imqueue/job'", JOB)
        .replace('ClusterManager({', `$& port: ${fleet.port}, ${options}`);
const call = (...command) => fleet.brokers[0].call(...command);
const publish = (count, code = PUBLISHER) => {
    write('app/push.js', `const mails = Array(${count}).fill({});\n${adapt(code)}`);
    return run('push.js');
};

beforeEach(async () => {
    fleet = await startFleet({ brokers: 1 });
    link(SCOPE, 'app/node_modules/@imqueue');
    write('app/package.json', '{ "type": "module" }');
    write('app/setup.js', adapt(SETUP));
});

afterEach(() => fleet.stop());

test("the worker's probes show a hung handler, and it exits once it's destroyed", async () => {
    const port = await freePort();

    write('app/setup.js', adapt(SETUP, 'handlerTimeout: 1000,'));
    write(
        'app/main.js',
        `import { setTimeout as sleep } from 'node:timers/promises';
        const sendMail = () => new Promise(() => {});
        const get = path => fetch('http://127.0.0.1:${port}' + path);
        ${adapt(WORKER).replace('9465', port)}
        while (!/timeouts_total\\{queue="Mail"} [1-9]/.test(await (await get('/metrics')).text())) {
            await sleep(50);
        }
        await manager.ready();
        const { status } = await get('/ready');
        await worker.destroy();
        console.log(status);`,
    );

    expect(await publish(1)).toMatchObject({ code: 0 });
    expect(await run('main.js')).toMatchObject({
        code: 0,
        stdout: expect.stringMatching(/^200$/m),
    });
});

test("the server's job reaches the worker, which retries it and keeps it", async () => {
    write('app/setup.js', adapt(SETUP, 'retryDelays: [0],'));
    write('app/server.js', `const mail = 'hi';\n${SERVER} process.kill(process.pid, 'SIGUSR2');`);
    write(
        'app/main.js',
        `import { setTimeout as sleep } from 'node:timers/promises';
        const sendMail = mail => { throw new Error('cannot send ' + mail); };
        ${adapt(WORKER).replace('9465', await freePort())}
        while (!manager.stats().queues.Mail?.deadLetters) {
            await sleep(20);
        }
        await worker.destroy();`,
    );

    expect(await run('server.js')).toMatchObject({ signal: 'SIGUSR2' });
    const { code, stderr } = await run('main.js');

    expect([code, stderr.match(/failed for .*cannot send hi/g).length]).toEqual([0, 2]);
    expect(await call('LLEN', 'imq-job:Mail:dead-letters')).toBe(1);
});

test('every job is stored if the publisher is killed right after flush()', async () => {
    // Like SIGKILL, this skips the exit hooks, but it can't be mistaken for a timeout.
    const code = PUBLISHER.replace('flush();', "$& process.kill(process.pid, 'SIGUSR2');");

    expect(await publish(500, code)).toMatchObject({ signal: 'SIGUSR2' });
    expect(await call('LLEN', 'imq-job:Mail')).toBe(500);
});

test('flush() rejects if the broker is full', async () => {
    await call('CONFIG', 'SET', 'maxmemory', 1);

    expect(await publish(3)).toMatchObject({
        code: 1,
        stderr: expect.stringMatching(/AggregateError.*every broker is rejecting writes/),
    });
});

test.each([
    ['main.js imports setup.js first', []],
    ['setup.js is preloaded with --import', ['--import', './setup.js']],
    ['setup.js is preloaded with --require', ['--require', './setup.js']],
])('a queue in another module gets the manager if %s', async (_, flags) => {
    write('app/mail.js', MAIL);
    write(
        'app/main.js',
        `import { manager } from './setup.js';
        import { worker } from './mail.js';
        await worker.onPop(() => {}).start();
        await manager.ready();
        await worker.destroy();
        console.log('ready');`,
    );

    expect(await run(...flags, 'main.js')).toMatchObject({
        code: 0,
        stdout: expect.stringMatching(/^ready$/m),
    });
});

test.each([
    ['publisher', PUBLISHER],
    ['worker', WORKER],
])(
    "the %s's imports give it the manager if setup.js awaits and `manager` is unused",
    async (_, code) => {
        const imports = adapt(code)
            .match(/^import .*/gm)
            .join('\n');
        const [queueClass] = code.match(/JobQueue\w+/);
        // TypeScript drops the imports that nothing uses.
        const { outputText } = transpileModule(
            `${imports}
            export const queue = new ${queueClass}({ name: 'Mail' });`,
            { compilerOptions: { module: 'esnext' } },
        );

        write('app/setup.js', `await new Promise(setImmediate);\n${adapt(SETUP)}`);
        write('app/mail.js', outputText);
        write(
            'app/main.js',
            `import './mail.js';
            import { manager } from './setup.js';
            console.log(manager.clusters.length);
            process.exit();`,
        );

        expect(await run('main.js')).toEqual(success('1\n'));
    },
);

test('the setup.js for bundlers gives the manager to the queues that it creates', async () => {
    write('app/setup.js', adapt(BUNDLED_SETUP));
    write(
        'app/main.js',
        `import { createPublisher, manager } from './setup.js';
        const publisher = await createPublisher('Mail').start();
        publisher.push({});
        await manager.flush();
        await publisher.destroy();`,
    );

    expect(await run('main.js')).toMatchObject({ code: 0 });
    expect(await call('LLEN', 'imq-job:Mail')).toBe(1);
});

test('the setup.js for bundlers can run twice, as it does in Next.js', async () => {
    const [line] = PAGE.match(/^export const manager = .*globalThis.*/m);

    write('app/setup.js', adapt(BUNDLED_SETUP.replace(/^export const manager.*/m, line)));
    write(
        'app/main.js',
        `import { manager } from './setup.js';
        import { manager as second } from './setup.js?again';
        console.log(manager === second);
        await manager.destroy();`,
    );

    expect(await run('main.js')).toEqual(success('true\n'));
});
