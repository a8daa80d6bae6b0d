'use strict';

// Faults between one process and one broker, and consumers whose handlers never finish.

const { times } = require('../../../harness/helpers.js');
const { client, push, simulate, summarize } = require('../../support/simulated-fleet/index.js');

const writer = (idle, cmd = 'lpush', host = 'x') => client({ cmd, host, idle, role: 'writer' });
const subscription = channels => client({ channels, idle: 0, role: 'subscription' });
const OTHER = [client({ host: 'y' }), writer(0, 'ping', 'y')];
const BUSY = client({ cmd: 'llen', idle: 0 });

/** Runs `doctor` on one broker for each list of connections. */
async function doctor(lists, format = 'json') {
    const fleet = await simulate(...lists.map(clients => ({ clients: [...clients, ...OTHER] })));

    return fleet[format]('doctor');
}

const aboutServices = ({ findings }) =>
    findings.filter(({ subject }) => !/^.:1$/.test(subject)).map(summarize);

it.concurrent.each([
    [
        'a consumer whose connections to one broker only linger',
        'warning missedBroker: Q has consumers that are not reading from b:1: pid:1:host:x',
        [client(), writer(0)],
        [client({ idle: 9 }), writer(9)],
    ],
    [
        'a subscriber whose connections to one broker only linger',
        'error missedBroker: pid:1:host:x subscribes to events, but not on b:1',
        [subscription(2), writer(0)],
        [subscription(2), writer(9)],
    ],
    [
        'a subscriber that never connected to one broker',
        'error missedBroker: pid:1:host:x subscribes to events, but not on b:1',
        [subscription(1), writer(99)],
        [],
    ],
    [
        'a sender whose connection to one broker only lingers',
        'warning missedBroker: pid:1:host:x does not reach b:1',
        [writer(0)],
        [writer(9, 'ping')],
    ],
])('names the process and the broker for %s', async (_, finding, ...lists) => {
    const report = await doctor(lists);

    expect(aboutServices(report)).toEqual([finding]);
    expect(report.reach).toEqual([
        { misses: ['b:1'], process: 'pid:1:host:x', reaches: ['a:1'] },
        { misses: [], process: 'pid:1:host:y', reaches: ['a:1', 'b:1'] },
    ]);
});

it.concurrent.each([
    ['frozen', [client({ idle: 9 }), writer(9)], [client({ idle: 9 }), writer(9)]],
    ['blocked, while its transport runs', [client(), writer(0)], [client({ idle: 9 }), writer(1)]],
    ['stock and blocked', [client(), writer(9)], [client({ idle: 9 }), writer(30)]],
])("doesn't blame the network if a consumer is %s", async (_, ...lists) => {
    const report = await doctor(lists);

    expect([report.first.code, report.reach]).toEqual(['stalledConsumer', []]);
});

it.concurrent.each([
    ['a stock consumer that rarely sends', [client(), writer(0)], [client(), writer(99)]],
    [
        'a stock subscriber that rarely sends',
        [subscription(1), writer(0)],
        [subscription(1), writer(99)],
    ],
    [
        "another application's subscriber",
        [subscription(2), writer(0)].map(line => line.replace('imq:', 'staging:')),
        [],
    ],
])('finds nothing wrong with %s', async (_, ...lists) => {
    const report = await doctor(lists);

    expect([aboutServices(report), report.reach]).toEqual([[], []]);
});

it.concurrent('warns about a subscriber that is silent on every broker', async () => {
    expect(aboutServices(await doctor([[subscription(2), writer(99)], []]))).toEqual([
        'warning missedBroker: pid:1:host:x subscribes to events, but is frozen or cut off from every broker',
    ]);
});

it.concurrent('counts the replies that wait for a client that is cut off', async () => {
    const queue = 'C-0:client';
    const fleet = await simulate(
        { clients: [client({ queue }), writer(0)] },
        { clients: [client({ idle: 9, queue }), writer(9)], data: [push(2, `imq:${queue}`)] },
    );

    expect(aboutServices(await fleet.json('doctor'))).toEqual([
        expect.stringMatching(
            /^error missedBroker: imq:C-0:client has 2 messages but no consumer on b:1/,
        ),
    ]);
});

it.concurrent("doesn't list queues under a process's sentence", async () => {
    const { stdout } = await doctor([[client(), subscription(2), writer(0)], []], 'run');

    expect(stdout).toMatch(/but not on b:1 \[missedBroker\]\n.*\n! queues: Q has consumers that/);
});

it.concurrent('prints who reaches which broker, and ends on the doubt', async () => {
    const healthy = times(25, id => writer(0, 'ping', `pod${id}`));
    const { lines } = await doctor([[...healthy, writer(0)], healthy], 'run');
    const table = lines.slice(lines.findIndex(line => line.startsWith('PROCESS')));

    expect([...table.slice(0, 3), ...table.slice(21)]).toEqual([
        'PROCESS           MISSES  CONNECTED TO',
        'pid:1:host:x      b:1     a:1',
        'pid:1:host:pod0   -       a:1, b:1',
        'And 7 more, which --json lists.',
        '',
        'No errors found, but pid:1:host:x does not reach b:1.',
    ]);
});

it.concurrent("doesn't say that nothing is connected if a subscriber is", async () => {
    const fleet = await simulate({ clients: [subscription(2), writer(0)] });

    expect((await fleet.run('doctor')).stdout).not.toMatch(/no services.* are connected/);
});

describe('with every slot taken, doctor', () => {
    const busy = replies => ({ clients: [BUSY], data: [push(3)], replies });

    it.concurrent('says if no handler finishes, without calling it an error', async () => {
        const { code, lines, stdout } = await (
            await simulate(busy({}), { clients: [BUSY] })
        ).run('doctor');

        expect(stdout).toMatch(/\[noProgress\]\n.*deadlock/);
        expect(stdout).not.toContain('normal');
        expect([code, lines.at(-1)]).toEqual([
            0,
            'No errors found, but Q has waiting messages, and no handler finished in 5 seconds.',
        ]);
    });

    it.concurrent('says so too if all the waiting messages were delayed', async () => {
        const fleet = await simulate({ clients: [BUSY], data: ['ZADD imq:Q:delayed 1 job'] });

        expect(aboutServices(await fleet.json('doctor'))[0]).toContain('noProgress');
    });

    it.concurrent("only says that it's busy if any broker's oldest message is taken", async () => {
        let count = 0;
        const fleet = await simulate(busy({}), busy({ LINDEX: () => `message ${count++}` }));

        expect(aboutServices(await fleet.json('doctor'))).toEqual([
            expect.stringContaining('concurrencyLimit'),
        ]);
    });

    it.concurrent("admits that it can't tell if LINDEX is forbidden", async () => {
        const report = await (await simulate(busy({}), busy({ LINDEX: 'NOPERM' }))).json('doctor');

        expect(aboutServices(report)).toEqual([expect.stringContaining('concurrencyLimit')]);
        expect(report.skipped).toContainEqual({
            check: 'queues',
            reason: 'cannot tell whether handlers finish: b:1 forbids LINDEX',
        });
    });
});
