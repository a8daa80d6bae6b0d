'use strict';

const fc = require('fast-check');

const { Simulation } = require('./simulation.js');

const times = (count, action) => Array.from({ length: count }, action);

/** What can happen. `size` is from 0 to 20. */
const ACTIONS = {
    send: (world, _, size) => times(size, () => world.send()),
    sendDelayed: (world, _, size) => times(size, (__, index) => world.send(1 + (index % 4) * 100)),
    othersSend: (_, broker, size) => times(10 * size, () => broker.list.push({})),
    fill: (_, broker) => (broker.isFull = !broker.isFull),
    forbidScripts: (_, broker) => (broker.forbidsScripts = !broker.forbidsScripts),
    freeze: (_, broker) => (broker.isFrozen = !broker.isFrozen),
    leave: (_, broker) => (broker.isLeaving = !broker.isLeaving),
    slowDown: (_, broker, size) => (broker.latency = size ** 2),
    consume: (_, broker, size) => broker.list.splice(0, size).map(one => (one.consumed += 1)),
    consumeSteadily: (_, broker, size) => (broker.pops = size % 3),
    reset: (world, broker, size) => world.reset(broker, size),
    restart: (world, broker) => world.restart(broker),
};

const steps = fc.array(
    fc.record({
        action: fc.constantFrom(...Object.keys(ACTIONS)),
        broker: fc.nat(2),
        size: fc.nat(20),
        thenMs: fc.constantFrom(0, 0, 5, 30, 250, 450, 1200, 5200),
    }),
    { maxLength: 30, size: 'max' },
);

/** After any faults, all brokers recover. */
function afterAnyFaults(options, check) {
    const property = fc.property(fc.integer({ min: 1, max: 3 }), steps, (count, faults) => {
        const world = new Simulation(count, options);

        world.brokers.forEach(broker => (broker.pops = 0));
        for (const { action, broker, size, thenMs } of faults) {
            ACTIONS[action](world, world.brokers[broker % count], size);
            world.run(thenMs);
            expect(world.outbox.bytes).toBeLessThanOrEqual(options.limit ?? Infinity);
        }
        for (const broker of world.brokers) {
            Object.assign(broker, {
                isFrozen: false,
                isFull: false,
                isLeaving: false,
                latency: 0,
                pops: Infinity,
            });
        }
        world.run(3000);
        expect([world.sender.isIdle, world.outbox.bytes]).toEqual([true, 0]);
        check(world);
    });

    fc.assert(property, { numRuns: Number(process.env.PROPERTY_RUNS ?? 200) });
}

describe('after any faults', () => {
    test('each message is written once, or its sender gets one error', () => {
        afterAnyFaults({}, ({ messages }) => {
            const outcomes = messages.map(
                ({ errors, written }) => `${written} ${errors.map(error => error.split(':')[0])}`,
            );

            expect(
                outcomes.filter(
                    one => !/^(1 |0 ERR_NO_BROKER|[01] ERR_OUTCOME_UNKNOWN)$/.test(one),
                ),
            ).toEqual([]);
        });
    });

    test('each broker has its share again within 10 s', () => {
        afterAnyFaults({}, world => {
            world.load(7000);
            expect(new Set(world.load(300)).size).toBe(1);
        });
    });

    test('with redeliver, each message is consumed, or its sender gets one error', () => {
        afterAnyFaults({ redeliver: true }, ({ messages }) => {
            expect(
                messages.filter(
                    ({ consumed, errors }) => errors.length > 1 || consumed + errors.length === 0,
                ),
            ).toEqual([]);
        });
    });

    test('a small outbox keeps its limit, and drops no message before it is written', () => {
        afterAnyFaults({ limit: 10_000, redeliver: true }, ({ messages }) => {
            expect(
                messages.filter(
                    ({ errors, written }) => errors.length > 1 || written + errors.length === 0,
                ),
            ).toEqual([]);
        });
    });
});
