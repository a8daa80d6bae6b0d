'use strict';

const { runScript } = require('../../support/run-node.js');
const { startFixture } = require('../../support/start-fixture.js');

describe("a test's child process", () => {
    it.each([
        [0, 'finishes its work', 'mustFinish(new Promise(setImmediate))'],
        [1, 'hangs', 'mustFinish(new Promise(() => {}))'],
        [1, 'exits with 0 midway', 'mustFinish(new Promise(() => {})); process.exit(0)'],
        [7, 'exits with 7 midway', 'mustFinish(new Promise(() => {})); process.exit(7)'],
        [0, 'exits explicitly, as required', 'mustExitExplicitly(); process.exit()'],
        [1, 'runs out of work instead', 'mustExitExplicitly()'],
    ])('exits with %i if it %s', async (code, _, source) => {
        const result = await runScript(`
            const { mustExitExplicitly, mustFinish } = require('./harness/must-finish.js');
            ${source};
        `);

        expect(result).toMatchObject({ code });
    });

    it('exits with 1 if it hangs after end()', async () => {
        expect(await startFixture('stuck-shutdown-process.js', {}, { quiet: true }).end()).toBe(1);
    });
});
