'use strict';

// Which logger a manager writes to. For exits, see ../../addon/manager-logger.spec.js.

const { aCoreQueue, setUp, settle } = require('./setup.js');
const { DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS } = require('../../../../lib/options.js');
const { createLogger } = require('../../../support/fake-package.js');

const NO_LOGGER = { logger: undefined, signatures: 'off' };
let first, second;

beforeEach(() => {
    [first, second] = [createLogger(), createLogger()];
    jest.spyOn(console, 'error').mockImplementation(() => {});
});

/** Makes the manager log an error, and returns how many each logger and the console have had. */
async function errorCounts(manager) {
    await manager.forEachCluster(() => Promise.reject(new Error('failed')));
    return [first, second, console].map(logger => logger.error.mock.calls.length);
}

describe('a manager without a logger', () => {
    it("uses its first queue's, even for warnings about that queue", async () => {
        const { createQueue, manager } = setUp(NO_LOGGER);

        createQueue({ db: 1, logger: first });
        createQueue({ logger: second });
        expect(first.warn.mock.calls).toEqual([[expect.stringContaining('[dbIgnored]')]]);
        expect(await errorCounts(manager)).toEqual([1, 0, 0]);
    });

    it("uses the next queue's after a restart, as in a later test", async () => {
        const { createQueue, manager } = setUp(NO_LOGGER);

        createQueue({ logger: first });
        await manager.destroy();
        createQueue({ logger: second });
        expect(await errorCounts(manager)).toEqual([0, 1, 0]);
    });

    it("uses its first queue's with discoveryOnly, once that has a broker", async () => {
        const { manager } = setUp({ ...NO_LOGGER, discoveryOnly: true });

        manager.init({ add: () => ({ imq: aCoreQueue('Work', { logger: first }) }), remove() {} });
        await settle();
        expect(await errorCounts(manager)).toEqual([1, 0, 0]);
    });

    it("stays on the console if the queue's logger lacks a method", async () => {
        const { createQueue, manager } = setUp(NO_LOGGER);

        createQueue({ logger: { error: first.error } });
        expect(await errorCounts(manager)).toEqual([0, 0, 1]);
    });

    it('prefers a logger that the service has made the default', async () => {
        jest.replaceProperty(DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS, 'logger', second);
        const { createQueue, manager } = setUp(NO_LOGGER);

        createQueue({ logger: first });
        expect(await errorCounts(manager)).toEqual([0, 1, 0]);
    });
});

it.each([
    ['logger', () => second, [0, 1, 0]],
    ['console', () => console, [0, 0, 1]],
])("an explicit %s wins over the queue's logger", async (_, getLogger, counts) => {
    const { createQueue, manager } = setUp({ logger: getLogger(), signatures: 'off' });

    createQueue({ logger: first });
    expect(await errorCounts(manager)).toEqual(counts);
});
