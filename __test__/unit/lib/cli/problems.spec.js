'use strict';

// The thresholds and wording of problems. See fleet.spec.js for how they change over time.

const { ObservedBroker, distinct } = require('../../../../lib/cli/fleet/broker.js');
const { Fleet } = require('../../../../lib/cli/fleet/model.js');
const { error, errorsFirst, warning } = require('../../../../lib/cli/fleet/problems.js');

const SERVER = { name: 'imq', timeout: 1000 };
const DOWN = { fault: { code: 'refused', message: 'is down' }, pingMs: undefined };

/** Creates a fleet with one broker per reading, at a:1, a:2 and so on. */
function createFleet(...readings) {
    const fleet = new Fleet('imq', 0, false);

    readings.forEach(({ isListed, removed, ...reading }, index) => {
        const broker = Object.assign(new ObservedBroker({ host: 'a', port: index + 1 }), {
            isListed,
            removed,
        });

        broker.polled({ pingMs: 1, ...reading }, 0);
        fleet.brokers.set(broker.address, broker);
    });
    return fleet;
}

const createBroker = reading => createFleet(reading).brokers.get('a:1');
const found = (...queues) => ({ queues, staged: new Set() });
const queue = (counts, ...consumers) => ({
    consumers: new Map([['imq:Q', consumers.map(one => ({ idle: 0, owner: 'x', ...one }))]]),
    counts: new Map([
        ['imq:Q', { dead: 0, delayed: 0, due: 0, overdue: 0, waiting: 0, ...counts }],
    ]),
});

/** Describes the problems that these readings lead to, and marks those that took 3 seconds. */
function problemsOf(...readings) {
    const fleet = createFleet(...readings);
    const [, early, late] = [0, 2999, 3000].map(now =>
        fleet
            .update(now)
            .problems.map(({ level, message, subject }) => `${level}: ${subject} ${message}`),
    );

    return late.map(text => (early.includes(text) ? text : `later ${text}`));
}

describe('a broker', () => {
    const memory = (used, policy) => ({
        info: { maxmemory: '100', maxmemory_policy: policy, used_memory: used },
    });
    const clients = count => ({ info: { connected_clients: count, maxclients: '100' } });

    it.each([
        ['is 80% full', memory('80')],
        ['has 10 free connections', clients('90')],
        ['responds in 250 ms', { lagMs: 50, pingMs: 300 }],
        ['was taken off the list', { removed: 'unlisted' }],
        [
            'no longer has a memory limit',
            { info: { evicted_keys: '1', maxmemory: '0', maxmemory_policy: 'allkeys-lru' } },
        ],
        ['may be draining', { found: { queues: [], staged: new Set(['key']) } }],
    ])('has no problems if it %s', (_, reading) => {
        expect(problemsOf(reading, {})).toEqual([]);
    });

    it.each([
        ['warning: a:1 is using 98% of maxmemory', memory('98')],
        ['warning: a:1 is using 99% of maxmemory', memory('99', 'volatile-lru')],
        ['error: a:1 has room for 0 more connections', clients('101')],
        ['later warning: a:1 takes 251 ms to respond', { pingMs: 251 }],
        ['warning: a:1 is responding but is not announced', { removed: 'lapsed' }],
        ['error: a:1 is responding but is not announced', { removed: 'neverAnnounced' }],
        ['error: a:1 is down', { ...DOWN, removed: 'neverAnnounced' }],
        ['warning: a:1 is no longer listed and is down', { ...DOWN, removed: 'unlisted' }],
        [
            'warning: a:1 is no longer announced and now belongs to another fleet',
            { removed: 'replaced' },
        ],
        [
            'error: a:1 is no longer announced and is down. It had 7 messages when last seen',
            { ...DOWN, ...queue({ dead: 1, delayed: 2, waiting: 4 }), removed: 'lapsed' },
        ],
    ])('is reported with "%s"', (expected, reading) => {
        expect(problemsOf(reading, {})).toEqual([expected]);
    });

    it('has a write rate of 0 when idle, once it has been watched for over 500 ms', () => {
        const broker = createBroker({ info: {} });
        const rate = now => (broker.polled({ info: {} }, now), broker.view().rate);

        expect([500, 501].map(rate)).toEqual([null, 0]);
    });

    it.each(['lpush', 'zadd', 'lrange', 'publish'])('remembers a failed %s for 5 seconds', name => {
        const broker = createBroker({ info: {} });
        const info = { [`cmdstat_${name}`]: 'rejected_calls=0,failed_calls=1' };
        const failures = now => (broker.polled({ info }, now), broker.failures.length);

        expect([0, 4999, 5000].map(failures)).toEqual([1, 1, 0]);
    });

    it('can restart twice before it appears to have several announcers', () => {
        const broker = createBroker({ ...DOWN, removed: 'lapsed' });
        const isContested = now => (broker.announced(SERVER, now), broker.isContested);

        expect([0, 1, 2, 3].map(isContested)).toEqual([false, false, false, true]);
    });

    it("loses its old fault when it returns, but isn't usable until it responds", () => {
        const broker = createBroker({ ...DOWN, removed: 'lapsed' });

        broker.announced(SERVER, 1);
        expect(broker.view()).toMatchObject({ fault: undefined, isUsable: false, state: 'up' });
    });

    it('is forgotten ten minutes after its last response', () => {
        const fleet = createFleet({ removed: 'lapsed' });

        fleet.brokers.get('a:1').polled({ pingMs: 1 }, 1000);
        fleet.brokers.get('a:1').polled(DOWN, 2000);
        expect([601_000, 601_001].map(now => fleet.update(now).brokers.length)).toEqual([1, 0]);
    });
});

