'use strict';

// What the commands print and how they exit, given what the observer found.

jest.mock('../../../../lib/cli/commands/doctor/advice.js', () => ({
    advise: (code, { port = '' }) => `Fix ${code}${port}`,
}));
jest.mock('../../../../lib/cli/commands/doctor/checks.js', () => ({ runChecks: jest.fn() }));
jest.mock('../../../../lib/cli/fleet/observer.js', () => ({ Observer: jest.fn() }));
jest.mock('../../../../lib/cli/interrupted.js');

const { channel } = require('node:diagnostics_channel');
const { EventEmitter } = require('node:events');
const { setImmediate: nextTurn } = require('node:timers/promises');
const { stripVTControlCharacters } = require('node:util');

const { runChecks } = require('../../../../lib/cli/commands/doctor/checks.js');
const { ObservedBroker } = require('../../../../lib/cli/fleet/broker.js');
const { Connection } = require('../../../../lib/cli/fleet/connection.js');
const { Fleet } = require('../../../../lib/cli/fleet/model.js');
const { Observer } = require('../../../../lib/cli/fleet/observer.js');
const { error, warning } = require('../../../../lib/cli/fleet/problems.js');
const { interrupted } = require('../../../../lib/cli/interrupted.js');

/** A terminal control code that `JSON.stringify` doesn't escape. */
const CONTROL = '\x9b';
const QUEUE = {
    brokers: [],
    consumers: 1,
    dead: 0,
    delayed: 0,
    leased: 0,
    name: 'Q',
    overdue: 0,
    waiting: 2,
};

const keyboard = Object.assign(new EventEmitter(), { setRawMode: jest.fn().mockReturnThis() });
const terminal = { write: jest.fn() };
let broker, observer;

/** Returns the exit code, followed by the lines printed. */
async function run(command, settings = {}) {
    const code = await require(`../../../../lib/cli/commands/${command}`).run(settings);
    return [code, ...console.log.mock.calls.join('\n').split('\n')];
}

/** Returns the exit code and the parsed output, which must be safe to print. */
async function runJson(command, settings) {
    const [code, ...lines] = await run(command, { ...settings, json: true });

    expect(lines).toEqual([expect.not.stringContaining(CONTROL)]);
    return [code, JSON.parse(lines[0])];
}

beforeEach(() => {
    const fleet = new Fleet('imq', 0, false);
    const count = () => fleet.update(0);

    broker = new ObservedBroker({ host: 'a', port: 1 });
    broker.announced({ name: 'imq', timeout: 0 }, 0);
    broker.polled({ pingMs: 1 }, 0);
    fleet.brokers.set(broker.address, broker);
    observer = Object.assign(new EventEmitter(), {
        count,
        add: jest.fn(),
        discover: jest.fn(),
        fleet,
        keysOf: name => [`imq:${name}`],
        settle: count,
        snapshot: count(),
    });
    Observer.mockClear().mockReturnValue(observer).inspect = count;
    jest.spyOn(console, 'log').mockImplementation();
    jest.spyOn(process, 'stdin', 'get').mockReturnValue(keyboard);
    keyboard.isTTY = false;
    Object.assign(terminal, { columns: 0, rows: 0 });
    jest.spyOn(process, 'stdout', 'get').mockReturnValue(terminal);
});

afterEach(() => jest.restoreAllMocks());

it.each([
    ['brokers', /^BROKER +STATE/],
    ['queues', /^No queues found/],
])('%s succeeds with an empty broker, and fails without one', async (command, firstLine) => {
    expect((await run(command)).slice(0, 2)).toEqual([0, expect.stringMatching(firstLine)]);
    observer.fleet.brokers.clear();
    expect((await run(command))[0]).toBe(1);
});

