'use strict';

// network/doctor.spec.js has all faults, but needs root.

const { startFleet } = require('../../../testing/index.js');
const { runCli } = require('../../helpers/cli.js');

describe('doctor', () => {
    let fleet;

    afterEach(() => fleet.stop());

    it.each([
        ['a good fleet', [], 0, /All is well/],
        ['a missing password', ['--requirepass', 'secret'], 1, /\[passwordMissing\]/],
    ])('should report %s', async (_, fault, code, text) => {
        const args = ['--notify-keyspace-events', 'Ex', '--tcp-keepalive', '15', ...fault];
        fleet = await startFleet({ args, interval: 0.5 });

        const result = await runCli(['doctor', '--port', String(fleet.port)]);
        expect(result).toMatchObject({ code, stdout: expect.stringMatching(text) });
    });
});
