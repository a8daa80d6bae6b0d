'use strict';

const { checkDeliveryModes } = require('../../../../lib/cli/commands/doctor/delivery-modes.js');
const { listClients } = require('../../../../lib/cli/fleet/consumers.js');

const OWNER = 'pid:1:host:app';

/** Lists the consumers of `imq:Work`, given the last command that each reader sent. */
async function listConsumers(...commands) {
    const line = (role, command) =>
        `id=1 name=imq:Work:${role}:${OWNER} age=9 idle=0 flags=b cmd=${command} user=default`;
    const lines = [line('writer+outbox', 'ping'), ...commands.map(one => line('reader', one))];
    const { consumers } = await listClients({ execute: async () => lines.join('\n') });

    return consumers.get('imq:Work');
}

it("follows a reader's state from one listing to the next", async () => {
    for (const [fields, expected] of [
        ['idle=9 flags=b cmd=brpop', { idle: 0, isAtLimit: false }],
        ['idle=9 flags=N cmd=brpop', { idle: 9, isAtLimit: false }],
        ['idle=9 flags=N cmd=llen', { idle: 9, isAtLimit: true }],
    ]) {
        const execute = async () => `id=1 name=imq:Work:reader:${OWNER} age=9 ${fields}`;
        const { channels, consumers } = await listClients({ execute });

        expect([...channels, ...consumers.get('imq:Work')]).toMatchObject(['reader', expected]);
    }
});

it("fails instead of finding no consumers if they can't name their connections", async () => {
    const execute = jest
        .fn()
        .mockResolvedValueOnce('id=1 name= age=9 idle=0 flags=b cmd=brpop')
        .mockRejectedValue(new Error('NOPERM'));

    await expect(listClients({ execute })).rejects.toThrow('NOPERM');
});

describe('two containers with the same pid and hostname', () => {
    it('count as two consumers', async () => {
        const consumers = await listConsumers('blmove', 'blmove');

        expect(consumers.map(({ owner }) => owner)).toEqual([OWNER, `${OWNER} (2)`]);
    });

    it('are reported if only one uses atLeastOnce, whichever connected first', async () => {
        const readers = [
            ['imq:Work', await listConsumers('blmove', 'brpop')],
            ['imq:Work', await listConsumers('brpop', 'blmove')],
        ];

        expect([...checkDeliveryModes(readers, false)]).toMatchObject([{ code: 'notAtLeastOnce' }]);
    });
});
