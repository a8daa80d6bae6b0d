'use strict';

// What `serve` costs a broker with a million delayed messages, each with its timer key. Takes a minute.

const { startFleet } = require('../testing/index.js');
const { freeTcpPort } = require('../testing/ports.js');
const { ServerProcess } = require('../testing/server-process.js');
const { sleep } = require('../testing/workload/wait.js');

const SECONDS = 60;
const FILL = `for i = 1, 1e6 do
    redis.call('zadd', 'imq:Orders:delayed', 9e12 + i, i)
    redis.call('set', 'imq:Orders:' .. redis.sha1hex(i) .. ':ttl', '', 'EX', 3600)
end`;

async function cpuSeconds(broker) {
    const info = await broker.call('INFO', 'cpu');
    return info.match(/(?<=used_cpu_(sys|user):).*/g).reduce((sum, text) => sum + Number(text), 0);
}

async function main() {
    require('../testing/ensure-redis.js')();
    const fleet = await startFleet({ brokers: 1 });
    const [broker] = fleet.brokers;
    const http = `127.0.0.1:${await freeTcpPort()}`;

    await broker.call('EVAL', FILL, 0);
    await broker.call('LPUSH', 'imq:Orders', 1, 2, 3);
    const before = await cpuSeconds(broker);
    const end = sleep(1000 * SECONDS);
    const args = [require.resolve('../cli'), 'serve', '--port', fleet.port, '--http', http];
    const serve = new ServerProcess(process.execPath, args);

    await serve.waitForLog(http);
    const response = await fetch(`http://${http}/queues.json?queue=Orders`);
    console.log(`3 messages wait. The first request says: ${await response.text()}`);
    await end;
    const share = ((await cpuSeconds(broker)) - before) / SECONDS;
    console.log(`Redis used ${(100 * share).toFixed(2)} % of a core, its idle work included.`);
    await serve.stop();
    await fleet.stop();
}

main();
