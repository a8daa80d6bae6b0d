'use strict';

const { ObservedBroker } = require('../../../../lib/cli/fleet/broker.js');
const {
    inConnectionName,
    isReplyQueue,
    parseConnectionName,
    parseKey,
    parseLease,
    parsePacket,
} = require('../../../../lib/cli/fleet/keys.js');
const { Fleet } = require('../../../../lib/cli/fleet/model.js');
const { brokerTable, queueTable } = require('../../../../lib/cli/tables.js');
const {
    connections,
    foreignElements,
    keys,
    packets,
} = require('../../../support/fixtures/keys.json');

describe('Redis names', () => {
    it.each(keys)('parses the key $key', ({ key, type, role, queue, reply = false }) => {
        expect(parseKey(key, type) ?? { role: 'other' }).toEqual({ role, queue });
        expect(isReplyQueue(key)).toBe(reply);
    });

    it.each(connections)('parses the connection name "$name"', ({ name, ...expected }) => {
        expect(parseConnectionName(name) ?? {}).toEqual(expected);
    });

    it.each(keys.filter(({ role }) => role === 'lease'))(
        'reads the owner and expiry from the lease $key',
        ({ expiry, key, owner }) => expect(parseLease(key)).toEqual({ expiry, owner }),
    );

    it("tells packets apart from other applications' data", () => {
        expect(new Set(packets.map(parsePacket))).toEqual(new Set(['message']));
        expect(new Set([...foreignElements, '{'].map(parsePacket))).toEqual(new Set(['foreign']));
    });

    it("replaces characters that a connection name can't contain", () => {
        expect(inConnectionName('imq:neue Aufträge')).toBe('imq:neue_Auftr_ge');
    });

    it('ignores a name that would take seconds to match', () => {
        const name = `imq:${'Client-'.repeat(15_000)}`;

        expect(parseKey(name, 'list')).toBeUndefined();
        expect(parseConnectionName(`${name}:reader:pid:1:host:a`)).toBeUndefined();
    });
});

