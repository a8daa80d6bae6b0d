'use strict';

// This needs an idle machine. If the service falls behind the demo's 500 calls per second, the
// brokers that stop take a backlog with them.

const { runNode, runScript } = require('../support/run-node.js');

/** The demo takes about 50 seconds. */
const timeout = 180_000;
jest.setTimeout(timeout);

describe('npm run demo', () => {
    it('answers calls while brokers join, leave, crash, fill up and freeze, and a host dies', async () => {
        const { code, stderr, stdout } = await runNode(['scripts/demo'], { timeout });

        expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
        expect(stdout).toMatch(
            /no options.*\n +[\d,]+ {2}@imqueue\/core alone\n +[\d,]+ {2}with this package/,
        );
        expect(stdout).toMatch(
            /readBatchSize.*\n +([\d,]+|-) {2}@imqueue\/core alone.*\n +[\d,]+ {2}with this package/,
        );
        expect(stdout).toMatch(/A \d+ +B - +C \d+ +D \d+\n\nCalls answered: \d{4}/);
        expect(stdout).toContain('Calls failed for another reason: 0\n');
        expect(stdout).toMatch(/took over [1-9]\d* calls. Answered: (\d+) of \1\n/);
    });

    it('fails if it exits before its end', async () => {
        const result = await runScript("require('./scripts/demo'); process.exit(0);");

        expect(result).toMatchObject({
            code: 1,
            stderr: expect.stringContaining('exited before it had finished'),
        });
    });
});
