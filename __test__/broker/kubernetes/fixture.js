'use strict';

const { KubernetesApi } = require('../../../testing/workload/kubernetes/fake-api.js');
const { PodWatcher, podsProgram } = require('./pod-watcher.js');

const BUILD_MS = 600_000;

/**
 * Starts a fake Kubernetes API and programs that follow its pods, when a test asks for them. Ends
 * them after the test. Builds the program before the first test, since that takes long.
 */
function createFixture() {
    const watchers = [];
    let api;

    const keep = watcher => {
        watchers.push(watcher);
        return watcher;
    };

    beforeAll(podsProgram, BUILD_MS);

    afterEach(async () => {
        await Promise.all(watchers.splice(0).map(watcher => watcher.kill()));
        await api.close();
    });

    return {
        /** Starts the API server. */
        async api(options) {
            api = await KubernetesApi.start(options);
            return api;
        },

        /** Starts the program that follows its pods: here, as in a pod, or without a cluster. */
        watch: options => keep(PodWatcher.start(api, options)),
        watchInPod: options => keep(PodWatcher.startInPod(api, options)),
        watchOutside: () => keep(PodWatcher.startOutside()),
    };
}

module.exports = { createFixture };
