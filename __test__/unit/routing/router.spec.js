'use strict';

const { Router } = require('../../../lib/routing/router.js');
const { Simulation } = require('./simulation.js');

describe('a healthy fleet is used evenly, and no circuit opens', () => {
    test.each([
        [1, 0],
        [3, 0],
        [100, 0],
        [3, 50],
        [3, 400],
    ])('with %d brokers and a round trip of %d ms', (count, latency) => {
        const world = new Simulation(count);

        world.brokers.forEach(broker => (broker.latency = latency));
        world.load(1500);

        expect(world.load(3000)).toEqual(Array(count).fill(600 / count));
        expect(world.circuitChanges).toEqual([]);
    });

    test.each([2000, 6000])('with an event loop that blocks for %d ms', ms => {
        const world = new Simulation(3, { redeliver: ms === 2000 });

        world.load(300);
        world.brokers.forEach(() => world.send());
        world.now += ms;
        // The timer runs before the replies are read.
        world.sender.tick(world.now);
        world.run(5);

        expect(world.load(300)).toEqual([20, 20, 20]);
        expect(world.circuitChanges).toEqual([]);
        expect(world.messages.filter(one => one.written !== 1 || one.errors.length > 0)).toEqual(
            [],
        );
    });
});

describe('a router', () => {
    let broker;
    let world;

    beforeEach(() => {
        world = new Simulation(3);
        [broker] = world.brokers;
    });

    it('should try a full broker after 2, 4, 8 and 8 s, with one message', () => {
        broker.isFull = true;
        const refused = [1900, 4000, 8000, 8000, 1000].map(
            ms => world.load(ms) && broker.health.counters.refused,
        );

        broker.isFull = false;
        world.load(8000);

        expect(refused).toEqual([1, 2, 3, 4, 5]);
        expect(world.messages.every(one => one.written === 1)).toBe(true);
        expect(world.circuitChanges).toEqual([
            [0, true, 'refused'],
            [0, false, 'refused'],
        ]);
    });

    it('should skip a frozen broker after 10 ms, and report its messages after 5 s', () => {
        broker.isFrozen = true;
        world.load(4900);
        const stuck = world.messages.filter(one => one.written === 0);

        expect(stuck.map(one => one.errors)).toEqual([[], []]);
        expect(world.circuitChanges).toEqual([[0, true, 'slow']]);
        world.load(300);
        expect(stuck.flatMap(one => one.errors)).toEqual([
            'ERR_OUTCOME_UNKNOWN: no reply in 5000 ms',
            'ERR_OUTCOME_UNKNOWN: no reply in 5000 ms',
        ]);
        expect(broker.wasHung).toBe(true);
    });

    it('should prefer brokers on which the queue is short', () => {
        broker.pops = 0;

        // Nine make it long, and one more measures it every 250 ms.
        expect(world.load(2000)[0]).toBeLessThanOrEqual(9 + 8);
    });

    it('should give one error with the cause if all refuse, and use the first that recovers', () => {
        world.brokers.forEach(one => (one.isFull = true));
        const refused = world.send();

        world.run(20);
        world.brokers[2].isFull = false;

        expect(refused.errors).toEqual(['ERR_NO_BROKER: OOM']);
        world.load(100);
        world.run(20);
        expect(world.brokers[2].health.counters.written).toBe(20);
    });

    it('should avoid a broker for which only another cluster waits', () => {
        broker.isFrozen = true;
        world.send();
        world.run(100);
        world.sender = new Router(world.brokers, world, world);

        expect(world.load(5)).toEqual([0, 1, 0]);
    });

    it('should stay even after all have refused one bad message', () => {
        world.brokers.forEach(one => (one.isFull = true));
        world.send();
        world.run(20);
        world.brokers.forEach(one => (one.isFull = false));

        expect(world.load(300)).toEqual([20, 20, 20]);
    });

    it('should prefer a leaving broker to one that hangs', () => {
        broker.isFrozen = true;
        world.load(500);
        world.brokers[1].isLeaving = true;
        world.brokers[2].isConnected = false;

        expect(world.load(100)).toEqual([0, 20, 0]);
    });
});

