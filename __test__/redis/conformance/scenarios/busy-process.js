'use strict';

// A process whose event loop is never idle must still keep up with its messages, replies, events and
// completions.

const { times } = require('../../../../harness/helpers.js');
const { block } = require('../../../../harness/wait.js');
const { onAll, scenario } = require('./helpers.js');

const TURN_MS = 200;

/**
 * Runs `work` and then blocks for `turnMs` on every event loop turn. Returns a handle with a turn
 * count and `stop()`.
 */
function saturate(world, work = () => {}, turnMs = TURN_MS, schedule = setImmediate) {
    const loop = { isRunning: true, stop: () => (loop.isRunning = false), turns: 0 };
    const turn = () => {
        if (loop.isRunning) {
            loop.turns += 1;
            work();
            // Schedule it first, so that a timer is overdue and leaves the loop no idle time.
            schedule(turn);
            block(turnMs);
        }
    };

    world.defer(loop.stop);
    schedule(turn);
    return loop;
}

function publishAll(broker, events) {
    const script = 'for _, event in ipairs(ARGV) do redis.call("PUBLISH", "imq:News", event) end';

    return broker.call('EVAL', script, 0, ...events.map(event => JSON.stringify(event)));
}

/** Calls `startTraffic` on every turn, and checks that its promises resolve within a few turns. */
async function expectToKeepUp(world, startTraffic) {
    const pending = [];
    let longest = 0;
    const loop = saturate(world, () => {
        const sentAt = loop.turns;
        const recordWait = () => (longest = Math.max(longest, loop.turns - sentAt));

        pending.push(...startTraffic().map(promise => promise.then(recordWait)));
    });

    await world.expectAtLeast('the loop runs for 25 turns', () => loop.turns, 25, 60_000);
    loop.stop();
    await Promise.all(pending);
    world.checkAtMost('nothing waits for more than 8 turns', longest, 8);
}

// A message waits for these at different points in a turn.
for (const [phase, schedule, turnMs] of [
    ['immediates', setImmediate, 20],
    ['timers', setTimeout, 40],
]) {
    exports[`busy process: reads a backlog at core's pace while its ${phase} are busy`] = {
        brokers: 6,
        async run(world, ...brokers) {
            const queue = await world.queue();
            const finishers = [];
            const TURNS = 100;

            queue.on('message', () => new Promise(resolve => finishers.push(resolve)));
            await world.push(brokers[0], 100);
            await world.expect('100 handlers are running', () => world.lost === 0);
            /** How many messages were still waiting at each turn. */
            const waiting = [];
            const loop = saturate(world, () => waiting.push(world.lost), turnMs, schedule);

            await Promise.all(brokers.map(broker => world.push(broker, 300)));
            const first = loop.turns;

            await world.expectAbove(
                'the loop keeps turning',
                () => loop.turns,
                first + TURNS,
                60_000,
            );
            loop.stop();
            queue.removeAllListeners('message').on('message', world.receive);
            finishers.forEach(finish => finish());
            // Core reads one message from each broker in each turn.
            const pace = (waiting[first] - waiting[first + TURNS]) / (TURNS * brokers.length);

            world.checkAtLeast('messages per broker and turn', pace, 0.75);
            world.checkAtMost('messages per broker and turn', pace, 1.5);
        },
    };
}

for (const atLeastOnce of [false, true]) {
    exports[`busy process: its own queues don't starve each other (atLeastOnce: ${atLeastOnce})`] =
        scenario(
            async world => {
                const QUEUES = 8;
                const STARTS = 1200;
                const starts = [];
                const queues = await Promise.all(
                    times(QUEUES, (_, index) => world.queue({ name: `Work${index}` })),
                );
                const packet = (_, id) => JSON.stringify({ from: 'Other', id, message: {} });

                for (const queue of queues) {
                    queue.removeAllListeners('message').on('message', () => {
                        starts.push(queue);
                        block(5);
                    });
                }
                await Promise.all(
                    queues.map(({ name }) =>
                        onAll(world, 'LPUSH', `imq:${name}`, ...times(STARTS, packet)),
                    ),
                );
                starts.length = 0;
                await world.expectAtLeast('messages start', () => starts.length, STARTS, 60_000);
                const counts = queues.map(queue => starts.filter(one => one === queue).length);

                // With core, they all get an equal share.
                world.checkAtLeast(
                    'the slowest queue gets half its share',
                    Math.min(...counts),
                    STARTS / QUEUES / 2,
                );
                world.receive(world.message());
            },
            { brokers: 3, manager: { atLeastOnce } },
        );
}

