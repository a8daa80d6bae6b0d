'use strict';

const { execFileSync } = require('node:child_process');
const { setImmediate: nextTurn, setTimeout: sleep } = require('node:timers/promises');

const { ObservedBroker } = require('../../../lib/cli/fleet/broker.js');
const { Connection } = require('../../../lib/cli/fleet/connection.js');
const { BrokerPoller } = require('../../../lib/cli/fleet/poller.js');
const { brokerSymptoms } = require('../../../lib/cli/fleet/problems.js');
const { Turns } = require('../../../lib/cli/fleet/turns.js');

const ENDPOINT = { host: '127.0.0.1', port: 1 };
const REPLIES = { 'CLIENT LIST': '', INFO: '', SCAN: ['0', []], SMEMBERS: [] };

/** Returns pollers of empty brokers. `onCommand` can delay a reply. */
function createPollers(count, onCommand) {
    const shared = { brokers: { size: count }, turns: new Turns(4) };
    const execute = async command => (await onCommand(command), REPLIES[command] ?? 0);

    jest.spyOn(Connection, 'open').mockResolvedValue({
        execute,
        isOpen: true,
        ping: () => execute('PING'),
    });
    return Array.from(
        { length: count },
        () => new BrokerPoller(ENDPOINT, { prefix: 'imq' }, shared),
    );
}

function blockEventLoop(ms) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

it('should ask only a few of 50 brokers for their connections at a time', async () => {
    let [running, peak] = [0, 0];
    const pollers = createPollers(50, async command => {
        if (command === 'CLIENT LIST') {
            peak = Math.max(peak, ++running);
            await nextTurn();
            running -= 1;
        }
    });
    const readings = await Promise.all(pollers.map(poller => poller.poll([], true)));

    expect([peak, readings.filter(({ consumers }) => consumers).length]).toEqual([4, 50]);
});

it.each([
    ['call a broker slow if its reply is late', () => sleep(1000), ['slow']],
    ['not call a broker slow if our own event loop is busy', () => blockEventLoop(300), []],
])('should %s', async (_, delay, codes) => {
    const [poller] = createPollers(1, command => command === 'PING' && delay());
    const broker = new ObservedBroker(ENDPOINT);

    broker.announced({ name: 'imq', timeout: 1000 }, 0);
    broker.polled(await poller.poll([], true), 0);
    expect([...brokerSymptoms(broker, 'imq', 0)].map(({ code }) => code)).toEqual(codes);
});

it('should keep the consumers of 50 brokers with 3,000 clients each in a 32 MB heap', () => {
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
        require.resolve('../../../lib/cli/fleet/consumers.js'),
    ];

    expect(execFileSync(process.execPath, args, { encoding: 'utf8' })).toBe('3000');
});