describe('brokers and queues', () => {
    const problems = [error('lost', 'died', CONTROL), warning('slow', 'is slow', 'a:1')];
    const inspects = fields => {
        Observer.inspect = () => Object.assign(observer.snapshot, { queues: [QUEUE] }, fields);
    };

    it.each([
        ['brokers', 0, 'problems and gaps', { problems, unknown: ['why'] }],
        ['queues', 0, 'problems', { problems, unknown: [] }],
        ['queues', 1, 'gaps', { problems: [], unknown: ['why'] }],
    ])('%s --json exits with %i and lists the %s', async (command, code, _, fields) => {
        inspects(fields);
        expect(await runJson(command)).toEqual([
            code,
            { [command]: observer.snapshot[command], ...fields },
        ]);
    });

    it.each([
        ['brokers', ['BROKER  STATE', 'a:1     up'], [/^BATCHES/]],
        ['queues', ['QUEUE  CONSUMERS', 'Q      1'], [/^Queue figures/, /^A busy queue/]],
    ])(
        '%s prints the columns that fit, then problems, then notes',
        async (command, table, notes) => {
            terminal.columns = 16;
            inspects({ problems, unknown: ['why'] });
            expect((await run(command)).slice(1)).toEqual([
                ...table,
                '✗ \uFFFD died',
                '! a:1 is slow',
                '? Incomplete: why',
                '',
                ...notes.map(note => expect.stringMatching(note)),
            ]);
        },
    );
});

describe('doctor', () => {
    const result = (check, fields) => ({ check, findings: [], skipped: [], ...fields });

    it.each([
        ['All checks passed.', result('events', { passed: 'fine' })],
        ['No errors found.', result('events', { findings: [warning('slow', 'is slow')] })],
        ['No errors found. Not fully checked: events.', result('events', { skipped: ['why'] })],
        [
            'Services will work, but not with atLeastOnce or safeDelivery: \uFFFD is old.',
            result('leases', { findings: [warning('redisTooOld', 'is old', CONTROL)] }),
        ],
    ])('succeeds with "%s"', async (verdict, last) => {
        runChecks.mockResolvedValue([result('core', { passed: 'fine' }), last]);
        const [code, ...lines] = await run('doctor');

        expect([code, lines.at(-1)]).toEqual([0, verdict]);
    });

    describe('with warnings ahead of the errors', () => {
        const [slow, skew] = [
            warning('slow', 'is slow', 'a:1'),
            warning('skew', 'is late', CONTROL),
        ];
        const [lost, full] = [error('lost', 'died', 'a:2'), error('full', 'is full', 'a:3')];

        beforeEach(() => {
            runChecks.mockResolvedValue([
                result('core', { passed: 'fine' }),
                result('brokers', { findings: [slow, skew], skipped: ['x', 'y'] }),
                result('events', { findings: [lost], skipped: ['z'] }),
                result('leases', { findings: [full] }),
            ]);
        });

        it('prints each finding with its fix, and still fails with the first error', async () => {
            expect(await run('doctor')).toEqual([
                1,
                '✓ core: fine',
                '! brokers: a:1 is slow [slow]',
                '    Fix slow',
                '! brokers: \uFFFD is late [skew]',
                '    Fix skew',
                '✗ events: a:2 died [lost]',
                '    Fix lost',
                '✗ leases: a:3 is full [full]',
                '    Fix full',
                '? brokers: skipped: x, y',
                '? events: skipped: z',
                '',
                '✗ Fix this first: a:2 died',
            ]);
        });

        it('lists the errors first in JSON', async () => {
            const findings = [lost, full, slow, skew].map(finding => ({
                ...finding,
                fix: `Fix ${finding.code}9`,
            }));

            expect(await runJson('doctor', { port: 9 })).toEqual([
                1,
                {
                    findings,
                    first: findings[0],
                    ok: false,
                    passed: ['core'],
                    skipped: [
                        { check: 'brokers', reason: 'x' },
                        { check: 'brokers', reason: 'y' },
                        { check: 'events', reason: 'z' },
                    ],
                },
            ]);
        });
    });

    it('checks the named brokers, along with what discovery found and logged', async () => {
        const settings = { mustBeAnnounced: ['a:2', 'a:3'], wait: 9 };

        runChecks.mockResolvedValue([]);
        observer.discover.mockImplementation(() =>
            channel('imqueue-udp-cluster:log').publish({
                code: 'replay',
                message: 'Manager: a: b',
            }),
        );
        await run('doctor', settings);
        expect(Observer).toHaveBeenCalledWith({ ...settings, isEager: true });
        expect(observer.add.mock.calls).toEqual([['a:2'], ['a:3']]);
        expect(observer.discover).toHaveBeenCalledWith(settings);
        expect(runChecks).toHaveBeenLastCalledWith({
            logs: new Map([['replay', 'a: b']]),
            observer,
            settings,
            snapshot: observer.snapshot,
        });
    });

    it('groups similar findings and skipped checks, and fails with the first error', async () => {
        const findings = [warning('lost', 'left', 'a:1'), error('lost', 'died', 'a:2')];

        runChecks.mockResolvedValue([
            result('core', { passed: 'fine' }),
            result('brokers', { findings }),
            ...['events', 'leases'].map(check => result(check, { skipped: ['why'] })),
        ]);
        expect(await run('doctor')).toEqual([
            1,
            '✓ core: fine',
            '✗ brokers: a:2 died. Also: a:1 [lost]',
            '    Fix lost',
            '? events, leases: skipped: why',
            '',
            '✗ Fix this first: a:2 died',
        ]);
    });
});

