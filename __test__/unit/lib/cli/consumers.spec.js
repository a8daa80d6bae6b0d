'use strict';

const { execFileSync } = require('node:child_process');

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
