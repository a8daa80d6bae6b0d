'use strict';

const { runCli } = require('../../helpers/cli.js');

describe('announce', () => {
    it.each([
        [['0.0.0.0:6379'], /^host "0\.0\.0\.0" is not /],
        [['127.0.0.1:6379', '--name='], /^option "name" must be /],
        [['127.0.0.1:6379', '--key-file', '/no/such/file'], /^the key file \/no\/such\/file: /],
    ])('should say in one line what is wrong: %j', async (args, message) => {
        const { code, stderr } = await runCli(['announce', ...args]);
        expect(code).toBe(2);
        expect(stderr.trim()).toMatch(message);
        expect(stderr.trim()).not.toContain('\n');
    });
});
