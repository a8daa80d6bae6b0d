'use strict';

const { isPending } = require('./virtual-time.js');
const { RunningMessages } = require('../../../../lib/queue/running-messages.js');

let running;

beforeEach(() => {
    running = new RunningMessages();
});

function start(packetId, releaseTransport) {
    const message = { from: 'Sender', id: 1, isReleased: false, packetId, releaseTransport };

    running.add(message);
    return message;
}

it('forgets a message when its handlers finish', () => {
    const message = start('a');

    expect(running.requestOf({ to: 'a' }, 'Sender')).toBe(message);
    running.finish(message);
    expect(running.requestOf({ to: 'a' }, 'Sender')).toBeUndefined();
});

it.each([null, 'a', {}, { to: 'b' }])('does not mistake %j for a reply', outgoing => {
    start('a');
    start(undefined);

    expect(running.requestOf(outgoing, 'Sender')).toBeUndefined();
});

it('matches a reply to the newer of two duplicate requests, even after the older one finishes', () => {
    const older = start('a');
    const newer = start('a');

    running.finish(older);
    expect(running.requestOf({ to: 'a' }, 'Sender')).toBe(newer);
});

it('wakes all waiters when the last message finishes', async () => {
    expect(await isPending(running.whenIdle())).toBe(false);
    const messages = [start('a'), start(undefined)];
    const waiters = [running.whenIdle(), running.whenIdle()];

    running.finish(messages[0]);
    expect(await isPending(Promise.race(waiters))).toBe(true);
    running.finish(messages[1]);
    expect(await isPending(Promise.all(waiters))).toBe(false);
});

it('releases a timed-out message once, but still recognizes its reply while the handler runs', () => {
    const release = jest.fn();
    const message = start('a', release);

    running.timeOut(message);
    expect(running.count).toBe(0);
    expect(running.requestOf({ to: 'a' }, 'Sender')).toBe(message);

    running.finish(message);
    expect(running.count).toBe(0);
    expect(running.requestOf({ to: 'a' }, 'Sender')).toBeUndefined();
    expect(release).toHaveBeenCalledTimes(1);
});

it('keeps waiting for other handlers when a timed-out one finishes', async () => {
    const [slow] = [start('a'), start('b')];

    running.timeOut(slow);
    running.finish(slow);
    expect(await isPending(running.whenIdle())).toBe(true);
});

it('remembers only the newest 10,000 timed-out messages', () => {
    for (let id = 0; id < 10_002; id += 1) {
        running.timeOut(start(id));
    }

    expect([0, 1, 2, 10_001].filter(to => running.requestOf({ to }, 'Sender'))).toEqual([
        2, 10_001,
    ]);
});
