'use strict';

const { sleep, waitFor } = require('../../../testing/workload/wait.js');
const { createFixture } = require('./fixture.js');

const fixture = createFixture();
let api;

beforeEach(async () => {
    api = await fixture.api();
    api.setPod('web-1', { ip: '10.1.0.1' });
});

async function follow(options) {
    const follower = fixture.follow(options);
    await follower.reports(['10.1.0.1']);
    await follower.says(/found/);
    return follower;
}

describe('an empty list of pods', () => {
    test('is ignored if it comes from a watch', async () => {
        const follower = await follow();
        api.removePod('web-1');
        const said = await follower.says(/no pod with an address in namespace prod/);
        expect(said).toContain('the last known addresses: 1');
        api.setPod('web-2', { ip: '10.1.0.2' });
        await follower.reports(['10.1.0.2']);
        expect(follower.reported).toEqual([['10.1.0.1'], ['10.1.0.2']]);
    });

    test.each(['watching', 'polling'])('is ignored if it comes from a list: %s', async mode => {
        if (mode === 'polling') {
            api.forbid('watch');
        }
        const follower = await follow();
        api.removePod('web-1');
        api.compact({ expire: true });
        await follower.says(/no pod with an address in namespace prod/);
        const lists = api.count('list');
        await waitFor(() => mode === 'watching' || api.count('list') > lists + 1);
        api.setPod('web-2', { ip: '10.1.0.2' });
        await follower.reports(['10.1.0.2']);
        expect(follower.reported).toEqual([['10.1.0.1'], ['10.1.0.2']]);
        expect(await follower.status()).toMatchObject({ mode });
    });
});

describe('a list that the API does not confirm', () => {
    test('is used for ever by default', async () => {
        const follower = await follow();
        await api.goAway();
        await follower.says(/cannot be reached/);
        await sleep(2000);
        expect(follower.reported).toEqual([['10.1.0.1']]);
        expect(await follower.status()).toMatchObject({ pods: 1, mode: 'waiting' });
        expect((await follower.status()).age).toBeGreaterThan(1900);
    });

    test('is dropped once it is older than `maxAge`, until the API is back', async () => {
        const follower = await follow({ maxAge: 2000 });
        await api.goAway();
        const gone = await follower.reports([]);
        const said = await follower.says(/^stopped announcing to all pods/);
        expect(said).toMatch(/^warn: .* not confirmed any for 2 s$/);
        expect(await follower.status()).toMatchObject({ pods: 0 });

        await api.comeBack();
        expect(await follower.reports(['10.1.0.1'])).toBeGreaterThan(gone);
    });

    test('does not get old while it is watched and nothing changes', async () => {
        const follower = await follow({ maxAge: 1000 });
        await sleep(2500);
        expect(follower.reported).toEqual([['10.1.0.1']]);
    });
});
