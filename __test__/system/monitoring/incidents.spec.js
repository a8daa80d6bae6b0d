'use strict';

// Causes real incidents, and checks which alerts they raise in both ways to install the rules.

const { execFile, execSync } = require('node:child_process');
const { appendFileSync, readFileSync, readdirSync, rmSync } = require('node:fs');
const { join } = require('node:path');
const { promisify } = require('node:util');

const { waitFor } = require('../../../harness/wait.js');
const { SERVERS } = require('../../../scripts/other-servers.js');
const { modulePath } = require('../../support/broker.js');
const { ROOT } = require('../../support/repository.js');
const { noProgram, skipIf } = require('../../support/skip-if.js');
const { INSTALLATIONS } = require('./prometheus.js');
const { SECONDS_PER_MINUTE, TIMEOUT_MS, prepare, withShop } = require('./shop.js');

jest.setTimeout(3 * TIMEOUT_MS);

/** The tests' own Redis may have been unpacked without `redis-check-aof`. */
const { prefix } = SERVERS.findLast(({ spec }) => spec.startsWith('redis'));
const TOOLS_PATH = `${process.env.PATH}:${join(prefix, 'bin')}`;

const readDocs = page => readFileSync(join(ROOT, 'docs', page), 'utf8');
const fill = broker => broker.call('CONFIG', 'SET', 'maxmemory', 1);

/**
 * Each incident has the alerts that it must raise, without their `Imqueue` prefix. No other critical
 * alert may fire. docs/monitoring.md has the same table. The slowest ones come first.
 */
const INCIDENTS = {
    'Workers share a metrics port, and calls time out': {
        alerts: ['CallsFailing', 'NoConsumer', 'MetricsPortShared'],
        async cause(shop) {
            await shop.open({ client: 'clustered-client.js' });
            await shop.service.close();
        },
    },
    '`serve` dies': {
        alerts: ['MonitoringIncomplete'],
        cause: shop => shop.dashboard.command.kill(),
    },
    'Jobs arrive faster than workers finish them': {
        alerts: ['QueueGrowing'],
        async cause(shop) {
            await shop.launch('jobs.js', 'worker', 'slow');
            (await shop.launch('jobs.js', 'sender', 0)).setRate(30);
        },
    },
    'Job handlers hang with a backlog': {
        alerts: ['QueueGrowing'],
        cause: shop => shop.launch('jobs.js', 'worker', 'slow').then(() => shop.storeJobs(120)),
    },
    'A broker never returns': {
        alerts: ['BrokerMissing'],
        cause: damageAppendOnlyFile,
        recover: repairAppendOnlyFile,
    },
    'A service dies': {
        alerts: ['CallsFailing', 'NoConsumer'],
        cause: shop => shop.open().then(() => shop.service.close()),
    },
    'A service freezes': {
        alerts: ['CallsFailing', 'NoConsumer'],
        cause: shop => shop.open().then(() => shop.service.freeze()),
    },
    'A service with a limit is overloaded': {
        alerts: ['CallsFailing', 'CallsSkipped'],
        cause: shop =>
            shop.open({ service: 'limited-service.js' }).then(() => shop.client.setRate(100)),
    },
    'A job handler keeps failing': {
        alerts: ['HandlersFailing', 'DeadLetters'],
        async cause(shop) {
            await shop.launch('jobs.js', 'worker', 'failing');
            (await shop.launch('jobs.js', 'sender', 0)).setRate(20);
        },
    },
    "A packet can't be decoded": {
        alerts: ['DeadLetters'],
        cause: shop => shop.open().then(() => shop.brokers[0].call('LPUSH', 'imq:Orders', '{')),
    },
    'The last worker dies in the middle of a job': {
        alerts: ['NoConsumer'],
        async cause(shop) {
            const worker = await shop.launch('jobs.js', 'worker', 'slow');

            await shop.storeJobs(1);
            await shop.until('imqueue_manager_queue_running_handlers == 1');
            await worker.close();
        },
    },
    'Scheduled jobs come due with no worker': {
        alerts: ['OverdueMessages'],
        cause: shop => shop.storeJobs(3, 8000),
    },
    'A busy worker freezes, and scheduled jobs come due': {
        alerts: ['OverdueMessages', 'NoConsumer'],
        cause: shop => keepWorkerBusy(shop).then(worker => worker.freeze()),
    },
    'A handler reaches `handlerTimeout`': {
        alerts: ['HandlersTimingOut'],
        cause: shop => shop.launch('jobs.js', 'worker', 'slow', 4000).then(() => shop.storeJobs(5)),
    },
    'A broker is full': {
        alerts: ['BrokerUnusable', 'BrokerNearlyFull'],
        cause: shop => shop.open().then(() => fill(shop.brokers[0])),
    },
    'Every broker is full': {
        alerts: ['NoBrokers', 'CallsFailing', 'TooFewBrokers'],
        cause: shop => shop.open().then(() => Promise.all(shop.brokers.map(fill))),
    },
    'Every broker dies': {
        alerts: ['NoBrokers', 'CallsFailing', 'BrokerMissing'],
        cause: shop => shop.open().then(() => Promise.all(shop.brokers.map(it => it.kill()))),
    },
};

