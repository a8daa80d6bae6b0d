'use strict';

const { spawnSync } = require('node:child_process');
const { chromium } = require('playwright-core');

const { startFleet } = require('../../../testing/index.js');
const { freeTcpPort } = require('../../../testing/ports.js');
const { waitFor } = require('../../../testing/workload/wait.js');
const { RunningCli, runCli } = require('../../helpers/cli.js');
const { skipIf } = require('../../helpers/skip-if.js');
const { LOOPBACK_BROADCAST, Sender, datagram } = require('../../helpers/udp.js');

const CHROMIUM = spawnSync('sh', ['-c', 'command -v chromium']).stdout?.toString().trim();

describe('serve', () => {
    const things = [];
    let fleet;
    let url;

    beforeEach(async () => {
        fleet = await startFleet({ brokers: 0, interval: 0.5 });
        const http = `127.0.0.1:${await freeTcpPort()}`;
        const command = new RunningCli(['serve', '--port', String(fleet.port), '--http', http]);
        things.push(command);
        await command.logged(/The fleet is at/);
        url = `http://${http}`;
    });

    afterEach(async () => {
        await Promise.all(things.splice(0).map(thing => thing.close()));
        await fleet.stop();
    });

    const get = async path => {
        const response = await fetch(url + path);
        return { status: response.status, body: await response.text() };
    };

    it('should sum queues for autoscalers once all brokers are known', async () => {
        expect(await get('/queues.json')).toMatchObject({ status: 503 });
        const brokers = await Promise.all([fleet.add(), fleet.add()]);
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
        await brokers[1].call('ACL', 'SETUSER', 'default', '-@all');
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

    skipIf(!CHROMIUM && 'needs chromium', describe)('in a browser', () => {
        let browser;
        let page;

        beforeEach(async () => {
            browser = await chromium.launch({ executablePath: CHROMIUM });
            things.push(browser);
            page = await browser.newPage();
            await page.goto(url);
        });

        const card = ({ address }) => page.locator(`[data-broker="${address}"]`);

        it('should show a broker when it joins, and mark it when it is killed', async () => {
            await page.getByText('No broker was heard yet').waitFor();
            const broker = await fleet.add();
            await card(broker)
                .getByText(/^up for/)
                .waitFor();

            process.kill(broker.pid, 'SIGKILL');
            await card(broker)
                .getByText(/(refuses|closes) connections/)
                .waitFor();
        });

        it('should draw the waiting messages again when they change', async () => {
            const broker = await fleet.add();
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
            const broker = await fleet.add({ announce: false });
            const sender = new Sender(fleet.port);
            things.push(sender);
            await sender.send(datagram({ ...broker, interval: 60, name }), LOOPBACK_BROADCAST);
            await card(broker).getByText(name).waitFor();
            expect(await page.locator('img').count()).toBe(0);
        });
    });
});
