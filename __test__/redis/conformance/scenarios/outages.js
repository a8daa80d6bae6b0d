'use strict';

// An outage delays the messages that we've accepted, but doesn't lose them. See
// __test__/system/network/cut-off.spec.js for a network that drops packets.

const { once } = require('node:events');

const { times } = require('../../../../harness/helpers.js');
const { sleep } = require('../../../../harness/wait.js');
const { MB, onAll, scenario } = require('./helpers.js');

const text = bytes => 'x'.repeat(bytes);

/** Starts a worker and a subscriber. Returns senders whose failures fail the scenario. */
async function startPeers(world) {
    const worker = await world.queue();
    const sender = await world.queue({ name: 'Sender' });
    const failure = what => error => world.fail(`no ${what} fails`, error.code ?? error.message);

    await worker.subscribe('News', world.isControl ? world.receiveEvent : world.receive);
    return {
        publish: bytes =>
            sender
                .publish({ ...world.message(), text: text(bytes) }, 'News')
                .catch(failure('event')),
        send: bytes =>
            sender
                .send('Work', { ...world.message(), text: text(bytes) }, 0, failure('job'))
                .catch(failure('job')),
    };
}

/** Sends 20 jobs, calls and events per second. The jobs come to 500 kB. */
async function startMixedTraffic(world) {
    const { publish, send } = await startPeers(world);

    await world.service();
    const client = await world.client();
    // Some of these calls are running when an outage begins, so their replies have to wait too.
    const call = () =>
        client
            .remoteCall(world.message(), 300, 'echoAfter')
            .then(world.receive, error => world.fail('no call fails', error.code));
    let tick = 0;

    world.traffic(() => tick++ % 5 === 0 && Promise.all([send(25_000), call(), publish(1000)]));
    await world.flow();
}

/** Waits for every message. An event with an unknown outcome only shows in the statistics. */
async function checkAllArrive(world) {
    await world.settle(10_000);
    if (!world.isControl) {
        world.checkEqual('no event fails', world.manager.stats().failures.events, 0);
    }
}

/** Pauses every broker, calls `action`, and resolves once they answer again. */
async function pauseAll(world, ms, action = () => {}) {
    await onAll(world, 'CLIENT', 'PAUSE', ms);
    action();
    await onAll(world, 'PING');
}

exports['outages: no job, call or event fails while every broker pauses for 40 s'] = {
    brokers: 3,
    async run(world) {
        await startMixedTraffic(world);
        await pauseAll(world, 40_000);
        await world.flow();
        await checkAllArrive(world);
    },
};

exports['outages: no job, call or event fails while every broker freezes and lapses'] = {
    brokers: 3,
    async run(world, ...brokers) {
        await startMixedTraffic(world);
        brokers.forEach(broker => broker.freeze());
        await Promise.all(brokers.map(broker => broker.silence()));
        await sleep(7000);
        brokers.forEach(broker => broker.resume());
        await Promise.all(brokers.map(broker => broker.announce()));
        await world.flow();
        await checkAllArrive(world);
    },
};

exports['outages: waiting jobs and events outlast sendTimeout while every broker pauses'] = {
    manager: { routing: { sendTimeout: 500 } },
    async run(world) {
        const { publish, send } = await startPeers(world);

        // That's more than the brokers' windows hold, so most of it isn't written yet.
        await pauseAll(world, 2500, () => times(50, () => [send(100_000), publish(100_000)]));
        await checkAllArrive(world);
    },
};

exports['outages: 80 MB of jobs outlast a pause of every broker'] = {
    async run(world) {
        const { send } = await startPeers(world);

        await pauseAll(world, 8000, () => times(800, () => send(100_000)));
        await checkAllArrive(world);
    },
};

exports['outages: 24 MB of events outlast a pause of every broker'] = {
    async run(world) {
        const { publish } = await startPeers(world);

        await pauseAll(world, 3000, () => {
            times(240, () => publish(100_000));
            // These find the others waiting.
            world.traffic(() => publish(0));
        });
        await checkAllArrive(world);
    },
};

/**
 * Keeps a sender from avoiding the faulty broker before it has written to it. On a busy machine,
 * serializing one of the jobs below can take longer than noticing the fault.
 */
const PATIENT = { routing: { slowAfter: 4000 } };

/**
 * Sends jobs that are too large for a socket's buffers, until one is stuck on the faulty broker.
 * Resolves once its sender has heard so.
 */
