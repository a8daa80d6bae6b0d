'use strict';

const { readFileSync, readdirSync } = require('node:fs');

const { waitFor } = require('../../../testing/workload/wait.js');
const { startFakeTcpServer } = require('../../helpers/fake-tcp-server.js');
const { onLinux } = require('../../helpers/skip-if.js');
const { createFixture } = require('./fixture.js');

/** How long the end may take. */
const END_MS = 100;

const fixture = createFixture();
let api;

beforeEach(async () => {
    api = await fixture.api();
    api.setPod('web-1', { ip: '10.1.0.1' });
});

describe('it ends at once', () => {
    test('while it watches', async () => {
        const watcher = fixture.watch();
        await watcher.logged(/found/);
        expect(await watcher.end()).toBeLessThan(END_MS);
        await waitFor(() => api.watching === 0);
    });

    test.each(['list', 'watch'])('while a %s is not answered', async verb => {
        api.hang(verb);
        const watcher = fixture.watch({ timeout: 60_000 });
        await waitFor(() => api.count(verb) >= 1);
        expect(await watcher.end()).toBeLessThan(END_MS);
    });

    test('while it waits for its next attempt', async () => {
        api.throttle('list', 60);
        const watcher = fixture.watch();
        await watcher.logged(/answers 429/);
        expect(await watcher.end()).toBeLessThan(END_MS);
    });

    test('during the TLS handshake', async () => {
        const server = await startFakeTcpServer();
        try {
            const url = `https://${server.address}`;
            const watcher = fixture.watch({ url, timeout: 60_000 });
            await waitFor(() => server.sockets.length === 1);
            expect(await watcher.end()).toBeLessThan(END_MS);
        } finally {
            await server.close();
        }
    });
});

const testOnLinux = onLinux('only Linux shows threads and their signals as files', test);

testOnLinux('it has only one thread, which blocks signals', async () => {
    const watcher = fixture.watch();
    await watcher.logged(/found/);
    const tasks = `/proc/${watcher.pid}/task`;
    const threads = readdirSync(tasks).map(id => readFileSync(`${tasks}/${id}/status`, 'utf8'));
    const [thread, ...others] = threads.filter(text => text.startsWith('Name:\timq-kubernetes'));

    expect(others).toEqual([]);
    const blocked = BigInt(`0x${/^SigBlk:\s*(\w+)$/m.exec(thread)[1]}`);
    const [SIGINT, SIGTERM] = [2n, 15n];
    for (const signal of [SIGINT, SIGTERM]) {
        expect((blocked >> (signal - 1n)) & 1n).toBe(1n);
    }
    expect(threads).toHaveLength(2);
});

testOnLinux('many starts in one process leave no thread and no descriptor behind', async () => {
    const watcher = fixture.watch();
    await watcher.logged(/found/);
    const count = kind => readdirSync(`/proc/${watcher.pid}/${kind}`).length;
    const [threads, files] = [count('task'), count('fd')];
    for (let life = 2; life <= 30; life += 1) {
        await watcher.restart();
        await watcher.loggedTimes(life, /found/);
    }
    // The system lists a thread for a moment after it was joined.
    await waitFor(() => count('task') === threads);
    // The watch may use the connection of the list, or a second one.
    expect(Math.abs(count('fd') - files)).toBeLessThanOrEqual(1);
    await waitFor(() => api.watching === 1);
});
