'use strict';

const { spawnSync } = require('node:child_process');
const { chromium } = require('playwright-core');

const { Announcer } = require('../../../index.js');
const { freeTcpPort } = require('../../../testing/ports.js');
const { waitFor } = require('../../../testing/workload/wait.js');
const { Broker } = require('../../helpers/broker.js');
const { RunningCli, runCli } = require('../../helpers/cli.js');
const { createLogger } = require('../../helpers/harness.js');
const { skipIf } = require('../../helpers/skip-if.js');
const { freePort } = require('../../helpers/udp.js');

const noBrowser = spawnSync('chromium', ['--version']).status !== 0 && 'needs chromium';

describe('serve', () => {
    const things = [];
    let port;
    let url;

    beforeEach(async () => {
        port = await freePort();
        const http = `127.0.0.1:${await freeTcpPort()}`;
        const command = new RunningCli(['serve', '--port', String(port), '--http', http]);
        things.push(command);
        await command.line(/The fleet is at/);
        url = `http://${http}`;
    });

    afterEach(async () => {
        await Promise.all(things.splice(0).map(thing => thing.close()));
    });

    /** Starts a Redis that announces itself. */
    async function start(options) {
        const broker = await Broker.start({ module: null });
        const announcer = new Announcer({
            destinations: [`127.0.0.1:${port}`],
            host: '127.0.0.1',
            interval: 0.5,
            logger: createLogger(),
            port: broker.port,
            ...options,
        });
        things.push(broker, { close: () => announcer.stop() });
        await announcer.start();
        return broker;
    }

    const get = async path => {
        const response = await fetch(url + path);
        return { status: response.status, body: await response.text() };
    };

    it('should sum queues for autoscalers once all brokers are known', async () => {
        expect(await get('/queues.json')).toMatchObject({ status: 503 });
        const brokers = await Promise.all([start(), start()]);
        await Promise.all(brokers.map(it => it.call('LPUSH', 'imq:Orders', 1, 2, 3)));
        await brokers[0].call('ZADD', 'imq:Mails:delayed', 1, 'x');
        await brokers[0].call('LPUSH', 'imq-job:Report', 1);
        await brokers[0].call('LPUSH', 'imq:Orders:worker:4711:1700000000000', 1);
        const client = 'OrderClient-0123456789abcdef0123456789abcdef-1:client';
        await brokers[1].call('LPUSH', `imq:${client}`, 1);

        await waitFor(async () => (await get('/queues.json')).status === 200);
        await waitFor(async () => (await get('/queues.json')).body.includes('Report'));
        expect(JSON.parse((await get('/queues.json?queue=Empty&queue=Orders')).body)).toEqual({
            Empty: 0,
            Orders: 6,
        });
        expect(JSON.parse((await get('/queues.json')).body)).toEqual({
            'imq-job:Report': 1,
            Mails: 0,
            Orders: 6,
        });
        const { body } = await get('/metrics');
        expect(body).toContain('imqueue_fleet_waiting_messages{queue="Orders"} 6\n');
        expect(body).toContain('imqueue_fleet_delayed_messages{queue="Mails"} 1\n');

        // An unknown number must not be shown as 0.
        await brokers[1].call('CONFIG', 'SET', 'requirepass', 'secret');
        await brokers[1].call('CLIENT', 'KILL', 'TYPE', 'normal').catch(() => {});
        await waitFor(async () => (await get('/queues.json')).status === 503);
    });

    it('should list its pages in the answer to an unknown path', async () => {
        for (const path of ['/nothing', '//', '/%zz']) {
            const body = 'Unknown page. Pages: /, /events, /metrics, /queues.json\n';
            expect(await get(path)).toEqual({ status: 404, body });
        }
    });

    it('should say if its address is in use', async () => {
        const { code, stderr } = await runCli(['serve', '--http', url.slice('http://'.length)]);
        expect(code).toBe(2);
        expect(stderr).toMatch(/^Cannot serve at 127\.0\.0\.1:\d+ \(EADDRINUSE\)/);
    });

    skipIf(noBrowser, describe)('in a browser', () => {
        let browser;
        let page;

        beforeEach(async () => {
            browser = await chromium.launch({
                args: ['--no-sandbox'],
                executablePath: '/usr/bin/chromium',
            });
            things.push(browser);
            page = await browser.newPage();
            await page.goto(url);
        });

        const card = ({ address }) => page.locator(`[data-broker="${address}"]`);

        it('should show a broker within a second after it joins, and mark it when it is killed', async () => {
            await page.getByText('No broker was heard yet').waitFor();
            const broker = await start();
            await card(broker)
                .getByText(/^up for/)
                .waitFor({ timeout: 1000 });

            process.kill(broker.pid, 'SIGKILL');
            await card(broker)
                .getByText(/(refuses|closes) connections/)
                .waitFor({ timeout: 3000 });
        });

        it('should draw the waiting messages again when they change', async () => {
            const broker = await start();
            const line = card(broker).locator('.waiting path');
            const waiting = card(broker).locator('.waiting b');
            const push = async count => {
                await broker.call('LPUSH', 'imq:Orders', ...Array(count).fill('x'));
            };

            await push(100);
            await waitFor(async () => (await waiting.textContent()) === '100');
            const before = await line.getAttribute('d');
            await push(200);
            await waitFor(async () => (await waiting.textContent()) === '300');
            expect(await line.getAttribute('d')).not.toBe(before);
            await page.getByRole('cell', { name: 'Orders' }).waitFor();
        });

        it('should show names from the network as text', async () => {
            const name = '<img src=x onerror=alert(1)>';
            const broker = await start({ name });
            await card(broker).getByText(name).waitFor();
            expect(await page.locator('img').count()).toBe(0);
        });
    });
});
