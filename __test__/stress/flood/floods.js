'use strict';

// The floods, and how to judge what each of them did to a manager.

const sum = counters => Object.values(counters).reduce((total, count) => total + count, 0);

/**
 * For each kind: what it sends, and how many datagrams are in the counters that should count it.
 */
const FLOODS = {
    garbage: {
        what: 'nothing that can be read',
        counted: ({ rejected }) => sum(rejected),
    },
    'pairs-of-many': {
        what: 'up and down at one address, each pair with another guid',
        counted: ({ added, ignored, removed, updated }) => added + removed + updated + sum(ignored),
    },
    'pairs-of-one': {
        what: 'up and down at one address with one guid',
        counted: ({ added, ignored, removed }) => added + removed + ignored.late,
    },
    'unknown-down': {
        what: 'down at the address of a real broker with a guid that is not its own',
        counted: ({ ignored }) => ignored.late,
    },
    'elsewhere-down': {
        what: 'down with the guid of a real broker at an address that is not its own',
        counted: ({ ignored }) => ignored.late,
    },
    usurped: {
        what: 'up at the address of a real broker, each with another guid',
        counted: ({ updated }) => updated,
    },
    invented: {
        what: 'up of brokers that do not exist, each with a guid and an address of its own',
        counted: ({ added, ignored }) => added + ignored.fleetFull,
    },
};

const MAX_DELAY_MS = 20;
const MAX_GROWTH_MB = 10;

/**
 * Returns what went wrong in a flood, as lines.
 *
 * @param {object} flood - the result of `FloodTest.flood`
 * @param {object} idle - the result of `FloodTest.idle`, measured before. If the event loop is late
 *     even without a flood, the limit for its delay is higher
 * @param {number} tolerance - by how many datagrams the counters may be wrong
 */
function judge(flood, idle, tolerance) {
    const { delay, kind, lines, lost, memory, missing, stats } = flood;
    const maxDelay = Math.max(MAX_DELAY_MS, 3 * idle.delay.p99);
    const { datagrams, ups, downs, rejected } = stats;
    const uncounted = flood.sent - stats.kernelDrops - FLOODS[kind].counted(stats);
    const faults = {
        'real brokers were removed': lost.length > 0,
        'the event loop was late': delay.p99 > maxDelay,
        'it needs more memory': memory - idle.memory > MAX_GROWTH_MB,
        'it logs too much': repeated(lines).length > 0,
        'datagrams are in no counter': Math.abs(missing) > tolerance,
        'datagrams are neither accepted nor rejected': datagrams !== ups + downs + sum(rejected),
        'datagrams are in the wrong counters': uncounted > tolerance,
    };

    return Object.keys(faults).filter(fault => faults[fault]);
}

/** Lines that differ in nothing but the broker and the numbers. */
function repeated(lines) {
    const causes = lines.map(line => line.replace(/[\w-]*\d[\w.:-]*/g, '#'));
    return causes.filter((cause, place) => causes.indexOf(cause) !== place);
}

module.exports = { FLOODS, judge };