describe('with redeliver', () => {
    let broker;
    let world;
    const consumed = times => world.messages.filter(one => one.consumed === times).length;

    beforeEach(() => {
        world = new Simulation(1, { limit: 1_000_000, redeliver: true });
        [broker] = world.brokers;
    });

    test('a crash under a shared backlog repeats less than its last second', () => {
        broker.list = Array.from({ length: 5000 }, () => ({}));
        broker.pops = 8;
        world.run(10_000, () => broker.list.push({}, {}, {}, {}, {}, {}, {}) && world.send());
        world.restart(broker);
        world.run(2000);

        expect(consumed(0)).toBe(0);
        expect(consumed(2)).toBeLessThan(200);
    });

    test.each([
        ['messages among those of others', 0, 7],
        ['delayed messages with one due time', 100, 0],
    ])('a crash after a burst of %s repeats less than its last second', (_, delayMs, others) => {
        for (let count = 0; count < 1000; count += 1) {
            world.send(delayMs);
            world.sendAsOthers(broker, others);
        }
        broker.pops = 1 + others;
        world.run(4000);
        world.restart(broker);
        world.run(6000);

        expect(consumed(0)).toBe(0);
        expect(consumed(2)).toBeLessThan(200);
    });

    test('an overdue message that enters the list late hides no other', () => {
        broker.pops = 0;
        world.send(10);
        world.run(50);
        world.send(-100);
        world.run(2000);
        world.restart(broker);
        broker.pops = Infinity;
        world.run(2000);

        expect(consumed(1)).toBe(2);
    });

    test('a quiet sender uses a broker that has refused its last message', () => {
        world = new Simulation(2, { redeliver: true });
        const [other, holder] = world.brokers;

        other.isFull = true;
        holder.pops = 0;
        world.load(100);
        other.isFull = false;
        holder.isFrozen = true;
        world.run(4000);

        expect(consumed(1)).toBe(20);
    });

    test('after an outage of the sender, a broker that reconnects last keeps its messages', () => {
        world = new Simulation(2, { redeliver: true });
        world.brokers.forEach(one => (one.pops = 0));
        world.load(100);
        world.brokers.forEach(one => (one.isConnected = false));
        world.run(5000);
        for (const one of world.brokers) {
            Object.assign(one, { isConnected: true, pops: Infinity });
            world.run(1000);
        }

        expect(consumed(1)).toBe(20);
    });

    test('a connection that closes before Redis has told its id is no restart', () => {
        broker.pops = 0;
        world.load(100);
        Object.assign(broker, { isFrozen: true, runId: undefined });
        world.run(1000, () => world.reset(broker));
        Object.assign(broker, { isFrozen: false, pops: Infinity, runId: 1 });
        world.run(1000);

        expect([consumed(1), world.outbox.redelivered]).toEqual([20, 0]);
    });

    test('a full outbox forgets the oldest, and counts them', () => {
        broker.pops = 0;
        world.load(10_000);
        world.restart(broker);
        broker.pops = Infinity;
        world.run(2000);

        expect(world.outbox.forgotten).toBeGreaterThan(0);
        expect(consumed(0)).toBe(world.outbox.forgotten);
        expect(world.messages.findIndex(one => one.consumed)).toBe(consumed(0));
    });

    test('the only broker may freeze for long, without an error or a duplicate', () => {
        broker.isFrozen = true;
        const message = world.send();

        world.run(20_000);
        broker.isFrozen = false;
        world.run(1000);

        expect(message).toMatchObject({ consumed: 1, errors: [] });
    });

    test('a message that closes each connection fails in the end', () => {
        const message = world.send();

        world.run(2000, () => world.reset(broker));

        expect(message.errors).toEqual(['ERR_OUTCOME_UNKNOWN: closed']);
    });
});
