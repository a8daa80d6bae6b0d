'use strict';

const { brokerTable, deadLetterTable, queueTable } = require('../../../../lib/cli/tables.js');

/** Parses a table with one row into an object keyed by column title. */
function parseRow(lines) {
    const [titles, cells] = lines.map(line => line.split(/ {2,}/));
    return Object.fromEntries(titles.map((title, index) => [title, cells[index]]));
}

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

it('aligns wide characters, in a table of any length', () => {
    const letter = { broker: 'b', bytes: 1, from: 'S', id: 'i' };
    const lines = deadLetterTable([
        { ...letter, queue: '注文履歴' },
        ...Array.from({ length: 50_000 }, () => ({ ...letter, queue: 'A' })),
    ]);

    expect([lines[0], lines[1], lines[50_001]]).toEqual([
        'QUEUE     ID  SENDER  METHOD  BYTES  BROKER',
        '注文履歴  i   S       -       1      b',
        'A         i   S       -       1      b',
    ]);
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

it('shortens a long queue name to fit a narrow screen', () => {
    const queues = [
        { atLeast: {}, brokers: [], consumers: 1, name: 'Orders'.repeat(20), waiting: 6 },
    ];

    expect(queueTable({ queues }, 80)[1]).toMatch(/^Orders\w+…\w+Orders +1 +6 /);
});
