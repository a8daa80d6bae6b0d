'use strict';

const { spawnSync } = require('node:child_process');
const { readFileSync, rmSync, writeFileSync } = require('node:fs');
const { join } = require('node:path');
const { chromium } = require('playwright-core');

const grafana = require('../../../deploy/grafana/fleet.json');
const { startWorkload } = require('../../../harness/index.js');
const { waitFor } = require('../../../harness/wait.js');
const { newFolder } = require('../deploy/helm.js');
const { withFleet } = require('../../support/cli.js');
const { readSource } = require('../../support/repository.js');
const { noProgram, skipIf, which } = require('../../support/skip-if.js');
const { INSTALLATIONS, startPrometheus } = require('./prometheus.js');

jest.setTimeout(60_000);

const [, KEDA_QUERY] = /query: (.*)/.exec(readSource('docs/overload.md'));

const needs = name => skipIf(noProgram(name), it);

/** Runs a test against `serve` while a healthy service handles calls. */
const serving = test => () =>
    withFleet({ brokers: 3, args: ['--maxmemory', '64mb'] }, async world => {
        const workload = world.keep(
            await startWorkload({
                manager: { port: world.fleet.port },
                queue: { callTimeout: 30_000 },
            }),
        );
        await workload.setRate(50);
        await test({ ...world, ...(await world.serve()), workload });
    });