describe('with two dead letters', () => {
    const letters = ['{"id":"x","from":"Shop","message":{"method":"pay"}}', '{'];
    const list = settings => run('dead-letters', { limit: 2, queue: 'Q', ...settings });
    let close, move;

    beforeEach(() => {
        [close, move] = [jest.fn(), jest.fn(() => 1)];
        jest.spyOn(Connection, 'open').mockResolvedValue({
            close,
            async execute(command, key) {
                if (command === 'EVAL') {
                    return move();
                }
                return key === 'imq:Q:dead-letters' ? letters.length : 0;
            },
            range: async (_, index) => [Buffer.from(letters.at(index))],
        });
    });

    it('dead-letters shows both, even if one is corrupt', async () => {
        expect(await list()).toEqual([
            0,
            'QUEUE  ID             SENDER  METHOD  BYTES  BROKER',
            'Q      x              Shop    pay     51     a:1',
            'Q      (undecodable)  -       -       1      a:1',
            'Found 2 dead letters on 1 broker.',
        ]);
    });

    it('dead-letters stops at --limit within one list', async () => {
        expect(await runJson('dead-letters', { limit: 1, queue: 'Q' })).toMatchObject([
            0,
            { deadLetters: [{ id: 'x' }], total: 2 },
        ]);
    });

    it('dead-letters applies --limit across brokers, and includes raw content in JSON', async () => {
        observer.fleet.brokers.set(
            'a:2',
            Object.assign(new ObservedBroker({ host: 'a', port: 2 }), { removed: undefined }),
        );
        expect(JSON.parse((await list({ json: true }))[1])).toMatchObject({
            deadLetters: [{ id: 'x', message: { method: 'pay' } }, { base64: 'ew==' }],
            total: 4,
        });
    });

    it.each([
        ['dead-letters', 0, 'Found 0 dead letters', {}],
        ['dead-letters', 0, 'Showing the first 1.', { limit: 1, queue: 'Q' }],
        ['dead-letters', 1, '✗ No queue has that name', { queue: 'Typo' }],
        ['requeue', 1, 'No queue has that name', { id: 'y', queue: 'Typo' }],
        ['requeue', 1, '✗ Q has no dead letter that matches --id', { id: 'y', queue: 'Q' }],
    ])('%s exits with %i and says "%s"', async (command, expected, text, settings) => {
        const [code, ...lines] = await run(command, settings);

        expect([code, lines.at(-1)]).toEqual([expected, expect.stringContaining(text)]);
    });

    it.each([
        ['every letter', undefined, [1, 1], 2],
        ['only the letters that were still there', undefined, [1, 0], 1],
        ['the letter that matches --id', 'x', [1], 1],
    ])('requeue counts %s', async (_, id, replies, requeued) => {
        replies.forEach(reply => move.mockReturnValueOnce(reply));
        expect(await runJson('requeue', { id, queue: 'Q' })).toEqual([
            0,
            { asked: 1, problems: [], requeued, unknown: [] },
        ]);
    });

    it.each([
        ['requeue', { requeued: 0 }],
        ['dead-letters', { deadLetters: [], total: 0 }],
    ])(
        "%s fails without blaming its arguments if a broker can't be read",
        async (command, fields) => {
            broker.reading.found = { queues: ['imq:Q'], staged: new Set(['imq:Q']) };
            Connection.open.mockRejectedValue(new Error(CONTROL));
            expect(await runJson(command, { id: 'x', queue: 'Q' })).toEqual([
                1,
                { ...fields, asked: 0, problems: [], unknown: [`a:1 ${CONTROL}`] },
            ]);
        },
    );

    it('dead-letters searches every queue by default, with the given credentials', async () => {
        const settings = { access: { password: 'secret' }, limit: 9 };

        broker.reading.found = { queues: ['imq:A', 'imq:Q', 'imq:Z'], staged: new Set() };
        expect((await run('dead-letters', settings)).at(-1)).toBe(
            'Found 2 dead letters on 1 broker.',
        );
        expect(Observer).toHaveBeenCalledWith({ ...settings, isEager: true });
        expect(observer.discover).toHaveBeenCalledWith(settings);
        expect(Connection.open.mock.calls).toEqual([[broker.endpoint, settings.access]]);
        expect(close).toHaveBeenCalledTimes(1);
    });

    it('requeue succeeds for a known queue that has none', async () => {
        broker.reading.found = { queues: ['imq:Mail'], staged: new Set() };
        expect(await run('requeue', { queue: 'Mail' })).toEqual([
            0,
            'Requeued 0 messages on 1 broker.',
        ]);
    });

    it('dead-letters says that a drain has staged more', async () => {
        broker.reading.found = { queues: [], staged: new Set(['imq:Q', 'imq:Q:dead-letters']) };
        expect(await list()).toContain('? Incomplete: a:1 has dead letters staged by a drain');
    });

    it.each([
        ['announced', 'lapsed'],
        ['listed', 'unlisted'],
    ])("dead-letters doesn't connect to a broker that is no longer %s", async (state, reason) => {
        broker.removed = reason;
        expect(await list()).toContain(`? Incomplete: a:1 is no longer ${state}`);
        expect(Connection.open).not.toHaveBeenCalled();
    });
});

