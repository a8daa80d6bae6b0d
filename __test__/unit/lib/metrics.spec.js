'use strict';

const { AggregatorRegistry, Registry } = require('prom-client');

const { registerMetrics } = require('../../../lib/probes/index.js');

/** Every number is different, so a metric that reads the wrong field can't pass. */
const createStats = () => ({
    brokers: {
        a: {
            circuit: 'open',
            circuitOpens: 2,
            pending: 3,
            redelivered: 4,
            refused: 5,
            state: 'slow',
            unknown: 6,
            written: 7,
        },
    },
    calls: { s: { answered: 32, error: 33, failed: 35, timeout: 34 } },
    discovery: {
        ignored: { late: 8 },
        rejected: { id: 9 },
        rejectedFrom: '10.0.0.9:5000',
        unauthenticated: { replay: 10 },
        ups: 11,
    },
    failures: { messages: 12 },
    outbox: { bytes: 13, evicted: 14, messages: 15, redelivered: 16, refused: 40 },
    queues: {
        q: {
            deadLetters: 17,
            duplicates: 18,
            failed: 30,
            handled: 19,
            handlerTime: { buckets: [{ count: 28, maxMs: 2.5 }], count: 29, sumMs: 20_000 },
            lostLeases: 21,
            oldestRunningMs: 22_000,
            retries: 23,
            running: 24,
            skipped: 25,
            timeouts: 26,
            waitTime: { buckets: [{ count: 30, maxMs: 5000 }], count: 31, sumMs: 27_000 },
        },
    },
});

let manager;
let registry;

beforeEach(() => {
    manager = { isReady: false, stats: jest.fn(createStats) };
    registry = new Registry();
    registerMetrics(manager, registry);
});

async function scrape() {
    return (await registry.metrics()).match(/(?<=^imqueue_manager_).*/gm);
}

it('exports every statistic under its own name, with durations in seconds', async () => {
    expect((await scrape()).sort()).toEqual([
        'broker_circuit_opens_total{broker="a"} 2',
        'broker_pending_requests{broker="a"} 3',
        'broker_redelivered_total{broker="a"} 4',
        'broker_refused_total{broker="a"} 5',
        'broker_state{broker="a",circuit="open",state="slow"} 1',
        'broker_unconfirmed_total{broker="a"} 6',
        'broker_written_total{broker="a"} 7',
        'calls_total{queue="s",outcome="answered"} 32',
        'calls_total{queue="s",outcome="error"} 33',
        'calls_total{queue="s",outcome="failed"} 35',
        'calls_total{queue="s",outcome="timeout"} 34',
        'discovery_total{counter="ignored.late"} 8',
        'discovery_total{counter="rejected.id"} 9',
        'discovery_total{counter="unauthenticated.replay"} 10',
        'discovery_total{counter="ups"} 11',
        'failures_total{kind="messages"} 12',
        'outbox_bytes 13',
        'outbox_evicted_total 14',
        'outbox_messages 15',
        'outbox_redelivered_total 16',
        'outbox_refused_total 40',
        'queue_dead_letters_total{queue="q"} 17',
        'queue_duplicates_total{queue="q"} 18',
        'queue_failed_total{queue="q"} 30',
        'queue_handled_total{queue="q"} 19',
        'queue_handler_duration_seconds_bucket{queue="q",le="+Inf"} 29',
        'queue_handler_duration_seconds_bucket{queue="q",le="0.0025"} 28',
        'queue_handler_duration_seconds_count{queue="q"} 29',
        'queue_handler_duration_seconds_sum{queue="q"} 20',
        'queue_lost_leases_total{queue="q"} 21',
        'queue_oldest_handler_seconds{queue="q"} 22',
        'queue_retries_total{queue="q"} 23',
        'queue_running_handlers{queue="q"} 24',
        'queue_skipped_total{queue="q"} 25',
        'queue_timeouts_total{queue="q"} 26',
        'queue_wait_duration_seconds_bucket{queue="q",le="+Inf"} 31',
        'queue_wait_duration_seconds_bucket{queue="q",le="5"} 30',
        'queue_wait_duration_seconds_count{queue="q"} 31',
        'queue_wait_duration_seconds_sum{queue="q"} 27',
        'ready 0',
    ]);
});

it('labels every series with its worker under node:cluster', async () => {
    registry = new Registry();
    jest.isolateModules(() => {
        jest.doMock('node:cluster', () => ({ worker: { id: 3 } }));
        require('../../../lib/probes/index.js').registerMetrics(manager, registry);
    });
    const series = await scrape();

    expect(series).toContain('queue_wait_duration_seconds_count{queue="q",worker="3"} 31');
    expect(series.filter(line => !line.includes('worker="3"'))).toEqual([]);
});

it("takes one fresh snapshot per scrape, and drops a removed broker's series", async () => {
    await scrape();
    manager.stats.mockReturnValue({ ...createStats(), brokers: {} });

    expect((await scrape()).filter(line => line.startsWith('broker_'))).toEqual([]);
    expect(manager.stats).toHaveBeenCalledTimes(2);
});

it('declares a metric as a counter only if its name ends in _total', async () => {
    const metrics = await registry.getMetricsAsJSON();

    expect(metrics.filter(({ type }) => type === 'counter')).toEqual(
        metrics.filter(({ name }) => name.endsWith('_total')),
    );
});

it("keeps histograms intact through a registry's reset, default labels and aggregation", async () => {
    registry.resetMetrics();
    registry.setDefaultLabels({ app: 'shop' });
    const worker = await registry.getMetricsAsJSON();
    const text = await AggregatorRegistry.aggregate([worker, worker]).metrics();

    expect(text).toContain('# TYPE imqueue_manager_queue_wait_duration_seconds histogram');
    expect(text).toContain('wait_duration_seconds_bucket{queue="q",le="5",app="shop"} 60');
});