needs('chromium')(
    'the dashboard shows problems without scrolling',
    serving(async ({ brokers, command, keep, url }) => {
        const page = await keep(
            await chromium.launch({ executablePath: which('chromium') }),
        ).newPage();
        const errors = [];

        page.on('console', line => errors.push(line.text())).on('pageerror', error =>
            errors.push(error),
        );
        await page.goto(url);
        await page.getByText('No problems found').waitFor();
        await page.getByRole('row', { name: /^Calculator 1 .* #1: 1 #2: 1 #3: 1/ }).waitFor();
        await page.getByText('A busy queue shows 0 waiting messages').waitFor();
        await page.getByRole('columnheader', { name: 'Batches/s' }).waitFor();
        for (const selector of ['#rate .u-legend', '#changes']) {
            await page
                .locator(selector)
                .getByText(/\d\d:\d\d:\d\d$/)
                .first()
                .waitFor();
        }
        await page.locator('#rate .u-over').hover();
        await page.locator('#rate .u-value').getByText(/^\d+$/).first().waitFor();

        await brokers[0].call(
            'EVAL',
            'for i = 1, 40 do redis.call("lpush", "imq:<img>" .. i, 1) end',
            0,
        );
        await brokers[0].call('LPUSH', 'imq:Calculator:dead-letters', 1, 2, 3);
        await page
            .getByRole('row', { name: /^Calculator has 3 dead letters 1 .* 3 #1: 1 #2: 1 #3: 1/ })
            .waitFor();
        await brokers[0].call('CONFIG', 'SET', 'maxmemory', '1');
        for (const [width, height] of [
            [1280, 720],
            [360, 640],
        ]) {
            await page.setViewportSize({ width, height });
            for (const hasText of ['is out of memory', '<img>1 has 1 message but no consumer']) {
                const box = await page.locator('#problems .error', { hasText }).boundingBox();
                expect(box.y + box.height + (await page.evaluate('scrollY'))).toBeLessThan(height);
            }
            expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(width);
        }
        expect(errors).toEqual([]);
        await command.close();
        await page.getByText('These numbers are out of date').waitFor();
    }),
);

needs('chromium')(
    'with a dead broker, the dashboard shows partial totals but KEDA gets none',
    serving(async ({ brokers, get, keep, url }) => {
        const page = await keep(
            await chromium.launch({ executablePath: which('chromium') }),
        ).newPage();
        const name = 'Invoices'.repeat(15);

        await brokers[0].call('LPUSH', `imq:${name}`, ...Array(121).keys());
        process.kill(brokers[1].pid, 'SIGKILL');
        await page.goto(url);
        await page.locator('#queues tr', { hasText: name }).getByText('at least 121').waitFor();
        await page.locator('#brokers').getByText('connection refused').waitFor();
        const row = await page.locator('#brokers tr', { hasText: brokers[0].address }).innerText();
        await page
            .locator('#queues')
            .getByText(`${row.match(/#\d/)}: 121`)
            .waitFor();
        for (const width of [1280, 960, 360]) {
            await page.setViewportSize({ width, height: 720 });
            const overflows = await page
                .locator('section.wide, .rows')
                .evaluateAll(all => all.map(it => it.scrollWidth - it.clientWidth));
            expect(overflows).toEqual([0, 0, 0, 0, 0, 0]);
        }
        expect(
            (await get('/fleet.json')).charts.waiting.series.map(it => it.values.at(-1)),
        ).toContain(121);
        expect((await get(`/queues.json?queue=${name}`)).error).toMatch(brokers[1].address);
        expect(await (await fetch(`${url}/metrics`)).text()).not.toMatch('fleet_waiting_messages{');
    }),
);

/** Runs `promtool test rules` on the tests in `cases`, and expects them to pass. */
function expectPromtoolToPass(cases, rules = {}) {
    const cwd = newFolder();

    writeFileSync(join(cwd, 'rules.yaml'), JSON.stringify(rules));
    writeFileSync(join(cwd, 'cases.yaml'), cases);
    const result = spawnSync('promtool', ['test', 'rules', 'cases.yaml'], { cwd });

    rmSync(cwd, { recursive: true });
    expect([String(result.stderr), result.status]).toEqual(['', 0]);
}

needs('promtool')("KEDA's query counts a backlog once, even with two replicas of serve", () => {
    const test = {
        input_series: ['a', 'b'].flatMap(pod => [
            {
                series: `imqueue_fleet_waiting_messages{queue="Orders", pod="${pod}"}`,
                values: '100',
            },
            {
                series: `imqueue_manager_queue_running_handlers{queue="Orders", pod="${pod}"}`,
                values: '3',
            },
        ]),
        promql_expr_test: [{ exp_samples: [{ value: 106 }], expr: KEDA_QUERY }],
    };

    expectPromtoolToPass(JSON.stringify({ tests: [test] }));
});

needs('promtool')("the runbook's query singles out a broken worker", () => {
    const runbook = readSource('docs/troubleshooting.md');
    const [, expr] = /### ImqueueHandlersFailing.*?```text\n(.*?)```/s.exec(runbook);
    const labels = instance => `{instance="${instance}", queue="Jobs"}`;
    const counter = (name, instance, perMinute) => ({
        series: `imqueue_manager_queue_${name}_total${labels(instance)}`,
        values: `0+${perMinute}x10`,
    });
    const test = {
        input_series: [
            counter('handled', 'broken', 600),
            counter('failed', 'broken', 600),
            counter('handled', 'healthy', 60),
            counter('failed', 'healthy', 0),
        ],
        interval: '1m',
        promql_expr_test: [
            {
                eval_time: '10m',
                exp_samples: [
                    { labels: labels('broken'), value: 1 },
                    { labels: labels('healthy'), value: 0 },
                ],
                expr,
            },
        ],
    };

    expectPromtoolToPass(JSON.stringify({ tests: [test] }));
});

describe.each(Object.entries(INSTALLATIONS))('with %s', (_, install) => {
    const needsHelmAnd = name => skipIf(noProgram('helm') || noProgram(name), it);

    needsHelmAnd('promtool')('each alert fires only for the unhealthy fleet', () => {
        const { appLabels, fleetLabels, rules } = install();
        const jobOf = name => (name.includes('_manager_') ? appLabels : fleetLabels).job;
        const cases = readFileSync(join(__dirname, 'alerts.yaml'), 'utf8').replaceAll(
            /series: '(\w+)\{/g,
            (start, name) => `${start}job="${jobOf(name)}", `,
        );

        expectPromtoolToPass(cases, rules);
    });

    needsHelmAnd('prometheus')(
        'Prometheus has data for every panel',
        serving(async ({ address, brokers, keep, url, workload }) => {
            const installation = install();
            const apps = await Promise.all(workload.processes.map(it => it.call('serveMetrics')));
            const prometheus = keep(await startPrometheus(installation, { apps, serve: address }));
            const variables = { __rate_interval: '4s' };
            const firstResult = async expression => {
                const query = expression.replaceAll(/\$(\w+)/g, (_match, name) => variables[name]);
                const ask = async () =>
                    (await prometheus.query(query)).find(it => it.value[1] >= 0);

                // A hard-coded range such as [1m] returns no data with a long scrape interval.
                expect(expression).not.toMatch(/\[\d/);
                return waitFor(ask, 20_000).catch(cause => {
                    throw new Error(`no data: ${query}`, { cause });
                });
            };
            const faults = grafana.panels.find(({ title }) => title.includes('not accepting'));

            // Like Grafana, default to "All", or else to the first value or an empty string.
            for (const { allValue, name, query, type } of grafana.templating.list) {
                if (type === 'query') {
                    const [, series, label] = /^label_values\((.*), (\w+)\)$/.exec(query);
                    const { metric } = await firstResult(series);

                    variables[name] = allValue ?? metric[label] ?? '';
                }
            }
            for (const { targets } of grafana.panels.filter(panel => panel !== faults)) {
                await Promise.all(targets.map(({ expr }) => firstResult(expr)));
            }
            await firstResult(KEDA_QUERY.replaceAll('Orders', 'Calculator'));
            for (const server of [url, ...apps.map(it => `http://${it}`)]) {
                const input = await (await fetch(`${server}/metrics`)).text();
                const result = spawnSync('promtool', ['check', 'metrics'], {
                    encoding: 'utf8',
                    input,
                });

                expect([result.stderr, result.status]).toEqual(['', 0]);
            }
            await brokers[0].call('CONFIG', 'SET', 'maxmemory', 1);
            expect((await firstResult(faults.targets[0].expr)).metric.broker).toBe(
                brokers[0].address,
            );
            await brokers[1].kill();
            await firstResult(faults.targets[1].expr);
        }),
    );
});