describe('watch', () => {
    const change = { address: 'a:1', at: 'noon', name: CONTROL, text: 'up' };

    it.each([
        ['in a pipe', false, {}, 'noon a:1 (\uFFFD) up'],
        ['with --events', true, { events: true }, 'noon a:1 (\uFFFD) up'],
        ['with --json', true, { json: true }, JSON.stringify(change).replace(CONTROL, '\\u009b')],
    ])('prints one line per change %s', async (_, isTTY, settings, line) => {
        terminal.isTTY = isTTY;
        await run('watch', settings);
        observer.emit('change', change);
        expect(console.log.mock.calls).toEqual([[line]]);
    });

    it('draws problems, brokers and queues right away, at the width of the screen', async () => {
        Object.assign(terminal, { columns: 16, isTTY: true, rows: 9 });
        Object.assign(observer.snapshot, { queues: [QUEUE], unknown: ['why'] });
        await run('watch', { list: { origin: '--brokers' } });
        expect(stripVTControlCharacters(terminal.write.mock.lastCall[0]).split('\n')).toEqual([
            '1 of 1 brokers from --brokers accepting messages. Press q to quit.',
            '? Incomplete: why',
            '',
            'BROKER  STATE',
            'a:1     up',
            '',
            'QUEUE  CONSUMERS',
            'Q      1',
            '',
        ]);
    });

    it.each([
        ['exits', 'q', true],
        ['exits', '\x03', true],
        ['keeps running', 'x', true],
        ['keeps running', 'q', false],
    ])('%s after the key %j (terminal: %s)', async (outcome, key, isTTY) => {
        keyboard.isTTY = terminal.isTTY = isTTY;
        interrupted.mockReturnValueOnce(new Promise(() => {}));
        const exit = run('watch').then(([code]) => code === 0 && 'exits');

        keyboard.emit('data', Buffer.from(key));
        expect(await Promise.race([exit, nextTurn('keeps running')])).toBe(outcome);
    });

    it.each([
        [8, ['', 'BROKER', 'a:1', '', '', 'BATCHES/S']],
        [0, ['', 'BROKER', 'a:1', '', '', 'BATCHES/S']],
        [7, ['', 'BROKER', 'a:1', '']],
        [5, ['', 'BROKER', '…']],
    ])('redraws without scrolling a screen with %i rows', async (rows, firstWords) => {
        Object.assign(terminal, { isTTY: true, rows });
        await run('watch');
        observer.snapshot.brokers[0].isUsable = false;
        observer.emit('tick');
        const [title, ...lines] = stripVTControlCharacters(terminal.write.mock.lastCall[0]).split(
            '\n',
        );

        expect(title).toBe('0 of 1 brokers accepting messages. Press q to quit.');
        expect(lines.map(line => line.split(' ')[0])).toEqual([...firstWords, '']);
    });
});
