'use strict';

const { rmSync } = require('node:fs');
const { join } = require('node:path');

const { waitFor } = require('../../../testing/workload/wait.js');
const { noNamespaces, skipIf } = require('../../helpers/skip-if.js');
const { createFixture } = require('./fixture.js');

/** In a pod, the files of the service account have fixed paths. */
const testInPod = skipIf(noNamespaces('mount'), test);

const fixture = createFixture();
let api;

beforeEach(async () => {
    api = await fixture.api({ namespace: 'team-1', serviceAccount: 'broker' });
    api.setPod('web-1', { ip: '10.1.0.1' });
});

describe('a service account that may only list', () => {
    let watcher;

    beforeEach(() => {
        api.forbid('watch');
        watcher = fixture.watch();
    });

    test('makes the program list pods at intervals', async () => {
        await watcher.reports(['10.1.0.1']);
        api.setPod('web-2', { ip: '10.1.0.2' });
        await watcher.reports(['10.1.0.1', '10.1.0.2']);
        await waitFor(() => api.count('list') >= 6);

        expect(watcher.log).toEqual(['info: found 1 pod in namespace team-1']);
        expect(await watcher.status()).toMatchObject({ mode: 'polling', pods: 2 });
        // There is not a new attempt to watch with each list.
        expect(api.count('watch')).toBeLessThan(4);
        const times = api.requests.filter(({ verb }) => verb === 'list').map(({ at }) => at);
        // Each of the two retries of the watch lists first, and can cut one of five intervals short.
        expect(times.at(-1) - times[0]).toBeGreaterThan(3 * 490);
    });
});

test('a missing permission is logged once, with what to grant', async () => {
    api.forbid('all');
    const watcher = fixture.watch();
    const line = await watcher.logged(/may not/);
    expect(line).toMatch(
        /^error: the service account may not list pods in namespace team-1: grant it the verb list on the resource pods there, by a Role and a RoleBinding \(pods is forbidden: .*\)\. There is no pod to announce to$/,
    );
    await waitFor(() => api.count('list') >= 3);
    expect(watcher.log).toHaveLength(1);
});

describe('in a pod', () => {
    testInPod('no settings are needed', async () => {
        const watcher = fixture.watchInPod();
        await watcher.reports(['10.1.0.1']);
        api.setPod('web-2', { ip: '10.1.0.2' });
        await watcher.reports(['10.1.0.1', '10.1.0.2']);
        expect(watcher.log).toEqual(['info: found 1 pod in namespace team-1']);
    });

    testInPod('another namespace may be named', async () => {
        const watcher = fixture.watchInPod({ namespace: 'team-2' });
        await watcher.logged(/no pod with an address in namespace team-2/);
    });

    testInPod('certificate and token may be replaced', async () => {
        const watcher = fixture.watchInPod({ watch: 1000 });
        await watcher.reports(['10.1.0.1']);
        api.rotateToken();
        api.rotateAuthority();
        api.setPod('web-2', { ip: '10.1.0.2' });
        await watcher.reports(['10.1.0.1', '10.1.0.2']);
    });

    testInPod('missing files are logged, and read as soon as they exist', async () => {
        rmSync(join(api.files, 'ca.crt'));
        const watcher = fixture.watchInPod();
        await watcher.logged(/^the service account cannot be read: /);
        api.writeAuthority();
        await watcher.reports(['10.1.0.1']);
    });
});

test('outside of a pod, an error says what is missing', async () => {
    const watcher = fixture.watchOutside();
    const line = await watcher.logged(/service account/);
    expect(line).toMatch(/^error: the service account cannot be read: .*environment variable/);
});