async function sendUntilUnknown(world, sender) {
    const codes = [];
    const send = () =>
        sender.send('Work', { ...world.message(), text: text(12 * MB) }, 0, error =>
            codes.push(error.code),
        );

    // The first job fills its broker's window, so the second goes to the other broker.
    await Promise.all(times(2, send));
    await world.expectEqual('one outcome is unknown', () => codes, ['ERR_OUTCOME_UNKNOWN'], 30_000);
    await world.expectEqual('only that job is missing', () => world.lost, 1);
}

exports["outages: a dropped broker's unconfirmed job arrives once when it returns"] = scenario(
    async (world, frozen) => {
        const queue = await world.queue();

        frozen.freeze();
        await Promise.all([sendUntilUnknown(world, queue), frozen.silence()]);
        await world.dropped(frozen);
        frozen.resume();
        await frozen.announce();
        await world.expectEqual('the job arrives', () => world.lost, 0);
    },
    { manager: PATIENT },
);

exports["outages: a replaced writer's unconfirmed job arrives once when its link recovers"] =
    scenario(
        async world => {
            const { broker, proxy } = await world.remoteBroker();
            const queue = await world.queue();

            await world.connected([broker], ':writer');
            const [stalled] = await world.connections(broker, ':writer');
            const recover = proxy.stall(':writer');

            await sendUntilUnknown(world, queue);
            await world.expect('the writer is replaced', async () =>
                (await world.connections(broker, ':writer')).some(id => id !== stalled),
            );
            recover();
            await world.expectEqual('the job arrives', () => world.lost, 0);
        },
        { brokers: 1, manager: PATIENT },
    );

// The limits that still apply. The brokers stay frozen until each one has been seen.

exports['outages: writeTimeout still applies while no broker answers'] = scenario(
    async (world, ...brokers) => {
        const queue = await world.queue();
        const client = await world.client();
        const codes = {};

        brokers.forEach(broker => broker.freeze());
        client.double(1).catch(error => (codes.call = error.code));
        queue.publish({}, 'News');
        await queue.send('Work', world.message(), 0, error => (codes.job = error.code));
        await world.expectEqual('the call and the job fail', () => codes, {
            call: 'ERR_OUTCOME_UNKNOWN',
            job: 'ERR_OUTCOME_UNKNOWN',
        });
        await world.expectEqual('the event fails', () => world.manager.stats().failures.events, 1);
        brokers.forEach(broker => broker.resume());
    },
    { manager: { routing: { writeTimeout: 500 } } },
);

exports["outages: a call's own timeout still applies while no broker answers"] = scenario(
    async (world, broker) => {
        const queue = await world.queue();
        const client = await world.client({ callTimeout: 500 });
        let code;

        broker.freeze();
        // This fills the broker's window, so the call has to wait.
        await queue.send('Work', { ...world.message(), text: text(3 * MB) });
        client.double(1).catch(error => (code = error.code));
        await world.expectMatch('the call fails', () => code, /CALL_TIMEOUT|ERR_NO_BROKER/);
        broker.resume();
    },
    // rpc 1.x has no timer of its own, so only the outbox can end its calls.
    { brokers: 1, manager: { atLeastOnce: true } },
);

const ENDINGS = {
    'destroy()': 'await queue.destroy(); await manager.destroy(); process.disconnect();',
    'process.exit()': 'process.exit();',
};

for (const [ending, code] of Object.entries(ENDINGS)) {
    exports[`outages: ${ending} ends a process whose job and event no broker confirms`] = scenario(
        async (world, ...brokers) => {
            await world.send(await world.queue());
            await world.expectEqual('the brokers work', () => world.lost, 0);
            const child = world.process(
                `await mustFinish((async () => {
                    await queue.start();
                    await manager.ready();
                    await new Promise(resolve => process.once('message', resolve).send('ready'));
                    queue.publish({}, 'News').catch(() => {});
                    await queue.send('Unread', {}, 0, () => {});
                })());
                ${code}`,
                { manager: { routing: { sendTimeout: 500 } } },
            );

            await once(child, 'message');
            brokers.forEach(broker => broker.freeze());
            child.send('frozen');
            await world.expectEqual('the process exits', () => child.exitCode, 0, 30_000);
            brokers.forEach(broker => broker.resume());
        },
    );
}