describe('a second address', () => {
    const info = { cluster_enabled: '1', master_replid: 'data', run_id: 'run' };
    const replica = { fault: { code: 'replica' }, info: { master_replid: 'data' }, isListed: true };

    it.each([
        ['hidden', 'a lapsed alias', { info, removed: 'lapsed' }],
        ['hidden', 'a listed replica', replica],
        ['hidden', 'a listed cluster node', { fault: { code: 'cluster' }, isListed: true }],
        ['shown', 'an announced replica', { ...replica, isListed: false }],
        ['shown', "another primary's replica", { ...replica, info: { master_replid: 'other' } }],
    ])('is %s if it is %s', (outcome, _, reading) => {
        const [a, b] = createFleet({ info, isWritable: true }, reading).brokers.values();

        expect(distinct([a, b])).toEqual(outcome === 'shown' ? [a, b] : [a]);
    });
});

describe('a queue', () => {
    const holders = [7000, 7000, 1].map(silentMs => ({ count: 2, owner: 'y', silentMs }));
    const orphaned = { ...queue({}, {}), silentHolders: new Map([['imq:Q', holders]]) };

    it.each([
        ["consumers that can't be listed", [{ found: found('imq:Q') }]],
        ['100 waiting messages', [queue({ waiting: 100 }, {})]],
        ['a busy consumer and no backlog', [queue({}, { isAtLimit: true })]],
        ['orphaned leases on a draining broker', [{ ...orphaned, isDraining: true }]],
        [
            'no consumer on an empty, unlisted broker',
            [queue({}, {}), { ...queue({}), removed: 'unlisted' }],
        ],
    ])('has no problems with %s', (_, readings) => {
        expect(problemsOf(...readings)).toEqual([]);
    });

    it.each([
        [
            'later warning: Q has a backlog of 101 messages',
            [queue({ waiting: 100 }, {}), queue({ waiting: 1 }, {})],
        ],
        ['later warning: Q has no consumer', [queue({})]],
        [
            'later error: Q has 3 messages but no consumer',
            [queue({ overdue: 1 }), queue({ waiting: 2 })],
        ],
        [
            'later error: Q has 2 messages but no consumer on a:2',
            [queue({ waiting: 1 }, {}), { ...queue({ waiting: 2 }), removed: 'unlisted' }],
        ],
        [
            'later warning: Q has consumers that are not reading from a:2',
            [queue({}, {}), queue({})],
        ],
        [
            'warning: Q has a consumer at its concurrency limit: x',
            [queue({ waiting: 1 }, { isAtLimit: true })],
        ],
        ['warning: Q has 2 dead letters', [queue({ dead: 2 })]],
        ['error: Q has 1 overdue message', [queue({ due: 3, overdue: 1 }, {})]],
        [
            'error: Q has a consumer that stopped reading: y',
            [queue({ waiting: 1 }, { idle: 4 }, { idle: 5, isAtLimit: true, owner: 'y' })],
        ],
        ['error: Q has 4 leases with no live consumer, left by y', [orphaned]],
    ])('is reported with "%s"', (expected, readings) => {
        expect(problemsOf(...readings)).toEqual([expected]);
    });

    it.each([
        [1, 1, false],
        [2, 1, true],
        [5, 0, false],
    ])(
        'with a consumer idle for %i s has %i active (pending: %s)',
        (idle, consumers, hasPending) => {
            expect(createFleet(queue({}, { idle })).update(0)).toMatchObject({
                hasPending,
                queues: [{ consumers }],
            });
        },
    );

    it('has figures for each broker in address order, and their totals', () => {
        const counts = { dead: 1, delayed: 4, due: 3, overdue: 2, waiting: 5 };
        const fleet = createFleet(queue(counts, {}, { owner: 'y' }), queue(counts, {}));

        fleet.brokers = new Map([...fleet.brokers].toReversed());
        expect(fleet.update(0).queues).toMatchObject([
            {
                brokers: [
                    { ...counts, address: 'a:1', consumers: 2 },
                    { ...counts, address: 'a:2', consumers: 1 },
                ],
                consumers: 2,
                dead: 2,
                delayed: 8,
                due: 6,
                leased: null,
                overdue: 4,
                waiting: 10,
            },
        ]);
    });

    it('is pending while a consumer may still be connecting to a broker', () => {
        expect(createFleet(queue({}, {}), queue({})).update(0).hasPending).toBe(true);
    });

    it("has its errors listed before a broker's warnings", () => {
        const { problems } = createFleet(queue({}, { idle: 5 }), { removed: 'lapsed' }).update(0);

        expect(problems.map(({ code }) => code)).toEqual(['stalledConsumer', 'notAnnounced']);
    });

    it('has exact totals only if every broker has been found', () => {
        const reading = { found: { ...found('imq:Q'), leases: new Map([['imq:Q', 2]]) } };
        const fleet = createFleet(reading, reading, { found: { ...found(), leases: new Map() } });

        expect(fleet.update(0).queues).toMatchObject([{ leased: 4 }]);
        fleet.unresolved.add('dns+b:1');
        expect(fleet.update(0).queues).toMatchObject([{ atLeast: { leased: 4 }, leased: null }]);
    });
});

