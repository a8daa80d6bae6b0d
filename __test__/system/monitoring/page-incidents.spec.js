'use strict';

// What the dashboard shows in a real browser when something happens to the fleet that it polls.

const { execFile } = require('node:child_process');
const { promisify } = require('node:util');
const { chromium } = require('playwright-core');

const { times } = require('../../../harness/helpers.js');
const { waitFor } = require('../../../harness/wait.js');
const { COMMAND, withFleet } = require('../../support/cli.js');
const { bury, client, push, repeat, simulate } = require('../../support/simulated-fleet/index.js');
const { noProgram, skipIf, which } = require('../../support/skip-if.js');

jest.setTimeout(60_000);

const holding = (...data) => ({ clients: [client()], data, heartbeat: {} });
const dead = count => push(count, 'imq:Q:dead-letters');

skipIf(noProgram('chromium'), describe)('the page', () => {
    let browser, fleet, page;

    beforeAll(async () => {
        browser = await chromium.launch({ executablePath: which('chromium') });
        page = await browser.newPage({ locale: 'en-US', viewport: { width: 360, height: 640 } });
    });
    afterAll(() => browser?.close());

    const texts = selector => page.locator(selector).allTextContents();
    const text = async selector => (await texts(selector)).join('\n');

    async function serve(...brokers) {
        fleet = await simulate(...brokers);
        await fleet.serve();
        return fleet.brokers;
    }

    /** Loads the page after some virtual time. */
    async function after(seconds) {
        await fleet.clock.advance(1000 * seconds);
        await page.goto(fleet.url);
        await page.locator('#state span').waitFor();
    }

    function kill(broker) {
        broker.isDown = true;
        fleet.remove(broker, 'lapsed');
    }

    it("shows dead letters' most common errors as text, and doctor's advice for every problem", async () => {
        const markup = '<img src=x>';

        await serve(
            {
                data: [
                    ...bury('imq:Q', 'down', 'down', markup, undefined),
                    push(1, 'imq:Old:dead-letters'),
                ],
            },
            { data: bury('imq:Q', 'down'), info: { maxmemory: 100, used_memory: 90 } },
        );
        await after(3);
        expect(await texts('.errors > *')).toEqual([
            'Most common errors, among 4 of them:',
            '3 × down',
            `1 × ${markup}`,
        ]);
        await page.locator('#warning-deadLetters summary').press('Enter');
        await page.getByText('Their errors are unknown.').waitFor();
        const banner = await text('#problems');
        const { findings } = await fleet.json('doctor');
        const advice = findings.filter(({ code }) => /^(dead|memory|noCons)/.test(code));

        expect(advice).toHaveLength(5);
        for (const line of advice.flatMap(({ commands = [], fix }) => [fix, ...commands])) {
            expect(banner).toContain(line);
        }
        expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(360);
    });

    it('warns about a killed broker until it returns', async () => {
        const [a] = await serve(holding(push(5)), holding(), holding());

        kill(a);
        await fleet.after(2);
        fleet.clock.skip(3_600_000);
        await after(2);
        expect(await texts('#state, #usable')).toEqual(['1 warning', '2 of 3 accepting messages']);
        expect(await text('#problems')).toContain('It had 5 messages when last seen');
        a.isDown = false;
        fleet.announce(a);
        await after(3);
        expect(await text('#state')).toBe('OK');
    });

    it('says "at least" wherever a killed broker is missing from a count', async () => {
        const [a] = await serve(holding(dead(5), push(500)), holding(dead(2), push(200)));

        kill(a);
        await after(3);
        for (const selector of ['#problems', '#queues .trouble']) {
            expect(await text(selector)).toContain('has at least 2 dead letters');
            expect(await text(selector)).toContain('has a backlog of at least 200 messages');
        }
        expect(await texts('#queues td')).toContain('Dead lettersat least 2');
        await page.locator('#waiting .u-legend').getByText('at least 200').waitFor();
        // The chart still has those samples after the broker returns.
        a.isDown = false;
        fleet.announce(a);
        await after(3);
        await page.locator('#waiting .u-legend').getByText('700', { exact: true }).waitFor();
        expect(await text('#waiting-partial')).toBe('(at least)');
    });

    it('names both the dead letters and the missing consumer', async () => {
        const [a] = await serve(holding(dead(7)));

        a.clients = [];
        await after(7);
        expect(await text('#queues .trouble')).toBe('has 7 dead letters; has no consumer');
        expect(await text('#problems')).toMatch(/Q has 7 dead letters.*Q has no consumer/);
    });

    it('stays OK while a queue appears', async () => {
        const brokers = await serve(holding(), holding());

        brokers.forEach(({ clients }) => clients.push(client({ queue: 'New' })));
        for (let second = 0; second < 5; second += 1) {
            await after(1);
            expect(await texts('#state, #waiting-partial')).toEqual(['OK', '']);
        }
        expect(await text('#count')).toBe('(2)');
    });

    it('finds dead letters among more queues than it can count', async () => {
        await serve({
            clients: times(1200, queue => client({ queue })),
            data: [repeat(1200, '"lpush", "imq:" .. i, ""'), dead(7)],
        });
        await after(6);
        expect(await text('#problems')).toContain('Q has 7 dead letters');
        expect(await text('#count')).toBe('(at least 1,000)');
    });

    it('tells a real restart that lost its data from one that kept it, and prints a command that runs', () =>
        withFleet({ brokers: 0, isListed: true }, async ({ fleet: real, serve: start }) => {
            const args = ['--appendonly', 'yes', '--appendfsync', 'always'];
            const [a, b] = [
                await real.add({ announce: false }),
                await real.add({ announce: false, args }),
            ];
            const queue = `-it's $HOME`;

            await a.call(...push(5));
            await b.call(...push(2, `imq:${queue}:dead-letters`));
            const { get, url } = await start();

            await waitFor(
                async () => (await get('/fleet.json')).queues[1]?.waiting === 5,
                20_000,
                100,
            );
            await page.goto(url);
            await Promise.all(
                [a, b].map(it => it.kill().then(() => it.start({ announce: false }))),
            );
            await page
                .getByText('restarted without its data. It had 5 messages when last seen')
                .waitFor();
            await page
                .locator('#changes tr', { hasText: b.address })
                .getByText(/restarted$/)
                .waitFor();

            const command = await page.getByText('cluster requeue').innerText();
            const script = `npx() { shift 2; "$NODE" "$CLI" "$@"; }; ${command}`;
            const env = { ...process.env, CLI: COMMAND[1], NODE: COMMAND[0] };

            await promisify(execFile)('sh', ['-c', script], { env });
            expect(await b.call('LLEN', `imq:${queue}`)).toBe(2);
        }));
});
