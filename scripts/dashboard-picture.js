'use strict';

// Generates docs/fleet.png, a screenshot of the dashboard while one of three brokers fills up.
//
//     npm run build && node scripts/dashboard-picture.js && pngquant -f --ext .png docs/fleet.png
//
// Requires `chromium` on the PATH. The picture ships in the npm package, so `pngquant` shrinks it.

const { execFileSync } = require('node:child_process');
const { join } = require('node:path');
const { chromium } = require('playwright-core');

const ensureRedis = require('../lib/testing/ensure-redis.js');
const { startFleet } = require('../lib/testing/index.js');
const { freePort } = require('../lib/testing/ports.js');
const { ServerProcess } = require('../lib/testing/server-process.js');
const { startWorkload } = require('../harness/index.js');
const { sleep } = require('../harness/wait.js');

const ROOT = join(__dirname, '..');
const PICTURE = join(ROOT, 'docs', 'fleet.png');
const WIDTH = 1000;

/** How much history the charts show on each side of the fault. */
const PHASE_MS = 12_000;

/** Builds up a backlog for a service that isn't running, on every broker that accepts writes. */
function buildBacklog({ brokers }) {
    const send = broker => broker.call('LPUSH', 'imq:Mailer', '{}').catch(() => {});

    return setInterval(() => brokers.forEach(send), 500);
}

async function main() {
    const executablePath = execFileSync('which', ['chromium'], { encoding: 'utf8' }).trim();

    ensureRedis();
    const fleet = await startFleet({ args: ['--maxmemory', '64mb'], brokers: 3 });
    const workload = await startWorkload({
        manager: { port: fleet.port, atLeastOnce: true },
        name: 'Orders',
        services: 2,
        workMs: 100,
    });

    await workload.setRate(200);
    const address = `127.0.0.1:${await freePort()}`;
    const args = ['serve', '--port', String(fleet.port), '--http', address];
    const serve = new ServerProcess(process.execPath, [join(ROOT, 'lib/cli/index.js'), ...args]);
    const backlogTimer = buildBacklog(fleet);

    await serve.waitForLog(address);
    await sleep(PHASE_MS);
    await fleet.brokers[1].call('SETRANGE', 'ballast', 64 * 2 ** 20, '.');
    await sleep(PHASE_MS);

    const browser = await chromium.launch({ executablePath });
    const page = await browser.newPage({ viewport: { height: 1200, width: WIDTH } });

    await page.goto(`http://${address}`);
    await page.locator('#problems').getByText('is out of memory').waitFor();
    const { y } = await page.locator('section', { hasText: 'Recent events' }).boundingBox();

    await page.screenshot({ clip: { height: y, width: WIDTH, x: 0, y: 0 }, path: PICTURE });
    clearInterval(backlogTimer);
    await Promise.all([browser.close(), serve.stop(), workload.close()]);
    await fleet.stop();
    console.log(`Picture: ${PICTURE}`);
}

main().catch(error => {
    console.error(`dashboard-picture: ${error.message}`);
    process.exit(1);
});
