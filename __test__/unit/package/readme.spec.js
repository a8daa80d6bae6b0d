'use strict';

// The README's example must run, and its headline figures must match the latest benchmark results.

const { spawnSync } = require('node:child_process');
const { runInNewContext } = require('node:vm');

const { failover } = require('../../../docs/gain.json');
const { waitFor } = require('../../../harness/wait.js');
const { Announcer, RustUDPClusterManager } = require('../../../index.js');
const { createLogger } = require('../../support/fake-package.js');
const { ROOT, readSource } = require('../../support/repository.js');
const { freePort } = require('../../support/udp.js');

const readme = readSource('README.md');

/** Returns the values in a row of the first table that has this label. */
const benchmark = label =>
    new RegExp(`^\\| ${label} \\| (.*)`, 'm')
        .exec(readSource('docs/benchmarks.md'))[1]
        .replaceAll('†', '')
        .split(' | ');

it("the docs only install the package by name once it's on npm", () => {
    const pattern =
        '(npm|pnpm|yarn|bun) (add|install|i) ([^`]* )?imqueue-udp-cluster|npx (-y |--yes )?imqueue-udp';
    const { stdout } = spawnSync(
        'grep',
        ['-rnE', pattern, 'README.md', 'docs', 'deploy', 'examples', 'lib'],
        {
            cwd: ROOT,
            encoding: 'utf8',
        },
    );

    expect(stdout).toMatch(readme.includes("isn't on npm yet") ? /^$/ : /^docs\/install\.md:/m);
});

describe('the README', () => {
    it('has a discovery example that reports a broker joining and leaving', async () => {
        const [, code] = /```js\n(.*?discoveryOnly.*?)```/s.exec(readme);
        const [port, lines, logger] = [await freePort(), [], createLogger()];
        const broker = { host: '127.0.0.1', port: 6379 };
        const announcer = new Announcer({ ...broker, destinations: [`127.0.0.1:${port}`], logger });
        const scope = {
            console: { log: line => lines.push(line) },
            OrderService: class {
                async start() {}
            },
            RustUDPClusterManager: class extends RustUDPClusterManager {
                constructor(options) {
                    super({ ...options, logger, port });
                }
            },
        };
        const manager = await runInNewContext(
            `(async () => { ${code}; return manager; })()`,
            scope,
        );

        try {
            await announcer.start();
            await waitFor(() => lines.length > 0);
            await announcer.stop();
            await waitFor(() => lines.length > 1);
        } finally {
            await Promise.all([announcer.stop(), manager.destroy()]);
        }
        expect(lines).toEqual(['127.0.0.1:6379 joined', '127.0.0.1:6379 left']);
    });

    it('quotes the same losses to a full broker as the chart, and the same core', () => {
        const [core, ours] = failover.rows['runs out of memory'];
        const [version] = /core [\d.]+$/.exec(failover.note);

        expect(ours).toBe(0);
        expect(readme).toContain(`${version} loses ${core.toLocaleString('en')} of`);
    });

    it('quotes the same job throughput as docs/benchmarks.md', () => {
        const [ours, , bullmq] = benchmark('1 ms RTT, 50 in flight');

        expect(readme).toContain(
            `${ours} at-least-once jobs per second, against BullMQ's ${bullmq}`,
        );
    });
});
