'use strict';

const { execFileSync } = require('node:child_process');

const { listClients } = require('../../../../lib/cli/fleet/consumers.js');

describe.each(['brpop', 'blmpop'])('a reader that waits in %s', command => {
    const line = (name, cmd) => `id=1 name=${name} age=1 idle=0 flags=b cmd=${cmd}\n`;

    it('has no leases, even if its process has a manager with atLeastOnce', async () => {
        const list =
            line('imq:Mail:writer+outbox:pid:1:host:a', 'ping') +
            line('imq:Work:reader:pid:1:host:a', command);
        const { consumers } = await listClients({ execute: async () => list }, 'imq');

        expect(consumers.get('imq:Work')).toMatchObject([{ isAtLeastOnce: false }]);
    });

    it("makes the consumers unknown if Redis won't let it have a name", async () => {
        const execute = async name =>
            name === 'CLIENT LIST' ? line('', command) : Promise.reject(new Error('NOPERM'));

        await expect(listClients({ execute }, 'imq')).rejects.toThrow('NOPERM');
    });
});

it('keeps the consumers of 50 brokers with 3,000 clients each in a 32 MB heap', () => {
    const script = `
        const { listClients } = require(process.argv[1]);
        const line = (_, id) => 'id=1 name=imq:OrdersClient-' + id + ':client:reader:pid:1:host:orders-7d9f8c6b5d-' +
            id + ' age=1 idle=0 flags=b ' + 'x'.repeat(300) + ' cmd=blmove';
        const execute = async () => Array.from({ length: 3000 }, line).join('\\n');
        const lists = [];

        (async () => {
            while (lists.length < 50) {
                lists.push(await listClients({ execute }));
            }
            process.stdout.write(String(lists[0].consumers.size));
        })();`;
    const args = [
        '--max-old-space-size=32',
        '-e',
        script,
        require.resolve('../../../../lib/cli/fleet/consumers.js'),
    ];

    expect(execFileSync(process.execPath, args, { encoding: 'utf8' })).toBe('3000');
});
