'use strict';

const { median } = require('../../../harness/helpers.js');
const { sleep } = require('../../../harness/wait.js');
const { fleetOf, isAdd, isRemove, outcome } = require('../../support/events.js');
const { Sender } = require('../../support/udp.js');
const { limitCpu } = require('../../../harness/cpu-quota.js');
const { withProcesses } = require('./processes.js');

/** The heartbeats sent during a pause must fit in Ubuntu's default socket buffer of 208 KiB. */
const BROKERS = 30;
const STOP_MS = 8000;
const TIMEOUT_MS = 60_000;

// Together, these give a heartbeat timeout of two seconds.
const BROKER = { brokers: BROKERS, host: '10.0.0.1', id: 'broker', port: 6379, interval: 1 };
const LISTENER = { aliveTimeoutCorrection: 1000 };
const ALIVE_TIMEOUT_MS = 1000 + LISTENER.aliveTimeoutCorrection + 1;

const isHealthy = ({ id }) => id.startsWith(BROKER.id);

// These tests spend most of their time waiting, so they run concurrently.
describe('a starved listener', () => {
    it.concurrent(
        'keeps healthy brokers after being paused for 8 s',
        () =>
            withProcesses(async processes => {
                const listener = await processes.listen(LISTENER);
                await processes.announce(BROKER);
                const [before, meanwhile] = await Promise.all(
                    ['before', 'meanwhile'].map((id, number) =>
                        processes.announce({ ...BROKER, id, host: `10.0.1.${number}` }),
                    ),
                );
                await listener.waitForEvents(3 * BROKERS, isAdd);

                await before.kill();
                await fleetOf(listener);
                listener.signal('SIGSTOP');
                await sleep(STOP_MS / 2);
                await meanwhile.kill();
                await sleep(STOP_MS / 2);
                listener.signal('SIGCONT');

                const { at: resumed } = await listener.call('servers');
                const removes = await listener.waitForEvents(2 * BROKERS, isRemove);
                const after = name =>
                    median(
                        removes
                            .filter(({ id }) => id.startsWith(name))
                            .map(({ at }) => at - resumed),
                    );
                // Brokers that died before the pause time out one interval after it. The others'
                // last heartbeats were buffered, so their full timeout starts on resume.
                expect(after('before')).toBeGreaterThan(900);
                expect(after('before')).toBeLessThan(1100);
                expect(after('meanwhile')).toBeGreaterThan(ALIVE_TIMEOUT_MS - 100);
                expect(after('meanwhile')).toBeLessThan(ALIVE_TIMEOUT_MS + 100);

                // Wait out one more timeout, to show that the healthy brokers stay.
                await sleep(ALIVE_TIMEOUT_MS);
                expect(outcome(listener)).toEqual({ adds: 3 * BROKERS, removes: 2 * BROKERS });
                expect(removes.some(isHealthy)).toBe(false);
                expect(await fleetOf(listener)).toHaveLength(BROKERS);
                const { stats } = await listener.call('servers');
                expect(stats.kernelDrops).toBe(0);
            }),
        TIMEOUT_MS,
    );

    it.concurrent(
        "doesn't relay datagrams that arrived during a pause of just over 1 s",
        () =>
            withProcesses(async processes => {
                const copies = await processes.receiveCopies();
                const listener = await processes.listen();
                const sender = new Sender(processes.port);
                await sender.up({ id: 'there', interval: 60 });
                await copies.received(1);
                await listener.waitForEvents(1, isAdd);

                for (const port of [2, 3, 4, 5, 6, 7]) {
                    listener.signal('SIGSTOP');
                    // It takes a moment for the signal to stop every thread.
                    await sleep(500);
                    await sender.up({ id: `gone-${port}`, port, interval: 60 });
                    await sender.down({ id: `gone-${port - 1}`, port: port - 1 });
                    // Pause for over a second in total, which is when other listeners forget a
                    // `down`.
                    await sleep(800);
                    listener.signal('SIGCONT');
                    await listener.waitForEvents(port, isAdd);
                }
                sender.close();

                const { stats } = await listener.call('servers');
                expect(stats.relayed).toBe(1);
            }),
        TIMEOUT_MS,
    );

    it.concurrent(
        'only emits the net changes after its main thread is blocked for 10 s',
        () =>
            withProcesses(async processes => {
                const listener = await processes.listen(LISTENER);
                await processes.announce(BROKER);
                const [crashes, leaves] = await Promise.all(
                    ['crashes', 'leaves'].map((id, number) =>
                        processes.announce({ ...BROKER, brokers: 0, id, port: 1 + number }),
                    ),
                );
                await listener.waitForEvents(BROKERS + 2, isAdd);
                const before = await listener.call('servers');

                const blocked = listener.call('block', 10_000, 20_000);
                await crashes.kill();
                await leaves.end();
                await processes.announce({ ...BROKER, brokers: 0, id: 'comes', port: 3 });
                const passes = await processes.announce({
                    ...BROKER,
                    brokers: 0,
                    id: 'passes',
                    port: 4,
                });
                await passes.end();
                const { at, stats } = await blocked;

                // The network thread kept processing datagrams the whole time.
                expect(stats.ups - before.stats.ups).toBeGreaterThan(8 * BROKERS);
                expect(stats).toMatchObject({ added: BROKERS + 4, removed: 3, lapsed: 1 });

                await listener.waitForEvent(({ event, id }) => event === 'add' && id === 'comes');
                // Wait out one timeout, to show that nothing else changes.
                await sleep(ALIVE_TIMEOUT_MS);
                const changes = listener.events.filter(
                    event => event.at > at && (isAdd(event) || isRemove(event)),
                );
                expect(changes.map(({ event, id }) => `${event} ${id}`).sort()).toEqual([
                    'add comes',
                    'remove crashes',
                    'remove leaves',
                ]);
            }),
        TIMEOUT_MS,
    );

    // Runs alone, since the other tests would compete for what little CPU time it has.
    it(
        'keeps all brokers while busy and limited to 2% of a CPU',
        () =>
            withProcesses(async processes => {
                const listener = await processes.listen(LISTENER);
                await processes.announce(BROKER);
                await listener.waitForEvents(BROKERS, isAdd);
                const before = await listener.call('servers');

                await listener.call('spin');
                const limit = limitCpu(listener.pid, 0.02);
                try {
                    // Wait out several timeouts, to show that every broker stays.
                    await sleep(10_000);
                    expect(outcome(listener)).toEqual({ adds: BROKERS, removes: 0 });
                    const after = await listener.call('servers');
                    expect(after.stats.ups - before.stats.ups).toBeGreaterThan(7 * BROKERS);
                } finally {
                    limit.release();
                }
            }),
        TIMEOUT_MS,
    );
});
