'use strict';

const { brokerStatus, list, plural, printableJson } = require('../../../../lib/cli/format.js');
const {
    brokerTable,
    deadLetterTable,
    problemLines,
    queueTable,
} = require('../../../../lib/cli/tables.js');

const MALICIOUS = 'a\x1b[2J\x9b\u202e\u2028';

/** Parses a table with one row into an object keyed by column title. */
function parseRow(lines) {
    const [titles, cells] = lines.map(line => line.split(/ {2,}/));
    return Object.fromEntries(titles.map((title, index) => [title, cells[index]]));
}

it('pluralizes counts and truncates long lists', () => {
    expect([0, 1, 2].map(count => plural(count, 'key'))).toEqual(['0 keys', '1 key', '2 keys']);
    expect([list([...'abc']), list([...'abcde'])]).toEqual(['a, b, c', 'a, b, c and 2 more']);
});

it.each([
    ['up', 'up', undefined],
    ['up, out of memory', 'up', { code: 'memoryFull', message: 'is out of memory' }],
    ['lost: connection refused', 'lost', { code: 'refused', message: 'is refusing connections' }],
])('describes a broker as "%s"', (expected, state, fault) => {
    expect(brokerStatus({ fault, state })).toBe(expected);
});

it('keeps control characters out of tables, problems and JSON', () => {
    const json = printableJson({ name: MALICIOUS });
    const lines = [
        ...deadLetterTable([{ id: MALICIOUS, queue: MALICIOUS }]),
        ...problemLines({
            problems: [{ level: 'error', message: 'x', subject: MALICIOUS }],
            unknown: [MALICIOUS],
        }),
    ];

    expect([...lines, json].join()).not.toMatch(/\x1b\[2J|[\x9b\u202e\u2028]/);
    expect(JSON.parse(json)).toEqual({ name: MALICIOUS });
});

it('puts each queue count in its own column, and marks unknown ones', () => {
    const counts = { consumers: 1, dead: 4, delayed: 2, leased: null, overdue: 3, waiting: null };
    const atLeast = { ...counts, waiting: 5 };
    const brokers = [{ consumers: 1 }, { consumers: 0 }, { consumers: null }];

    expect(parseRow(queueTable({ queues: [{ ...counts, atLeast, brokers, name: 'A' }] }))).toEqual({
        QUEUE: 'A',
        CONSUMERS: '1',
        WAITING: 'at least 5',
        DELAYED: '2',
        OVERDUE: '3',
        LEASED: '?',
        DEAD: '4',
        'CONSUMERS BY BROKER': '1 0 ?',
    });
});

it("shows a broker's fault, memory and writability", () => {
    const broker = {
        fault: { code: 'memoryFull' },
        isWritable: false,
        maxBytes: 2 ** 21,
        state: 'up',
        usedBytes: 2 ** 20,
        waiting: 0,
    };

    expect(parseRow(brokerTable({ brokers: [broker] }))).toMatchObject({
        STATE: 'up, memoryFull',
        MEMORY: '1/2 MB',
        WAITING: '0',
        WRITABLE: 'no',
    });
});

it.each([
    [
        { 'BATCHES/S': '3', CONNECTIONS: '4', NAME: 'n' },
        { connections: 4, name: 'n', rate: 3 },
    ],
    [
        { MEMORY: '1 MB', PING: '1.3 ms', WRITABLE: 'yes' },
        { isWritable: true, maxBytes: 0, pingMs: 1.26, usedBytes: 1e6 },
    ],
    [
        { MEMORY: '?', PING: '?', WRITABLE: '?' },
        { isWritable: null, pingMs: null, usedBytes: null },
    ],
])('shows the broker cells %j', (cells, broker) => {
    expect(parseRow(brokerTable({ brokers: [{ ...broker, waiting: 0 }] }))).toMatchObject(cells);
});

it("cuts a dead letter's fields to 80 characters", () => {
    expect(parseRow(deadLetterTable([{ id: 'x'.repeat(81) }])).ID).toHaveLength(80);
});
