'use strict';

const { KubernetesApi } = require('../../../testing/workload/kubernetes/fake-api.js');
const { Follower, podsProgram } = require('./follower.js');

const BUILD_MS = 600_000;

/**
 * Starts a fake Kubernetes API and programs that follow its pods, when a test asks for them. Ends
 * them after the test. Builds the program before the first test, since that takes long.
 */
function createFixture() {
    const followers = [];
    let api;

    const keep = follower => {
        followers.push(follower);
        return follower;
    };

    beforeAll(podsProgram, BUILD_MS);

    afterEach(async () => {
        await Promise.all(followers.splice(0).map(follower => follower.kill()));
        await api.close();
    });

    return {
        /** Starts the API server. */
        async api(options) {
            api = await KubernetesApi.start(options);
            return api;
        },

        /** Starts the program that follows its pods: here, as in a pod, or without a cluster. */
        follow: options => keep(Follower.start(api, options)),
        followInPod: options => keep(Follower.startInPod(api, options)),
        followOutside: () => keep(Follower.startOutside()),
    };
}

module.exports = { createFixture };