it('lists queues in natural order, under their real, unambiguous names', () => {
    const { queues } = createFleet({
        consumers: new Map([['imq:A_B', []]]),
        found: found('imq:Q10', 'imq:Q9', 'imq:x:Q', 'job:Q', 'imq:A B'),
    }).update(0);

    expect(queues.map(({ name }) => name)).toEqual(['A B', 'Q9', 'Q10', 'imq:x:Q', 'job:Q']);
});

it.each([
    ['a:1 has not responded yet', { pingMs: undefined }],
    ['a:1 is down', DOWN],
    ['a:1 forbids INFO', { rejections: ['forbids INFO'] }],
    ['a:1 is being scanned', { found: { ...found(), gap: 'is being scanned' } }],
    ['a:1 has not reported counts for imq:Q', { counts: new Map(), found: found('imq:Q') }],
    ['still listening for brokers', { ...DOWN, removed: 'lapsed' }],
    [
        'only 1000 of 1001 queues are counted',
        { found: found(...Array.from({ length: 1001 }, (_, id) => `imq:${id}`)) },
    ],
])('explains an incomplete snapshot with "%s"', (reason, reading) => {
    expect(createFleet(reading).update(0).unknown).toEqual([reason]);
});

it.each([
    [0, 12_300],
    [5000, 15_300],
])('after a first slow heartbeat at %i ms, listens until %i ms', (firstHeartbeatAt, end) => {
    const fleet = Object.assign(new Fleet('imq', 0), { firstHeartbeatAt });

    expect([fleet.isDiscovered(end), fleet.isDiscovered(end + 1)]).toEqual([false, true]);
});

it('puts errors before warnings, and causes before effects', () => {
    const errors = ['evictionPolicy', 'lost', 'failedCommands', 'overdue'].map(code => error(code));
    const sorted = [...errors, warning('evictionPolicy')];

    expect(errorsFirst(sorted.toReversed())).toEqual(sorted);
});
