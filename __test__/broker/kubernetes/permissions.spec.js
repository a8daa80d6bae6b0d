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
    let follower;

    beforeEach(() => {
        api.forbid('watch');
        follower = fixture.follow();
    });

    test('makes the program list pods at intervals', async () => {
        await follower.reports(['10.1.0.1']);
        api.setPod('web-2', { ip: '10.1.0.2' });
        await follower.reports(['10.1.0.1', '10.1.0.2']);
        await waitFor(() => api.count('list') >= 6);

        expect(follower.said).toEqual(['info: found 1 pod in namespace team-1']);
        expect(await follower.status()).toMatchObject({ mode: 'polling', pods: 2 });
        // There is not a new attempt to watch with each list.
        expect(api.count('watch')).toBeLessThan(4);
        const times = api.requests.filter(({ verb }) => verb === 'list').map(({ at }) => at);
        // Each of the two retries of the watch lists first, and can cut one of five intervals short.
        expect(times.at(-1) - times[0]).toBeGreaterThan(3 * 490);
    });
});

test('a missing permission is logged once, with what to grant', async () => {
    api.forbid('all');
    const follower = fixture.follow();
    const said = await follower.says(/may not/);
    expect(said).toMatch(
        /^error: the service account may not list pods in namespace team-1: grant it the verb list on the resource pods there, by a Role and a RoleBinding \(pods is forbidden: .*\)\. There is no pod to announce to$/,
    );
    await waitFor(() => api.count('list') >= 3);
    expect(follower.said).toHaveLength(1);
});

describe('in a pod', () => {
    testInPod('no settings are needed', async () => {
        const follower = fixture.followInPod();
        await follower.reports(['10.1.0.1']);
        api.setPod('web-2', { ip: '10.1.0.2' });
        await follower.reports(['10.1.0.1', '10.1.0.2']);
        expect(follower.said).toEqual(['info: found 1 pod in namespace team-1']);
    });

    testInPod('another namespace may be named', async () => {
        const follower = fixture.followInPod({ namespace: 'team-2' });
        await follower.says(/no pod with an address in namespace team-2/);
    });

    testInPod('certificate and token may be replaced', async () => {
        const follower = fixture.followInPod({ watch: 1000 });
        await follower.reports(['10.1.0.1']);
        api.rotateToken();
        api.rotateAuthority();
        api.setPod('web-2', { ip: '10.1.0.2' });
        await follower.reports(['10.1.0.1', '10.1.0.2']);
    });

    testInPod('missing files are logged, and read as soon as they exist', async () => {
        rmSync(join(api.files, 'ca.crt'));
        const follower = fixture.followInPod();
        await follower.says(/^the service account cannot be read: /);
        api.writeAuthority();
        await follower.reports(['10.1.0.1']);
    });
});

test('outside of a pod, an error says what is missing', async () => {
    const follower = fixture.followOutside();
    const said = await follower.says(/service account/);
    expect(said).toMatch(/^error: the service account cannot be read: .*environment variable/);
});
