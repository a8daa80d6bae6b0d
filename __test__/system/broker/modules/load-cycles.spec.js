'use strict';

const { waitFor } = require('../../../../harness/wait.js');
const { modulePath } = require('../../../support/broker.js');
const { resourceUsage } = require('../../../support/resource-usage.js');
const { createFixture } = require('../fixture.js');
const { describeModules } = require('../servers.js');

/** Set `IMQ_TEST_LOADS=1000` to catch smaller leaks. */
const LOADS = Number(process.env.IMQ_TEST_LOADS ?? 100);

/** The first few cycles aren't measured, since they allocate memory that Redis never frees. */
const WARM_UP = 20;

/** Allowance for memory that the allocator holds on to. */
const SLACK_KB = 1024;

describeModules('loading and unloading a module', () => {
    const fixture = createFixture({ allowed: true, module: null });

    // There's no Kubernetes API here, so the unicaster keeps retrying.
    it.each(['promoter', 'unicaster'])(
        `%s leaks no threads, descriptors or memory in ${LOADS} cycles`,
        async name => {
            const broker = await fixture.redis();
            const countLines = () => broker.log.split(`<${name}> `).length;

            const cycles = async times => {
                for (let count = 0; count < times; count += 1) {
                    const earlier = countLines();
                    await broker.call('MODULE', 'LOAD', modulePath(`${name}.so`));
                    // Every tenth cycle, let the module run long enough to log something.
                    if (count % 10 === 0) {
                        await waitFor(() => countLines() > earlier);
                    }
                    await broker.unload(name);
                }
            };
            await cycles(WARM_UP);
            const before = resourceUsage(broker.pid);
            await cycles(LOADS);
            const after = resourceUsage(broker.pid);

            expect(after.threads).toBe(before.threads);
            expect(after.descriptors).toBe(before.descriptors);
            expect(after.memory - before.memory).toBeLessThan(SLACK_KB);
        },
        30_000 + LOADS * 200,
    );
});
