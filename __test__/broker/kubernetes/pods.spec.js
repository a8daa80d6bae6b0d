'use strict';

const { waitFor } = require('../../../testing/workload/wait.js');
const { createFixture } = require('./fixture.js');

const fixture = createFixture();
let api;

beforeEach(async () => {
    api = await fixture.api();
});

async function watch(options) {
    const watcher = fixture.watch(options);
    await waitFor(() => api.watching === 1);
    return watcher;
}

const address = number => `10.1.${number >> 8}.${number & 255}`;

describe('which pods are announced to', () => {
    test('those that are shutting down, but not those that have finished', async () => {
        api.setPod('web-1', { ip: '10.1.0.1' });
        api.setPod('job-1', { ip: '10.1.0.2', phase: 'Succeeded' });
        api.setPod('job-2', { ip: '10.1.0.3', phase: 'Failed' });
        api.setPod('web-2', { ip: '10.1.0.4', terminating: true });
        const watcher = await watch();
        await watcher.reports(['10.1.0.1', '10.1.0.4']);
    });

    test('those that are there, while pods come and go', async () => {
        api.setPod('web-1', { ip: '10.1.0.1' });
        const watcher = await watch();
        await watcher.reports(['10.1.0.1']);
        api.setPod('web-2', { ip: '10.1.0.2' });
        await watcher.reports(['10.1.0.1', '10.1.0.2']);
        api.removePod('web-1');
        await watcher.reports(['10.1.0.2']);
        api.setPod('job-1', { ip: '10.1.0.3' });
        await watcher.reports(['10.1.0.2', '10.1.0.3']);
        api.setPod('job-1', { phase: 'Succeeded' });
        await watcher.reports(['10.1.0.2']);
        api.setPod('web-3', { ip: '10.1.0.4' });
        await watcher.reports(['10.1.0.2', '10.1.0.4']);
        api.removePod('web-2');
        await watcher.reports(['10.1.0.4']);
    });

    test('those with the labels', async () => {
        api.setPod('web-1', { ip: '10.1.0.1', labels: { app: 'web' } });
        api.setPod('other-1', { ip: '10.1.0.2', labels: { app: 'other' } });
        const watcher = await watch({ selector: 'app=web' });
        await watcher.reports(['10.1.0.1']);
        api.setPod('web-2', { ip: '10.1.0.3', labels: { app: 'web' } });
        await watcher.reports(['10.1.0.1', '10.1.0.3']);
        api.setPod('web-1', { labels: { app: 'moved' } });
        await watcher.reports(['10.1.0.3']);
        expect(watcher.log).toEqual(['info: found 1 pod in namespace prod with labels app=web']);
    });

    test('those of all pages of a list', async () => {
        const pods = 234;
        for (let number = 0; number < pods; number += 1) {
            api.setPod(`web-${number}`, { ip: address(number) });
        }
        const watcher = await watch();
        await waitFor(() => watcher.reported.length === 1);
        expect(watcher.reported[0]).toHaveLength(pods);
        expect(new Set(watcher.reported[0]).size).toBe(pods);
        expect(
            api.requests.map(({ verb, query }) => [verb, query.limit, !!query.continue]),
        ).toEqual([
            ['list', '100', false],
            ['list', '100', true],
            ['list', '100', true],
            ['watch', undefined, false],
        ]);
    });
});

describe('the watch', () => {
    test('after a bookmark, no new list is needed when the API forgets the history', async () => {
        api.setPod('web-1', { ip: '10.1.0.1' });
        const watcher = await watch();
        // The watch has no event for this pod. Only the bookmark at its end has the new version.
        api.setPod('job-1', { ip: '10.1.0.9', phase: 'Succeeded' });
        api.compact();
        await waitFor(() => api.count('watch') >= 2);
        api.setPod('web-2', { ip: '10.1.0.2' });
        await watcher.reports(['10.1.0.1', '10.1.0.2']);
        expect(api.count('list')).toBe(1);
    });

    test('the status has pods, age and mode', async () => {
        api.hang('list');
        const waiting = fixture.watch({ timeout: 5000 });
        expect(await waiting.status()).toMatchObject({ pods: 0, age: null, mode: 'waiting' });
        await waiting.kill();

        api.restore();
        api.setPod('web-1', { ips: ['10.1.0.1', 'fd00::1'] });
        const watcher = await watch();
        await watcher.reports(['10.1.0.1', 'fd00::1']);
        await waitFor(async () => (await watcher.status()).mode === 'watching');
        const status = await watcher.status();
        expect(status.pods).toBe(2);
        expect(status.age).toBeLessThan(5000);
    });
});
