'use strict';

// The dashboard's page in a real browser. `serve` supplies the files, and the tests the data.

const { chromium } = require('playwright-core');

const { times } = require('../../../harness/helpers.js');
const { RunningCli } = require('../../support/cli.js');
const { freePort } = require('../../support/ports.js');
const { noProgram, skipIf, which } = require('../../support/skip-if.js');

jest.setTimeout(60_000);

const EMPTY = { brokers: [], changes: [], charts: {}, problems: [], queues: [], unknown: [] };
const SIZES = [
    [1280, 720],
    [360, 640],
];

const problem = (level, subject, message = 'is lost') => ({
    code: 'lost',
    level,
    message,
    subject,
});
const broker = fields => ({
    address: 'a:1',
    connections: null,
    name: 'blue',
    pingMs: null,
    rate: null,
    state: 'up',
    usedBytes: null,
    ...fields,
});

function queue(name, waiting = 0, counts = {}) {
    const atLeast = {
        consumers: 1,
        dead: 0,
        delayed: 0,
        leased: 0,
        overdue: 0,
        waiting,
        ...counts,
    };

    return { ...atLeast, atLeast, brokers: [{ ...atLeast, address: 'a:1' }], name };
}

/** 1,000 queues, of which every tenth has no consumer. */
const LARGE = {
    brokers: [broker()],
    problems: times(100, id => problem('error', `Q${990 - 10 * id}`, 'has no consumer')),
    queues: times(1000, id => queue(`Q${id}`, id, { delayed: id === 7 ? 9 : 0 })),
};

