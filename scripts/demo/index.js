'use strict';

// `npm run demo` compares throughput with and without this package, then makes calls while real
// brokers join, leave, crash, fill up and freeze. Finally, it kills a host that runs a broker and a
// service process. `npm run demo -- --scale` scales the fleet with the load instead. Either demo
// exits with status 1 if a call fails, or if it doesn't reach its end.

const { parseArgs } = require('node:util');

const { useOwnTmpdir } = require('../../harness/own-tmpdir.js');
const { isOlder } = require('../../lib/cli/commands/doctor/core.js');
const ensureRedis = require('../../lib/testing/ensure-redis.js');
const { startFleet } = require('../../lib/testing/index.js');
const { startEcho } = require('../../harness/echo.js');
const { coreVersion } = require('../../harness/imqueue.js');
const { startWorkload, waitForReaders } = require('../../harness/index.js');
const { mustFinish } = require('../../harness/must-finish.js');
const { Timeline } = require('./timeline.js');

/** The first core that has `readBatchSize`. Our transport honors it with any core. */
const FIRST_BATCHING_CORE = '3.11.0';

async function printSpeed(name, subject) {
    const fleet = await startFleet({ brokers: 3 });
    const echo = await startEcho(fleet.brokers, subject);

    // The first run warms up the JIT.
    await echo.run({ inFlight: 256, ms: 1000 });
    const { rate } = await echo.run({ inFlight: 256, ms: 1500 });

    console.log(`${Math.round(rate).toLocaleString('en').padStart(9)}  ${name}`);
    await echo.close();
    await fleet.stop();
}

async function compareSpeed() {
    const [core, ours] = ['@imqueue/core alone', 'with this package'];
    const queue = { readBatchSize: 64 };

    console.log('Calls per second to an rpc service, with three brokers and 256 calls in flight.');
    console.log('With no options, both read one call at a time:');
    await printSpeed(core, {});
    await printSpeed(ours, { manager: {} });
    console.log('With `readBatchSize: 64`:');
    if (isOlder(coreVersion, FIRST_BATCHING_CORE)) {
        console.log(
            `${'-'.padStart(9)}  ${core}: it needs ${FIRST_BATCHING_CORE}, and this is ${coreVersion}`,
        );
    } else {
        await printSpeed(core, { queue });
    }
    await printSpeed(ours, { manager: {}, queue });
    console.log('See docs/benchmarks.md.\n');
}

/** Resolves to true if every call was answered. */
async function loseHost() {
    const fleet = await startFleet({ brokers: 3 });
    const workload = await startWorkload({
        manager: { port: fleet.port, atLeastOnce: true },
        services: 2,
        slowMs: 1000,
        workMs: 200,
    });
    const timeline = new Timeline(fleet, workload);

    await Promise.all(fleet.brokers.map(broker => waitForReaders(broker, 3)));
    console.log('\nWith `atLeastOnce`, calls survive the loss of a whole host:');
    timeline.print('Two service processes share 200 calls per second, each taking 200 ms');
    await workload.setRate(200);
    await timeline.watch(1);
    timeline.print('The host running one process and broker A dies with calls in flight');
    await Promise.all([workload.killService(), fleet.brokers[0].kill()]);
    await timeline.watch(1);
    timeline.print('The calls stop. After 12 s without A, the client resends its unanswered calls');
    const { answered, sent, slow } = await workload.finish(20_000);

    timeline.print(`The other process took over ${slow} calls. Answered: ${answered} of ${sent}`);
    await workload.close();
    await fleet.stop();
    return answered === sent;
}

async function main() {
    const { values } = parseArgs({ options: { scale: { type: 'boolean' } } });
    const scenario = values.scale ? require('./scale.js') : require('./failover.js');

    useOwnTmpdir();
    ensureRedis();
    if (!values.scale) {
        await compareSpeed();
    }
    const fleet = await startFleet(scenario.fleetOptions());
    const workload = await startWorkload({ manager: { port: fleet.port } });
    await Promise.all(fleet.brokers.map(broker => waitForReaders(broker)));

    const timeline = new Timeline(fleet, workload);
    const names = fleet.brokers.map(broker => timeline.name(broker)).join(', ');
    timeline.print(`A service and a client (@imqueue/core ${coreVersion}) discover Redis ${names}`);
    const failed = await scenario.run(fleet, workload, timeline);

    failed.slice(0, 10).forEach(({ error = 'no answer' }) => console.error(`failed: ${error}`));
    await workload.close();
    await fleet.stop();
    process.exitCode = failed.length === 0 && (values.scale || (await loseHost())) ? 0 : 1;
}

mustFinish(main()).catch(error => {
    console.error(`demo: ${error.message}`);
    // The fleet and the workload exit along with this process.
    process.exit(1);
});
