'use strict';

// A process whose event loop never idles has to keep up with its replies, events and completions.

const { block, scenario, times } = require('./lease-helpers.js');

const TURN_MS = 200;

/** Makes every turn of the event loop long, and runs `work` in each. Returns the count and a way to stop. */
function saturate(world, work = () => {}) {
    const loop = { isRunning: true, stop: () => (loop.isRunning = false), turns: 0 };
    const turn = () => {
        if (loop.isRunning) {
            loop.turns += 1;
            work();
            block(TURN_MS);
            setImmediate(turn);
        }
    };

    world.defer(loop.stop);
    setImmediate(turn);
    return loop;
}

function publishAll(broker, events) {
    const script = 'for _, event in ipairs(ARGV) do redis.call("PUBLISH", "imq:News", event) end';

    return broker.call('EVAL', script, 0, ...events.map(event => JSON.stringify(event)));
}

/** Checks that the traffic is done within a few turns of being sent. */
async function expectToKeepUp(world, startTraffic) {
    const pending = [];
    let longest = 0;
    const loop = saturate(world, () => {
        const sentAt = loop.turns;
        const noteWait = () => (longest = Math.max(longest, loop.turns - sentAt));

        pending.push(...startTraffic().map(promise => promise.then(noteWait)));
    });

    await world.expect('25 turns', () => loop.turns >= 25, 60_000);
    loop.stop();
    await Promise.all(pending);
    world.check(`a wait of at most 8 turns, not ${longest}`, longest <= 8);
}

exports['busy process: gets its replies while it publishes 300 events per turn'] = scenario(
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
    await world.serviceProcess();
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

exports['busy process: takes several 5 MB replies per turn'] = scenario(
    async (world, broker) => {
        const name = 'Reports-1:client';
        const padding = 'x'.repeat(5_000_000);
        const packet = () => JSON.stringify({ id: 'id', message: { ...world.message(), padding } });
        const queue = world.createQueue(name);

        await broker.call('LPUSH', `imq:${name}`, ...times(20, packet));
        await queue.start();
        const loop = saturate(world);

        await world.expect('all replies', () => world.lost === 0, 30_000);
        world.check(`at most 14 turns, not ${loop.turns}`, loop.turns <= 14);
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
            // A millisecond on average. On a busy machine, each short sleep would take much longer.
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

        await world.expect('6,000 events', () => world.sent >= 6000, 30_000);
        loop.stop();
        await world.expect('all events', () => world.lost === 0);
        world.check(`a wait of under 2.5 s, not ${longestWaitMs} ms`, longestWaitMs < 2500);
    },
    { brokers: 1 },
);

exports['busy process: a burst after a busy spell does not stall its timers'] = scenario(
    async (world, broker) => {
        let inThisTurn = 0;
        const timer = setInterval(() => (inThisTurn = 0), 1);

        world.defer(() => clearInterval(timer));
        await (
            await world.queue()
        ).subscribe('News', event => {
            if (event.isSlow) {
                block(1);
                world.check('at most 400 slow events per turn', ++inThisTurn <= 400);
            }
            world.receive(event);
        });
        const loop = saturate(world);

        await publishAll(
            broker,
            times(5000, () => world.message()),
        );
        await world.expect('the quick events', () => world.lost === 0);
        loop.stop();
        await publishAll(
            broker,
            times(2000, () => ({ ...world.message(), isSlow: true })),
        );
    },
    { brokers: 1 },
);
