'use strict';

const { runNode } = require('../support/run-node.js');
const { onLinux } = require('../support/skip-if.js');

const timeout = 300_000;
jest.setTimeout(timeout);

const bench = (line, env) => runNode(['bench', ...line.split(' ')], { env, timeout });

onLinux('benchmarks read /proc', describe)('npm run bench', () => {
    it('measures a small idle fleet', async () => {
        const { code, stderr, stdout } = await bench(
            'fleet --brokers 2 --managers 3 --clients 1 --processes 2 --seconds 2',
        );

        expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
        const rows = stdout
            .match(/^\| (core|this).*/gm)
            .map(line => line.split('|').slice(2, -1).map(Number));

        expect(rows).toHaveLength(4);
        for (const row of rows) {
            expect(row.map(Number.isFinite)).toEqual(Array(7).fill(true));
            // Six readers, plus at least one writer per process.
            expect(row[1]).toBeGreaterThanOrEqual(8);
        }
        // Leases cost extra commands.
        expect(rows[3][2]).toBeGreaterThan(rows[2][2]);
    });

    it('measures small backlogs', async () => {
        const { code, stderr, stdout } = await bench('backlog --largest 2000');

        expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
        expect(stdout.match(/^\| (\d[\d,]*|core.*|this.*) \| /gm)).toHaveLength(15 + 2 + 6);
        expect(stdout).not.toMatch(/NaN|undefined/);
    });

    it('measures latency for every workload and setup', async () => {
        const { code, stderr, stdout } = await bench('latency --brokers 2 --seconds 1');

        expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
        expect(stdout.match(/^\| 2 .*%( \| \d+ \/ \d+){5} \|$/gm)).toHaveLength(7);
        expect(stdout.match(/^\| block .* ms( \| \d+ \/ \d+){3} \|$/gm)).toHaveLength(4);
    });

    it('measures job throughput for every queue, and the wait for one stored job', async () => {
        const { stderr, stdout } = await bench('jobs --ms 100 --rounds 1');

        // The exit code depends on the machine's speed.
        expect(stderr).toBe('');
        expect(stdout.match(/^\| [^|]+in flight[^|]*( \| [1-9][\d,]*( †)?){3} /gm)).toHaveLength(
            12,
        );
        expect(stdout.match(/^\| wait for [^|]+( \| [\d.,]+( †)?){4} /gm)).toHaveLength(3);
    });

    it('times the tools at two sizes', async () => {
        const { code, stderr, stdout } = await bench('tools --queues 2 --rounds 1');

        expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
        expect(stdout.match(/^\| [^|]+( \| [\d.,]+){2} \|$/gm)).toHaveLength(12);
    });

    it('measures what the defaults cost', async () => {
        const { stderr, stdout } = await bench('defaults --ms 100 --rounds 1');

        // The exit code depends on the machine's speed.
        expect(stderr).toBe('');
        expect(stdout.match(/^\| [^|]+( \| [1-9][\d,]*( †)?){5} \|$/gm)).toHaveLength(4);
    });

    it('measures events for every system', async () => {
        const { stderr, stdout } = await bench('events --ms 100 --rounds 1');

        // The exit code depends on the machine's speed.
        expect(stderr).toBe('');
        expect(stdout.match(/^\| [^|]+( \| [1-9][\d,]*( †)?){3} \|$/gm)).toHaveLength(8);
    });

    it('rejects an unoptimized addon', async () => {
        const NAPI_RS_NATIVE_LIBRARY_PATH = require.resolve('../support/fixtures/debug-addon.js');

        expect(await bench('calls', { NAPI_RS_NATIVE_LIBRARY_PATH })).toMatchObject({
            code: 2,
            stderr: expect.stringMatching(/unoptimized.*Run `npm run build` first/),
            stdout: '',
        });
    });

    it("rejects a size that isn't a positive integer", async () => {
        expect(await bench('fleet --brokers 0')).toMatchObject({
            code: 2,
            stderr: 'bench: --brokers must be a positive integer, got 0\n',
        });
    });
});
