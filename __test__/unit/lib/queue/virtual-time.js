'use strict';

// Puts lib/'s timers and clocks under the test's control. Require this before any lib/ file.
// Immediates and microtasks stay real, because the code depends on their order.

jest.mock('node:timers', () => require('../global-timers.js'));
jest.mock('node:perf_hooks', () => ({ performance: { now: () => globalThis.performance.now() } }));

beforeEach(() => {
    jest.useFakeTimers({
        doNotFake: ['clearImmediate', 'nextTick', 'queueMicrotask', 'setImmediate'],
        now: Date.UTC(2030, 0),
    });
});
afterEach(() => jest.useRealTimers());

/** Runs enough event loop turns to finish everything that isn't waiting for a timer or the test. */
async function settle() {
    for (let turn = 0; turn < 3; turn += 1) {
        await new Promise(resolve => setImmediate(resolve));
    }
}

async function advance(ms) {
    await settle();
    jest.advanceTimersByTime(ms);
    await settle();
}

/** Whether a promise is still pending once there is nothing left to run. */
function isPending(promise) {
    return Promise.race([promise.then(() => false), settle().then(() => true)]);
}

module.exports = { advance, isPending, settle };
