'use strict';

const { collectMetrics } = require('../../../../lib/cli/commands/serve/metrics.js');

describe('metrics', () => {
    const broker = {
        connections: 7,
        isUsable: true,
        isWritable: true,
        maxBytes: 0,
        name: 'n',
        pingMs: 250,
        received: 9,
        state: 'up',
        usedBytes: 100,
    };
    const counts = { consumers: 1, dead: 5, delayed: 3, leased: 6, overdue: 4, waiting: 2 };
    const snapshot = {
        brokers: [
            { ...broker, address: 'a' },
            { ...broker, address: 'full', isUsable: false, isWritable: false, maxBytes: 101 },
            { ...broker, address: 'gone', isUsable: false, state: 'lost' },
        ],
        queues: [
            { brokers: [{ ...counts, address: 'a', waiting: 8 }], name: 'Q', reachable: counts },
            { brokers: [], name: 'Partial', reachable: { ...counts, waiting: null } },
        ],
        unknown: ['full has not responded yet'],
    };
    const scrape = () => collectMetrics(snapshot).metrics();

    it('exports each value under its documented name', async () => {
        expect((await scrape()).split('\n')).toEqual(
            expect.arrayContaining([
                '# TYPE imqueue_fleet_complete gauge',
                'imqueue_fleet_complete 0',
                'imqueue_fleet_usable_brokers 1',
                'imqueue_brokers{state="up"} 2',
                'imqueue_brokers{state="lost"} 1',
                'imqueue_broker_up{broker="a",name="n"} 1',
                'imqueue_broker_up{broker="full",name="n"} 0',
                'imqueue_broker_writable{broker="full",name="n"} 0',
                'imqueue_broker_ping_seconds{broker="a",name="n"} 0.25',
                'imqueue_broker_memory_used_bytes{broker="full",name="n"} 100',
                'imqueue_broker_memory_max_bytes{broker="full",name="n"} 101',
                'imqueue_broker_connections{broker="a",name="n"} 7',
                '# TYPE imqueue_broker_writes_total counter',
                'imqueue_broker_writes_total{broker="a",name="n"} 9',
                'imqueue_fleet_consumers{queue="Q"} 1',
                'imqueue_fleet_waiting_messages{queue="Q"} 2',
                'imqueue_fleet_delayed_messages{queue="Q"} 3',
                'imqueue_fleet_overdue_messages{queue="Q"} 4',
                'imqueue_fleet_dead_letters{queue="Q"} 5',
                'imqueue_fleet_leased_messages{queue="Q"} 6',
                'imqueue_queue_waiting_messages{broker="a",queue="Q"} 8',
            ]),
        );
    });

    it('sanitizes labels, and has no ping for a broker that is down', async () => {
        const names = { address: '\x9b', name: '\x9b' };
        const registry = collectMetrics({
            brokers: [{ ...broker, ...names, pingMs: null }],
            queues: [{ ...names, brokers: [{ ...counts, ...names }], reachable: counts }],
            unknown: [],
        });

        expect(await registry.metrics()).not.toMatch(/\x9b|ping_seconds\{/);
    });

    it.each([
        ['lost brokers', 'broker="gone"'],
        ['unknown totals', 'waiting_messages{queue="Partial"}'],
        ['an unset memory limit', 'max_bytes{broker="a"'],
    ])('omits %s', async (_, series) => {
        expect(await scrape()).not.toContain(series);
    });
});
