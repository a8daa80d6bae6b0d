'use strict';

const { execFileSync } = require('node:child_process');
const { setImmediate: nextTurn, setTimeout: sleep } = require('node:timers/promises');

const { ObservedBroker } = require('../../../../lib/cli/fleet/broker.js');
const { BrokerError, Connection } = require('../../../../lib/cli/fleet/connection.js');
const { BrokerPoller } = require('../../../../lib/cli/fleet/poller.js');
const { brokerSymptoms } = require('../../../../lib/cli/fleet/problems.js');
const { Semaphore } = require('../../../../lib/cli/fleet/semaphore.js');

const ENDPOINT = { host: '127.0.0.1', port: 1 };
const REPLIES = { 'CLIENT LIST': '', INFO: '', SCAN: ['0', []], SMEMBERS: [] };

/** Creates pollers for empty fake brokers. `onCommand` can delay a reply. */
function createPollers(count, onCommand) {
    const shared = { brokers: { size: count }, semaphore: new Semaphore(4) };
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

/** Creates a poller whose broker replies from `replies`, keyed by command and first argument. */
function createPoller(replies) {
    const execute = async (command, key) => {
        const reply = replies[`${command} ${key}`] ?? replies[command] ?? REPLIES[command] ?? 0;

        if (reply instanceof Error) {
            throw new BrokerError(Object.assign(reply, { name: 'ReplyError' }), command);
        }
        return reply;
    };

    jest.spyOn(Connection, 'open').mockResolvedValue({ execute, isOpen: true, ping() {} });
    return new BrokerPoller(
        ENDPOINT,
        { prefix: 'imq' },
        { brokers: { size: 1 }, semaphore: new Semaphore(1) },
    );
}

function blockEventLoop(ms) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

it('runs CLIENT LIST on at most four brokers at a time', async () => {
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
    ['reports a broker as slow if its reply is late', () => sleep(1000), ['slow']],
    ["doesn't blame the broker for our own blocked event loop", () => blockEventLoop(300), []],
])('%s', async (_, delay, codes) => {
    const [poller] = createPollers(1, command => command === 'PING' && delay());
    const broker = new ObservedBroker(ENDPOINT);

    broker.announced({ name: 'imq', timeout: 1000 }, 0);
    broker.polled(await poller.poll([], true), 0);
    expect([...brokerSymptoms(broker, 'imq', 0)].map(({ code }) => code)).toEqual(codes);
});

it('counts waiting, staged, due and leased messages as work, but not dead letters', async () => {
    const staged = 'imqueue-broker:drain:1:imq:Orders';
    const poller = createPoller({
        'LLEN imq:Orders': 1,
        [`LLEN ${staged}`]: 10,
        'LLEN imq:Orders:dead-letters': 5,
        'LLEN imq:Mail': 1000,
        ZRANGE: [],
        SMEMBERS: [staged, `${staged}:delayed`, `${staged}Other`],
        [`ZCARD ${staged}:delayed`]: 20,
        'ZCARD imq:Orders:delayed': 700,
        'ZCOUNT imq:Orders:delayed': 100,
        'ZRANGE imq:Orders:lease-heartbeats': ['c'],
        'ZRANGE imq:Orders:lease-index:c': ['lease'],
        'EXISTS lease': 1,
    });
    const { counts } = await poller.poll(['imq:Orders'], true);

    expect(counts.get('imq:Orders')).toMatchObject({
        dead: 5,
        delayed: 720,
        due: 100,
        overdue: 100,
        waiting: 11,
    });
    expect(await poller.countWork(['imq:Orders', 'imq:Mail'])).toBe(1112);
});

it.each([
    [
        'reports a broker as full and unwritable after an OOM error',
        'OOM command not allowed',
        false,
        'memoryFull',
    ],
    [
        'leaves writability unknown after a NOPERM error',
        'NOPERM no permissions',
        undefined,
        undefined,
    ],
])('%s', async (_, reply, isWritable, code) => {
    const reading = await createPoller({ LPUSHX: new Error(reply) }).poll([], true);

    expect([reading.isWritable, reading.fault?.code]).toEqual([isWritable, code]);
});

it.each(['redis_mode', 'server_mode'])('recognizes a Sentinel by its %s', async field => {
    const { fault } = await createPoller({ INFO: `${field}:sentinel` }).poll([], true);

    expect(fault.code).toBe('sentinel');
});

it('never authenticates to a broker that is no longer announced', async () => {
    const poller = createPoller({});

    Connection.open.mockClear();
    expect(await poller.poll([], false)).toMatchObject({ fault: { code: 'refused' } });
    await expect(poller.countWork(['imq:Q'])).rejects.toThrow('is refusing connections');
    expect(Connection.open).not.toHaveBeenCalled();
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