skipIf(noProgram('chromium'), describe)('the page', () => {
    let browser, fleet, page, server, url;

    beforeAll(async () => {
        const address = `127.0.0.1:${await freePort()}`;

        url = `http://${address}`;
        server = new RunningCli(['serve', '--http', address, '--port', await freePort()]);
        browser = await chromium.launch({ executablePath: which('chromium') });
        await server.logged('The dashboard is at');
    });
    afterEach(() => page?.close());
    afterAll(() => Promise.all([browser?.close(), server?.close()]));

    /** Opens the page. From then on, it shows `fleet`, or gets no answer if that's undefined. */
    async function open(data, [width, height] = SIZES[0]) {
        fleet = data;
        page = await browser.newPage({ locale: 'en-US', viewport: { width, height } });
        await page.route('**/fleet.json', route =>
            fleet
                ? route.fulfill({ json: { ...EMPTY, ...fleet }, status: fleet.status })
                : route.abort(),
        );
        await page.clock.install();
        await page.goto(url);
        await page.locator('#state span').waitFor();
    }

    async function update(data, text) {
        fleet = data;
        await page.clock.fastForward(1000);
        await page.getByText(text).first().waitFor();
    }

    const firstNames = async (count = 3) =>
        (await page.locator('#queues tbody td:first-child').allInnerTexts()).slice(0, count);
    const rows = selector =>
        page
            .locator(`${selector} tbody tr`)
            .evaluateAll(all =>
                all.map(row =>
                    Object.fromEntries(
                        [...row.cells].map(cell => [...cell.childNodes].map(it => it.textContent)),
                    ),
                ),
            );

    it.each([
        ['good', 'No problems found', 'OK', {}],
        ['', 'Checking…', 'Checking', { hasPending: true }],
        ['warning', 'Incomplete: why', 'Incomplete', { unknown: ['why'] }],
        ['error', 'a is lost', '1 error', { problems: [problem('error', 'a')] }],
    ])(
        'shows a "%s" banner that says "%s", and "%s" in the title',
        async (level, text, title, data) => {
            await open(data);
            const line = page.locator('[aria-live=polite] li');

            expect([
                await line.getAttribute('class'),
                await line.innerText(),
                await page.title(),
            ]).toEqual([level, text, `${title} · @imqueue fleet`]);
        },
    );

    it.each([
        ['good', '1 of 1', [true]],
        ['error', '1 of 2', [true, false]],
        ['error', '0 of 0', []],
    ])('counts the usable brokers as %s with %s', async (level, count, usable) => {
        await open({ brokers: usable.map(isUsable => broker({ isUsable })) });
        expect(await page.locator(`#usable .${level}`).innerText()).toBe(
            `${count} accepting messages`,
        );
    });

    it("shows each broker's figures, starting with those that have a problem", async () => {
        const cases = [
            [{ Broker: '#1 a:1', Memory: '?', Ping: '?', State: 'up' }, {}],
            [
                { 'Batches/s': '0', Connections: '3', Ping: '1.3 ms' },
                { connections: 3, pingMs: 1.26, rate: 0 },
            ],
            [{ Memory: '64 MB, no limit' }, { maxBytes: 0, usedBytes: 2 ** 26 }],
            [{ Memory: '64 of 128 MB' }, { maxBytes: 2 ** 27, usedBytes: 2 ** 26 }],
            [{ State: 'up, a replica' }, { fault: { message: 'is a replica' } }],
            [
                { Problem: 'is lost', State: 'lost: connection refused' },
                { fault: { code: 'refused' }, state: 'lost' },
            ],
        ];
        const expected = cases.map(([cells]) => cells);

        await open({
            brokers: cases.map(([, fields], id) => broker({ address: `a:${id + 1}`, ...fields })),
            problems: [problem('warning', 'a:6')],
        });
        expect(await rows('#brokers')).toMatchObject([expected.pop(), ...expected]);
    });

    it('orders queues by severity and size, says what is wrong, and marks partial counts', async () => {
        const counts = { dead: 5, delayed: 3, leased: null, overdue: 4 };

        await open({
            brokers: [broker()],
            problems: [
                problem('error', 'D', 'is bad'),
                problem('warning', 'D'),
                problem('warning', 'C'),
            ],
            queues: [
                queue('A', 50),
                queue('B', 900),
                queue('C', 9),
                { ...queue('D', 2, counts), waiting: null },
            ],
        });
        expect(await firstNames(4)).toEqual(['D', 'C', 'B', 'A']);
        expect((await rows('#queues'))[0]).toEqual({
            Queue: 'D',
            Problem: 'is bad; is lost',
            Consumers: '1',
            Waiting: 'at least 2',
            Delayed: '3',
            Overdue: '4',
            Leased: '?',
            'Dead letters': '5',
            'Consumers by broker': '#1: 1 ',
            'Waiting by broker': '#1: 2 ',
        });
        expect(await page.locator('#queues tbody tr').first().getAttribute('class')).toBe('error');
    });

    it.each([
        ['no answer', undefined],
        ['an error', { status: 503 }],
    ])(
        'says since when the server has given %s, and keeps the numbers readable',
        async (_, answer) => {
            const data = { queues: [queue('Orders', 7)] };

            await open(data);
            await update(answer, /server has been unreachable since \d\d:\d\d:\d\d/);
            expect(await page.title()).toMatch(/^Unreachable since/);
            expect(await rows('#queues')).toMatchObject([{ Waiting: '7' }]);
            expect(
                await page.evaluate("getComputedStyle(document.querySelector('main')).opacity"),
            ).toBe('1');
            await update(data, 'No problems found');
        },
    );

    it('keeps text selected while the numbers change', async () => {
        await open({ queues: [queue('Orders', 7)] });
        await page.getByText('Orders').selectText();
        await update({ queues: [queue('Orders', 4321)] }, '4,321');
        expect(await page.evaluate('String(getSelection())')).toBe('Orders');
    });

    it("selects a focused command, and doesn't swap it for another queue's", async () => {
        const failing = name => ({ ...problem('warning', name), commands: [`discard ${name}`] });

        await open({ problems: [failing('A')] });
        await page.getByText('discard A').focus();
        await update(
            { problems: [{ ...problem('error', 'a:1'), code: 'new' }, failing('A')] },
            'a:1',
        );
        expect(await page.evaluate('String(getSelection())')).toBe('discard A');
        await update({ problems: [failing('B'), failing('A')] }, 'discard B');
        expect(await page.evaluate('String(getSelection())')).not.toBe('discard B');
    });

    describe.each(SIZES)('at %i by %i pixels', (...size) => {
        const [width, height] = size;

        async function expectInView(locator) {
            const box = await locator.boundingBox();

            expect([box.y >= 0, box.y + box.height <= height, box.x + box.width <= width]).toEqual([
                true,
                true,
                true,
            ]);
        }

        it('sorts and filters 1,000 queues with the keyboard', async () => {
            const column = name =>
                page.locator('#queues').getByRole('columnheader', { exact: true, name });

            await open(LARGE, size);
            expect(await firstNames()).toEqual(['Q990', 'Q980', 'Q970']);
            await column('Waiting').getByRole('button').focus();
            for (const [order, names] of [
                ['descending', ['Q999', 'Q998', 'Q997']],
                ['ascending', ['Q0', 'Q1', 'Q2']],
                [null, ['Q990', 'Q980', 'Q970']],
            ]) {
                await page.keyboard.press('Enter');
                expect([
                    await column('Waiting').getAttribute('aria-sort'),
                    await firstNames(),
                ]).toEqual([order, names]);
            }
            await page.keyboard.press('Tab');
            await page.keyboard.press('Space');
            expect(await firstNames(1)).toEqual(['Q7']);
            await column('Queue').getByRole('button').press('Enter');
            await page.getByRole('searchbox').pressSequentially('q99');
            expect(await firstNames()).toEqual(['Q99', 'Q990', 'Q991']);
            await page.getByRole('searchbox').fill('');
            await page.getByRole('button', { name: 'Show all 1,000' }).press('Enter');
            expect(await page.locator('#queues tbody tr').count()).toBe(1000);
        });

        it('opens the other problems, and keeps them open', async () => {
            await open(LARGE, size);
            await page.getByText('And 99 more').press('Enter');
            await page.locator('details').getByText('Q0').waitFor();
            await page.locator('details').evaluate(list => list.scrollTo(0, 500));
            await update(
                {
                    ...LARGE,
                    problems: [{ ...problem('error', 'a:1'), code: 'new' }, ...LARGE.problems],
                },
                'a:1 is lost',
            );
            expect(await page.getByText('Q0 has no consumer').first().isVisible()).toBe(true);
            expect(await page.evaluate('document.activeElement.textContent')).toBe('And 99 more');
            await update(undefined, 'has been unreachable');
            expect(await page.locator('details').evaluate(list => list.scrollTop)).toBe(500);
        });

        it('shows the top after a sort, and row 101 after "Show all"', async () => {
            const row = index => page.locator('#queues tbody tr').nth(index);
            const scrolled = () => page.locator('#queues').evaluate(it => it.parentNode.scrollTop);

            const data = { ...LARGE, queues: LARGE.queues.slice(0, 200) };

            await open(data, size);
            await row(99).scrollIntoViewIfNeeded();
            await page.locator('#queues').getByRole('button', { name: 'Delayed' }).click();
            expect(await scrolled()).toBe(0);
            await page.getByRole('button', { name: 'Show all' }).press('Enter');
            await update({ ...data, problems: data.problems.slice(1) }, '99 errors');
            await expectInView(row(100));
            expect(await row(100).evaluate(it => it.matches(':focus'))).toBe(true);
            await page.getByRole('searchbox').fill('q');
            expect(await scrolled()).toBe(0);
        });

        it("filters only the queues, and keeps a broker's address on one line", async () => {
            const address = 'redis-1.eu-west-1.example.com:6379';
            const changes = [{ address, at: '2030-01-01', text: 'restarted '.repeat(30) }];
            const problems = [problem('error', address, 'is lost '.repeat(30))];

            await open({ ...LARGE, brokers: [broker({ address })], changes, problems }, size);
            await page.getByRole('searchbox').fill('q99');
            expect(await page.locator('#count').innerText()).toBe('(11 of 1,000)');
            for (const table of ['#brokers', '#changes']) {
                const box = await page.locator(table).getByText(address).boundingBox();

                expect(box.height).toBeLessThan(25);
            }
        });

        it('keeps the headers and the state in view, and the brokers close', async () => {
            await open(LARGE, size);
            expect((await page.locator('#brokers').boundingBox()).y).toBeLessThan(1.5 * height);
            await page.locator('#queues tbody tr').nth(90).scrollIntoViewIfNeeded();
            await expectInView(page.locator('#queues thead'));
            await page.locator('#changes').scrollIntoViewIfNeeded();
            await expectInView(page.getByText('100 errors'));
        });

        it('shows long names and direction overrides as plain text', async () => {
            const names = ['Invoices'.repeat(200), 'a\u202Etxt.exe'];
            const series = names.map(name => ({ name, values: [1] }));

            await open(
                {
                    brokers: [broker()],
                    charts: { waiting: { series, times: [1] } },
                    problems: names.map(name => ({ ...problem('error', name), code: name.length })),
                    queues: names.map(name => queue(name)),
                },
                size,
            );
            const legend = await page.locator('#waiting .u-legend').boundingBox();
            const overflows = await page
                .locator('html, section, .rows')
                .evaluateAll(all => all.filter(it => it.scrollWidth > it.clientWidth).length);

            const banner = await page.locator('#problems').boundingBox();

            expect([legend.height < 100, banner.height < 150, overflows]).toEqual([true, true, 0]);
            expect((await page.locator('body').innerText()).match(/a.txt\.exe/g)).toEqual(
                times(3, () => 'a\uFFFDtxt.exe'),
            );
        });
    });
});