const ROUTINE = {
    async 'a deploy'(shop) {
        await shop.open();
        await shop.launch('service.js');
        await shop.service.close('SIGTERM');
        (await shop.launch('client.js')).setRate(5);
        await shop.client.close('SIGTERM');
    },
    async 'a scale-out'(shop) {
        await shop.open();
        await shop.fleet.add();
        await shop.launch('service.js');
        await shop.until('imqueue_fleet_usable_brokers == 4');
    },
    async 'a scale-in with a drain'(shop) {
        const [broker] = shop.brokers;
        const drain = ['drain', '--redis', broker.address, '--port', String(shop.fleet.port)];

        await shop.open();
        await shop.storeJobs(30, 3_600_000);
        await promisify(execFile)(modulePath('imq-announcer'), drain);
        await broker.stop();
        await shop.until('imqueue_brokers{state="lost"} == 1');
    },
    'a busy worker whose scheduled jobs come due': keepWorkerBusy,
    async 'a service whose methods often throw'(shop) {
        await shop.open({ service: 'throwing-service.js' });
        await shop.until('imqueue_manager_calls_total{outcome="error"} > 5');
    },
};

/** Fills a worker's five slots, and waits until 30 scheduled jobs count as its backlog. */
async function keepWorkerBusy(shop) {
    const worker = await shop.launch('jobs.js', 'worker', 'slow');

    await shop.storeJobs(5);
    await shop.until('imqueue_manager_queue_running_handlers == 5');
    await shop.storeJobs(30, 8000);
    await shop.until('imqueue_fleet_waiting_messages == 30');
    return worker;
}

/** Strands a share of 30 scheduled jobs, as a power loss that leaves zeros in the AOF does. */
async function damageAppendOnlyFile(shop) {
    const [broker] = shop.brokers;
    const [, directory] = await broker.call('CONFIG', 'GET', 'dir');

    shop.worker = await shop.launch('jobs.js', 'worker', 'quick');
    await shop.storeJobs(30, 15_000);
    expect(await broker.call('ZCARD', 'imq:Mail:delayed')).toBeGreaterThan(0);
    await broker.kill();
    const folder = join(directory, 'appendonlydir');
    const file = readdirSync(folder).find(name => name.endsWith('.incr.aof'));

    appendFileSync(join(folder, file), Buffer.alloc(4096));
    await expect(broker.start()).rejects.toThrow('Bad file format');
    shop.dataDirectory = directory;
}

/** Runs the commands from the alert's section of the runbook. */
async function repairAppendOnlyFile(shop) {
    const [, commands] = /### ImqueueBrokerMissing.*?```sh\n(.*?)```/s.exec(
        readDocs('troubleshooting.md'),
    );

    expect(shop.worker.count('mailed')).toBeLessThan(30);
    execSync(commands, { cwd: shop.dataDirectory, env: { PATH: TOOLS_PATH }, stdio: 'pipe' });
    await shop.brokers[0].start();
    await waitFor(() => shop.worker.count('mailed') === 30, TIMEOUT_MS);
    await shop.until('absent(ALERTS)');
}

const inBoth = value => Object.fromEntries(Object.keys(INSTALLATIONS).map(name => [name, value]));

const rulesFile = INSTALLATIONS['the rules file']().rules.groups.flatMap(({ rules }) => rules);
const shortName = ({ alert }) => alert.replace('Imqueue', '');

it('every alert is raised by some incident', () => {
    const raised = Object.values(INCIDENTS).flatMap(({ alerts }) => alerts);

    expect(new Set(raised)).toEqual(new Set(rulesFile.map(shortName)));
});

it('docs/monitoring.md lists the same incidents and alerts', () => {
    const [table] = /^\| Incident .*?\n\n/ms.exec(readDocs('monitoring.md'));
    const rows = [...table.matchAll(/^\| (.+) \| (.*\[.+) \|$/gm)];
    const alertsIn = cell => cell.match(/(?<=\[)\w+/g);

    expect(Object.fromEntries(rows.map(([, name, cell]) => [name, alertsIn(cell)]))).toEqual(
        Object.fromEntries(Object.entries(INCIDENTS).map(([name, { alerts }]) => [name, alerts])),
    );
});

skipIf(noProgram('prometheus') || noProgram('helm'), describe)('with a real Prometheus', () => {
    let prepared;

    beforeAll(async () => {
        prepared = await prepare();
    });
    afterAll(() => rmSync(prepared.directory, { recursive: true }));

    it.concurrent.each(Object.entries(INCIDENTS))('%s', (_, { alerts, cause, recover }) =>
        withShop(prepared, async shop => {
            const names = alerts.map(name => `Imqueue${name}`).join('|');
            const others = `ALERTS{alertstate="firing", severity="critical", alertname!~"${names}"}`;
            const firing = `count by (alertname) (ALERTS{alertstate="firing", alertname=~"${names}"})`;

            await cause(shop);
            await shop.until(`count(${firing}) == ${alerts.length}`);
            expect(await shop.valuesOf('alertname', `last_over_time(${others}[1h])`)).toEqual(
                inBoth([]),
            );
            await recover?.(shop);
        }),
    );

    it.concurrent.each(Object.entries(ROUTINE))('nothing fires for %s', (_, operate) =>
        withShop(prepared, async shop => {
            const firing = 'ALERTS{alertstate="firing"}';
            const fired = `last_over_time(${firing}[1h])`;

            await operate(shop);
            // Let the longest range pass, and then let any pending alert clear or fire.
            const end = Date.now() / 1000 + 5 * SECONDS_PER_MINUTE;

            await shop.until(`(absent(ALERTS) and on () vector(time()) > ${end}) or ${fired}`);
            expect(await shop.valuesOf('alertname', fired)).toEqual(inBoth([]));
        }),
    );
});
