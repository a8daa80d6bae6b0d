'use strict';

const { EventEmitter } = require('node:events');
const { PassThrough } = require('node:stream');

const { advance, isPending } = require('./queue/virtual-time.js');

let child;
let reaper;
let server;

jest.mock('node:child_process', () => ({ spawn: name => (name === 'redis' ? child : reaper) }));

const { ServerProcess } = require('../../../lib/testing/server-process.js');

beforeEach(() => {
    reaper = { stdin: new PassThrough(), unref() {} };
    child = Object.assign(new EventEmitter(), {
        kill: jest.fn(),
        pid: 123,
        stderr: new PassThrough(),
        stdout: new PassThrough(),
    });
    server = new ServerProcess('redis', []);
});
afterEach(() => child.emit('close'));

it('stop() wakes a frozen process, kills it after five seconds, and waits for it to exit', async () => {
    const stopping = server.stop();

    await advance(4999);
    expect(child.kill.mock.calls.flat()).toEqual(['SIGTERM', 'SIGCONT']);
    await advance(1);
    expect(child.kill).toHaveBeenLastCalledWith('SIGKILL');
    expect(await isPending(stopping)).toBe(true);
    child.emit('close');
    expect(await isPending(stopping)).toBe(false);
});

it("an exited process isn't reaped, since its PID may be reused", () => {
    expect(JSON.parse(reaper.stdin.read())).toEqual([{ pid: 123 }]);
    child.emit('close');
    expect(JSON.parse(reaper.stdin.read())).toEqual([]);
});

it.each(['stdout', 'stderr'])(
    'waitForLog() finds both new and earlier lines on %s',
    async stream => {
        const waiting = server.waitForLog('ready');

        child[stream].write('ready\n');

        expect(await isPending(waiting)).toBe(false);
        expect(await isPending(server.waitForLog('ready'))).toBe(false);
    },
);

it.each([
    ['exited', () => child.emit('close')],
    ['did not log "ready" in 100 ms', () => advance(100)],
])('waitForLog() rejects with the log if the process %s', async (problem, happen) => {
    const result = server.waitForLog('ready', 100).catch(error => error.message);

    child.emit('error', new Error('failed'));
    await happen();

    expect(await result).toBe(`redis ${problem}:\nfailed\n`);
});

it('waitForLog() waits through other lines, and keeps them all', async () => {
    const waiting = server.waitForLog('ready');

    child.stdout.write('loading\n');
    expect(await isPending(waiting)).toBe(true);
    child.stdout.write('ready\n');
    await waiting;
    expect(server.log).toBe('loading\nready\n');
});
