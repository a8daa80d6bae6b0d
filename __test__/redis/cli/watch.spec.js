'use strict';

const { stripVTControlCharacters } = require('node:util');

const { times } = require('../../../harness/helpers.js');
const { client, simulate } = require('../../support/simulated-fleet/index.js');

const screen = ({ stdout }) => stripVTControlCharacters(stdout.split('\x1b[H').at(-1)).split('\n');

it.each([
    ['in a pipe', 'watch', undefined],
    ['with --events', 'watch --events', {}],
])('prints each change once %s, but not an ID that keeps changing', async (_, line, terminal) => {
    const fleet = await simulate({ heartbeat: { name: '\x9b' } });
    const [[a], cli] = [fleet.brokers, fleet.start(line, { terminal })];

    await fleet.clock.advance(1000);
    times(3, () => fleet.announce(a));
    fleet.remove(a, 'lapsed');
    await fleet.clock.advance(2000);
    fleet.announce(a);
    expect(cli.stdout.match(/(?<=^\d{4}\S+Z a:1 \(\uFFFD\) ).*/gm)).toEqual([
        'up',
        ...Array(2).fill('announced with a new ID'),
        'silent',
        'up',
    ]);
});

it('prints a fault as JSON', async () => {
    const fleet = await simulate({ heartbeat: { name: '\x9b' }, replies: { LPUSHX: 'OOM' } });
    const cli = fleet.start('watch --json', { terminal: {} });

    await fleet.clock.advance(1000);
    expect(cli.stdout).not.toContain('\x9b');
    expect(JSON.parse(cli.stdout.split('\n')[1])).toEqual({
        address: 'a:1',
        at: expect.any(String),
        fault: { code: 'memoryFull', message: 'is out of memory' },
        name: '\x9b',
        state: 'up',
        text: 'up, out of memory',
    });
});

it('draws right away, and then redraws at the width of the screen', async () => {
    const fleet = await simulate({ clients: [client()], replies: { INFO: 'NOPERM' } });
    const cli = fleet.start('watch', { terminal: { columns: 16, rows: 9 } });

    expect(screen(cli)[0]).toMatch(/^0 of 0 brokers/);
    await fleet.clock.advance(2000);
    expect(screen(cli)).toEqual([
        '1 of 1 brokers from REDIS_CLUSTER accepting messages. Press q to quit.',
        '? Incomplete: a:1 forbids INFO',
        '',
        'BROKER  STATE',
        'a:1     listed',
        '',
        'QUEUE  CONSUMERS',
        'Q      1',
        '',
    ]);
});

it.each([
    [9, ['a:1', '', '', 'BATCHES/S']],
    [0, ['a:1', '', '', 'BATCHES/S']],
    [8, ['a:1', '']],
    [6, ['…']],
])("doesn't scroll a screen with %i rows", async (rows, firstWords) => {
    const fleet = await simulate({ heartbeat: {}, replies: { LPUSHX: 'OOM' } });
    const cli = fleet.start('watch', { terminal: { rows } });

    await fleet.clock.advance(4000);
    const [title, ...lines] = screen(cli);

    expect(title).toBe('0 of 1 brokers accepting messages. Press q to quit.');
    expect(lines.map(line => line.split(' ')[0])).toEqual(['✗', '', 'BROKER', ...firstWords, '']);
});

it.each([
    ['exits', 'q', {}],
    ['exits', '\x03', {}],
    ['runs until a signal', 'x', {}],
    ['runs until a signal', 'q', undefined],
])('%s after the key %j (terminal: %j)', async (outcome, key, terminal) => {
    const cli = (await simulate()).start('watch', { terminal });

    cli.process.stdin.write(key);
    expect((await cli.finish()).code).toBe(outcome === 'exits' ? 0 : undefined);
    cli.process.emit('SIGINT');
    expect((await cli.finish()).code).toBe(0);
});