describe('the fleet model', () => {
    const SERVER = { name: 'imq', timeout: 1000 };
    const REFUSED = { fault: { code: 'refused', message: 'is refusing connections' } };
    const DAY_MS = 86_400_000;
    let fleet, a, b;

    const reading = (waiting, ...owners) => ({
        pingMs: 1,
        counts: new Map([['imq:Orders', { waiting, delayed: 0, due: 0, overdue: 0, dead: 0 }]]),
        consumers: new Map(
            owners.length > 0 ? [['imq:Orders', owners.map(owner => ({ owner, idle: 0 }))]] : [],
        ),
    });
    const problems = now => fleet.update(now).problems.map(it => `${it.level} ${it.code}`);

    beforeEach(() => {
        fleet = new Fleet('imq', -5000);
        [a, b] = [1, 2].map(port => new ObservedBroker({ host: '10.244.100.100', port }));
        for (const broker of [a, b]) {
            fleet.brokers.set(broker.address, broker);
            broker.announced(SERVER, 0);
            broker.polled(reading(3, 'x'), 0);
        }
    });

    it("reports a lower bound if one broker's messages can't be counted", () => {
        expect(fleet.update(0).queues).toMatchObject([{ consumers: 1, waiting: 6, leased: null }]);
        b.polled({ ...reading(0), found: { queues: ['imq:Hidden'] } }, 0);
        expect(b.view()).toMatchObject({ waiting: null, atLeast: { waiting: 0 } });
        b.polled(REFUSED, 0);
        expect(fleet.update(0).queues).toMatchObject([{ consumers: null, waiting: null }]);
        expect(queueTable(fleet.update(0))[1]).toMatch(/^Orders +at least 1 +at least 3 /);
    });

    it('counts a lost broker as missing until another one takes its place', () => {
        const replacement = new ObservedBroker({ host: '10.244.100.101', port: 2 });

        fleet.update(0);
        b.removed = 'unlisted';
        b.polled(REFUSED, 0);
        expect(fleet.update(0).missingBrokers).toBe(1);
        expect(fleet.update(DAY_MS)).toMatchObject({
            brokers: [{ address: a.address }],
            missingBrokers: 1,
        });
        fleet.brokers.set(replacement.address, replacement);
        replacement.announced(SERVER, DAY_MS);
        expect(fleet.update(DAY_MS).missingBrokers).toBe(0);
    });

    it.each([
        ['emptied it', 0, 0],
        ['left messages behind', 3, 1],
    ])(
        'only excuses a stopped broker if its drain succeeded: one that %s',
        (_, waiting, missing) => {
            fleet.update(0);
            b.removed = 'leaving';
            b.polled({ ...reading(waiting), isDraining: true }, 0);
            fleet.update(0);
            b.polled({ ...reading(waiting), isDraining: false }, 0);
            b.polled(REFUSED, 0);
            expect([0, 1000].map(now => fleet.update(now).missingBrokers)).toEqual([
                missing,
                missing,
            ]);
        },
    );

    it("gives consumers time to connect before reporting that they're missing a broker", () => {
        a.polled(reading(0, 'x', 'y'), 0);
        expect([problems(0), problems(3000)]).toEqual([[], ['warning missedBroker']]);
        b.polled(reading(1), 3000);
        expect(problems(3000)).toEqual(['error missedBroker']);
    });

    it("doesn't report consumers as missing a broker during a rolling deploy", () => {
        // A new pod replaces the old one every 5 seconds, and we list the two brokers alternately.
        for (let now = 0; now <= 60_000; now += 1000) {
            if (now % 7000 === 0) {
                const broker = now % 14_000 === 0 ? a : b;
                broker.polled({ ...reading(3, `pod-${Math.floor(now / 5000)}`), asOf: now }, now);
            }
            expect(problems(now)).toEqual([]);
        }
    });

    it('reports only the broker that a consumer never reads from during a deploy', () => {
        [0, 14_000].forEach(now => {
            a.polled({ ...reading(0, 'x', `old-${now}`), asOf: now }, now);
            b.polled({ ...reading(0, `new-${now}`), asOf: now }, now);
            fleet.update(now);
        });
        expect(fleet.update(14_000).problems).toMatchObject([
            { message: `has consumers that are not reading from ${b.address}` },
        ]);
    });

    it('shows a lost broker and an abandoned queue for ten minutes', () => {
        fleet.update(0);
        a.polled(reading(0), 0);
        b.removed = 'leaving';
        b.polled(REFUSED, 0);
        expect(fleet.update(0).problems[0].message).toMatch(/is refusing connections.* 3 messages/);
        expect(problems(600_000)).toEqual(['error lost', 'warning noConsumer']);
        expect(problems(600_001)).toEqual([]);
    });

    it('reports no errors when a broker is drained and removed', () => {
        b.removed = 'leaving';
        b.polled({ ...reading(5), isDraining: true }, 0);
        expect([problems(0), problems(5000)]).toEqual([[], []]);
        b.polled(REFUSED, 5000);
        expect(problems(5000)).toEqual(['warning lost']);
    });

    it('warns about high memory, a slow ping and a long backlog', () => {
        const info = { used_memory: '81', maxmemory: '100' };
        a.polled({ ...reading(101, 'x'), info, pingMs: 301 }, 0);
        fleet.update(0);
        expect(problems(3000)).toEqual(['warning memoryHigh', 'warning slow', 'warning backlog']);
    });

    it('measures the write rate, ignoring restarts and short intervals', () => {
        const rate = (now, calls) => {
            a.polled({ info: { cmdstat_lpush: `calls=${calls}` } }, now);
            return a.view().rate;
        };
        expect([rate(1000, 9), rate(3000, 39), rate(3001, 40), rate(4000, 5)]).toEqual([
            null,
            15,
            15,
            null,
        ]);
    });

    it('reports duplicate announcers until they stop', () => {
        [1, 2, 3].forEach(now => a.announced(SERVER, now));
        expect(problems(3)).toEqual(['warning announcedTwice']);
        a.polled(a.reading, 11_000);
        expect(problems(11_000)).toEqual([]);
    });

    describe('with heartbeats every 10 seconds', () => {
        const SLOW = { ...SERVER, timeout: 10_000 };

        beforeEach(() => [a, b].forEach(broker => (broker.interval = SLOW.timeout)));

        it('waits a full interval before reporting that there are no brokers', () => {
            fleet = new Fleet('imq', 0);
            expect([problems(9000), problems(13_000)]).toEqual([[], ['error noBrokersFound']]);
        });

        it('gives a new consumer a full interval to find each broker', () => {
            b.polled(reading(1), 0);
            expect([0, 10_000, 12_000].map(problems)).toEqual([[], [], ['error missedBroker']]);
        });

        it('still detects duplicate announcers', () => {
            [5000, 10_000, 15_000].forEach(now => a.announced(SLOW, now));
            a.polled(a.reading, 16_000);
            a.announced(SLOW, 20_000);
            a.polled(a.reading, 21_000);
            expect(problems(21_000)).toEqual(['warning announcedTwice']);
        });
    });

    it('counts a Redis with two addresses once', () => {
        [a, b].forEach(it => it.polled({ ...reading(3, 'x'), info: { run_id: 'same' } }, 0));
        expect([fleet.announced, fleet.update(0).queues[0].waiting]).toEqual([1, 3]);
    });

    it('finds one stalled rpc client among 2,000 healthy ones', () => {
        for (let id = 0; id <= 2000; id++) {
            a.reading.consumers.set(`imq:C-${id}:client`, [{ owner: 'x', idle: 0 }]);
            b.reading.consumers.set(`imq:C-${id}:client`, [
                { owner: 'x', idle: id < 2000 ? 0 : 9 },
            ]);
        }
        expect([problems(0), fleet.update(0).unknown]).toEqual([['error stalledConsumer'], []]);
    });

    it('reports a reply queue shared by two clients', () => {
        const readers = ['x', 'y'].map(owner => ({ owner, idle: 0 }));
        [a, b].forEach(it => it.reading.consumers.set('imq:C-0:client', readers));
        expect([problems(0), problems(3000)]).toEqual([[], ['error sharedReplyQueue']]);
    });

    it('reports buffer limit disconnections for one minute', () => {
        const after = (now, count) => {
            a.polled(
                { ...reading(0, 'x'), info: { client_output_buffer_limit_disconnections: count } },
                now,
            );
            return problems(now);
        };
        expect([after(0, 5), after(1, 6), after(60_001, 6)]).toEqual([
            [],
            ['error bufferLimit'],
            [],
        ]);
    });

    it('reports repeated command errors, but not reads canceled by a deploy', () => {
        const after = (now, rejected, failed) => {
            const info = { cmdstat_blmove: `rejected_calls=${rejected},failed_calls=${failed}` };
            a.polled({ ...reading(0, 'x'), info }, now);
            return problems(now).length;
        };
        expect([after(0, 7, 0), after(1, 7, 1), after(2, 7, 2)]).toEqual([0, 0, 0]);
        expect([after(3, 8, 2), after(4, 9, 2), after(6000, 9, 2)]).toEqual([0, 1, 0]);
    });

    it.each([
        ['messages with no consumer', { waiting: 1 }, [], ['error noConsumer']],
        ['overdue messages', { due: 1, overdue: 1 }, [{}], ['error overdue']],
        ['nothing for messages that only just became due', { due: 1 }, [{}], []],
        ['dead letters', { dead: 1 }, [{}], ['warning deadLetters']],
        ['a stalled consumer', {}, [{ idle: 5 }], ['error stalledConsumer']],
        ['nothing for a briefly idle consumer', {}, [{ idle: 4 }], []],
        [
            'a consumer at its limit',
            { waiting: 1 },
            [{ isAtLimit: true }],
            ['warning concurrencyLimit'],
        ],
    ])('reports %s', (_, counts, consumers, expected) => {
        for (const broker of [a, b]) {
            const next = reading(0, ...consumers.map(() => 'x'));

            Object.assign(next.counts.get('imq:Orders'), counts);
            next.consumers.get('imq:Orders')?.forEach(it => Object.assign(it, consumers[0]));
            broker.polled({ ...next, found: { queues: ['imq:Orders'], staged: new Set() } }, 0);
        }
        fleet.update(0);
        expect(problems(3000)).toEqual(expected);
    });

    it.each([
        ['a nearly full broker as full', { maxmemory: '100', used_memory: '99' }, 'memoryFull'],
        [
            'evicted keys',
            { evicted_keys: '1', maxmemory: '1', maxmemory_policy: 'allkeys-lru' },
            'evictionPolicy',
        ],
        ['too few free connections', { connected_clients: '91', maxclients: '100' }, 'maxClients'],
        ['cluster mode without a hash tag', { cluster_enabled: '1' }, 'hashTagMissing'],
    ])('reports %s', (_, info, code) => {
        a.polled({ ...reading(0, 'x'), info }, 0);
        expect(fleet.update(0).problems).toMatchObject([
            { code, level: 'error', subject: a.address },
        ]);
    });

    it('reports orphaned leases once their holder has been silent for 7 seconds', () => {
        const after = silentMs => {
            const silentHolders = new Map([['imq:Orders', [{ count: 2, silentMs }]]]);

            a.polled({ ...reading(0, 'x'), silentHolders }, 0);
            return problems(0);
        };
        expect([after(6999), after(7000)]).toEqual([[], ['error orphanedLeases']]);
    });

    it('reports staged messages only if no drain is running', () => {
        const after = (now, isDraining) => {
            const found = { queues: [], staged: new Set(['imqueue-broker:drain:1:imq:Orders']) };

            a.polled({ ...reading(0, 'x'), found, isDraining }, now);
            fleet.update(now);
            return problems(now + 3000);
        };
        expect([after(0, true), after(3000, false)]).toEqual([[], ['error drainKilled']]);
    });

    it.each([
        ['a healthy broker as up and usable', undefined, {}, 'up', true],
        ['a replica as up but unusable', undefined, { fault: { code: 'replica' } }, 'up', false],
        ['a lapsed broker that still responds as silent but usable', 'lapsed', {}, 'silent', true],
        [
            'a leaving broker that still responds as unannounced and unusable',
            'leaving',
            {},
            'unannounced',
            false,
        ],
        [
            'an unauthenticated broker as lost, even if it responds',
            'unauthenticated',
            {},
            'lost',
            false,
        ],
    ])('shows %s', (_, removed, extra, state, isUsable) => {
        a.removed = removed;
        a.polled({ ...reading(0), ...extra }, 0);
        expect(a.view()).toMatchObject({ isUsable, state });
    });

    it("resets a symptom's timer if it clears up and then returns", () => {
        const after = (now, waiting) => (a.polled(reading(waiting, 'x'), now), problems(now));

        expect([after(0, 200), after(2000, 0), after(3000, 200), after(6000, 200)]).toEqual([
            [],
            [],
            [],
            ['warning backlog'],
        ]);
    });

    it('shortens a long queue name to fit a narrow screen', () => {
        const queues = [{ ...fleet.update(0).queues[0], name: 'Orders'.repeat(20) }];
        expect(queueTable({ queues }, 80)[1]).toMatch(/^Orders\w+…\w+Orders +1 +6 /);
    });

    it('drops whole columns to fit a narrow screen', () => {
        expect(brokerTable(fleet.update(0), 36)[0]).toMatch(/^BROKER +STATE +MEMORY$/);
    });
});
