'use strict';

const { runNode, runScript } = require('../helpers/run-node.js');

const timeout = 90_000;
jest.setTimeout(timeout);

describe('npm run demo', () => {
    it('should answer calls while brokers join, leave, crash, fill up and freeze, and a service is killed', async () => {
        const { code, stderr, stdout } = await runNode(['demo'], { timeout });

        expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
        expect(stdout).toMatch(/[\d,]+ {2}@imqueue\/core alone\n +[\d,]+ {2}with this package/);
        expect(stdout).toMatch(/A \d+ +B - +C \d+ +D \d+\n\nCalls answered: \d{4}/);
        expect(stdout).toMatch(/taken over [1-9]\d* calls. Answered: (\d+) of \1\n/);
    });

    it('should exit with 1 if calls fail', async () => {
        const withoutLpush = `
            require('./demo/failover.js').fleetOptions = () => ({
                args: ['--rename-command', 'LPUSH', ''],
                brokers: 3,
            });
            require('./demo');
        `;
        const { code, stdout } = await runScript(withoutLpush, { timeout });

        expect(stdout).toMatch(/another reason: [1-9]/);
        expect(code).toBe(1);
    });
});