exports['busy process: gets its replies while publishing 300 events per turn'] = scenario(
    async world => {
        await world.serviceProcess();
        const [client, queue] = [await world.client(), await world.queue()];

        await queue.subscribe('News', world.receive);
        await expectToKeepUp(world, () => [
            ...times(300, () => world.publish(queue)),
            world.call(client),
        ]);
    },
    { brokers: 1 },
);

exports['busy process: keeps up with 300 replies per turn'] = scenario(async world => {
    // Only the client is under test, so the service mustn't be what limits the rate.
    await world.serviceProcess({ readBatchSize: 64 });
    const client = await world.client();

    await expectToKeepUp(world, () => times(300, () => world.call(client)));
});

exports['busy process: keeps up with 500 incoming events per turn'] = scenario(
    async (world, broker) => {
        const waiting = new Map();
        const arrival = ({ number }) => new Promise(resolve => waiting.set(number, resolve));

        await (
            await world.queue()
        ).subscribe('News', event => (world.receive(event), waiting.get(event.number)()));
        await expectToKeepUp(world, () => {
            const events = times(500, () => world.message());

            publishAll(broker, events);
            return events.map(arrival);
        });
    },
    { brokers: 1 },
);

exports['busy process: handles several 5 MB replies per turn'] = scenario(
    async (world, broker) => {
        const name = 'Reports-1:client';
        const padding = 'x'.repeat(5_000_000);
        const packet = () => JSON.stringify({ id: 'id', message: { ...world.message(), padding } });
        const queue = world.createQueue(name);

        await broker.call('LPUSH', `imq:${name}`, ...times(20, packet));
        await queue.start();
        const loop = saturate(world);

        await world.expect('all replies arrive', () => world.lost === 0, 30_000);
        world.checkAtMost('20 replies take at most 14 turns', loop.turns, 14);
    },
    { brokers: 1 },
);

exports['busy process: keeps up with events whose handlers take most of its time'] = scenario(
    async (world, broker) => {
        let longestWaitMs = 0;

        await (
            await world.queue()
        ).subscribe('News', event => {
            longestWaitMs = Math.max(longestWaitMs, performance.now() - event.at);
            // Average 1 ms per event with one longer block, since short ones overshoot on a busy
            // machine.
            block(event.number % 32 === 0 ? 32 : 0);
            world.receive(event);
        });
        const startedAt = performance.now();
        // Each turn publishes what would have arrived by now at 500 events per second.
        const loop = saturate(world, () => {
            const at = performance.now();
            const count = Math.floor((at - startedAt) / 2) - world.sent;

            publishAll(
                broker,
                times(count, () => ({ ...world.message(), at })),
            );
        });

        await world.expectAtLeast('6,000 events are published', () => world.sent, 6000, 30_000);
        loop.stop();
        await world.expect('all events arrive', () => world.lost === 0);
        world.checkBelow('every event waits less than 2.5 s', longestWaitMs, 2500);
    },
    { brokers: 1 },
);

exports["busy process: a burst after a busy period doesn't stall timers"] = scenario(
    async (world, broker) => {
        let inThisTurn = 0;
        const timer = setInterval(() => (inThisTurn = 0), 1);

        world.defer(() => clearInterval(timer));
        await (
            await world.queue()
        ).subscribe('News', event => {
            if (event.isSlow) {
                block(1);
                world.checkAtMost('timers run between batches of slow events', ++inThisTurn, 400);
            }
            world.receive(event);
        });
        const loop = saturate(world);

        await publishAll(
            broker,
            times(5000, () => world.message()),
        );
        await world.expect('the fast events arrive', () => world.lost === 0);
        loop.stop();
        await publishAll(
            broker,
            times(2000, () => ({ ...world.message(), isSlow: true })),
        );
    },
    { brokers: 1 },
);
