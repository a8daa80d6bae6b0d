'use strict';

// Runs the dashboard's script against a minimal DOM. system/monitoring/ uses a real browser.

const { readFileSync } = require('node:fs');
const { runInNewContext } = require('node:vm');

const SCRIPT = readFileSync(
    require.resolve('../../../../lib/cli/commands/serve/page/page.mjs'),
    'utf8',
);
const EMPTY = { brokers: [], changes: [], charts: {}, problems: [], queues: [], unknown: [] };

class Element {
    childNodes = [];
    append = (...children) => this.childNodes.push(...children);
    appendChild = this.append;
    toString = () => this.childNodes.join('');
}

/** Draws the page once, and returns its elements by selector. */
async function draw(fleet, fetch = async () => ({ json: () => ({ ...EMPTY, ...fleet }) })) {
    const page = {};
    const document = {
        createElement: () => new Element(),
        querySelector: selector => (page[selector] ??= new Element()),
    };

    // The script schedules its next refresh when it's done.
    await new Promise(setTimeout =>
        runInNewContext(SCRIPT, { AbortSignal, document, fetch, setTimeout, window: {} }),
    );
    return page;
}

const lines = ({ childNodes }) => childNodes.map(child => `${child.className}: ${child}`);
const rows = table =>
    table.childNodes
        .slice(1)
        .map(row => Object.fromEntries(row.childNodes.map(cell => cell.childNodes.map(String))));
const problem = (level, subject) => ({ code: 'lost', level, message: 'is lost', subject });

it.each([
    ['good: No problems found', {}],
    [': Checking…', { hasPending: true }],
    ['warning: Incomplete: why', { unknown: ['why'] }],
    ['error: a is lost (and 1 more)', { problems: [problem('error', 'a'), problem('error', 'b')] }],
])('summarizes the problems as "%s"', async (line, fleet) => {
    expect(lines((await draw(fleet))['#problems'])).toEqual([line]);
});

it("marks the page as stale if the server doesn't respond", async () => {
    const page = await draw({}, () => Promise.reject(new Error('down')));

    expect(page.main.className).toBe('stale');
});

it.each([
    ['good: 1 of 1', [true]],
    ['error: 1 of 2', [true, false]],
    ['error: 0 of 0', []],
])('counts the usable brokers as "%s"', async (summary, usable) => {
    const page = await draw({ brokers: usable.map(isUsable => ({ isUsable })) });

    expect(lines(page['#usable'])).toEqual([`${summary} accepting messages`]);
});

it.each([
    [{ Broker: '#1 a:1', Memory: '?', Ping: '?', State: 'up' }, {}],
    [
        { 'Batches/s': '0', Connections: '3', Ping: '1.3 ms' },
        { connections: 3, pingMs: 1.26, rate: 0 },
    ],
    [{ Memory: '64 MB, no limit' }, { maxBytes: 0, usedBytes: 2 ** 26 }],
    [{ Memory: '64 of 128 MB' }, { maxBytes: 2 ** 27, usedBytes: 2 ** 26 }],
    [{ State: 'up, a replica' }, { fault: { message: 'is a replica' } }],
    [{ State: 'lost: connection refused' }, { fault: { code: 'refused' }, state: 'lost' }],
])('shows a broker with %j', async (cells, broker) => {
    const page = await draw({ brokers: [{ address: 'a:1', state: 'up', ...broker }] });

    expect(rows(page['#brokers'])).toMatchObject([cells]);
});

it('lists queues with problems first, at their worst level, and marks partial counts', async () => {
    const atLeast = { consumers: 1, dead: 5, delayed: 3, leased: null, overdue: 4, waiting: 2 };
    const queue = { ...atLeast, atLeast, brokers: [{ ...atLeast, address: 'a:1' }] };
    const page = await draw({
        brokers: queue.brokers,
        problems: [problem('error', 'B'), problem('warning', 'B')],
        queues: [
            { ...queue, name: 'A' },
            { ...queue, name: 'B', waiting: null },
        ],
    });

    expect(rows(page['#queues'])[0]).toEqual({
        Queue: 'B',
        Consumers: '1',
        Waiting: 'at least 2',
        Delayed: '3',
        Overdue: '4',
        Leased: '?',
        'Dead letters': '5',
        'Consumers by broker': '#1: 1 ',
        'Waiting by broker': '#1: 2 ',
    });
    expect(page['#queues'].childNodes[1].className).toBe('error');
    expect(page['#partial'].textContent).toBe('(at least)');
});
