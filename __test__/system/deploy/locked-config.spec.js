'use strict';

// Uses Redis servers that are restricted like those in the imqueue/redis-broker image: clients can
// read the configuration, but can't change it.

const { callAs } = require('../../support/access.js');
const { runCli } = require('../../support/cli.js');
const { readSource } = require('../../support/repository.js');
const { Worker } = require('../../support/worker.js');
const { exit, fill, ids, numbers, testFleet } = require('../broker/drain/fleet.js');

const [, DOCUMENTED_FLAGS] = /The command `redis-server (.+?)`/.exec(readSource('docs/brokers.md'));

function start(fleet, password, flags = '') {
    const rules = `${password ? `>${password}` : 'nopass'} allkeys allchannels allcommands -module -config +config|get`;
    const config = `--notify-keyspace-events Ex --user default on ${rules} ${flags}`;

    Object.assign(fleet.env, password && { IMQ_ANNOUNCER_PASSWORD: password });
    return fleet.broker({
        config: config.trim().split(' '),
        setup: password && ['AUTH', password],
    });
}

async function doctor({ address }, password = '') {
    const args = ['doctor', '--json', '--at-least-once', '--no-queues', address];
    const { code, stdout } = await runCli(args, { env: { REDIS_PASSWORD: password } });
    const { findings } = JSON.parse(stdout);

    return { code, findings: findings.filter(finding => finding.code !== 'slow') };
}

describe.each([
    ['no password', undefined],
    ['a password', 'secret'],
])('with CONFIG SET forbidden and %s', (_, password) => {
    for (const manager of [{}, { atLeastOnce: true }]) {
        testFleet(`a worker with ${JSON.stringify(manager)} gets drained jobs`, async fleet => {
            const [from, to] = [await start(fleet, password), await start(fleet, password)];
            const worker = await Worker.start(fleet, [to], { manager, queue: { password } });

            await worker.run('delayed', { delay: 50 });
            await fill(from, 10, { key: 'imq:Work' });
            await fill(from, 10);
            const result = await fleet.drain(from);

            expect(result).toEqual(exit(0));
            expect(result.log).not.toMatch('WARN');
            expect(await ids(to)).toEqual(numbers(10));
            expect(await worker.waitForEvents(11, () => true)).toHaveLength(11);
            expect([await from.call('ACL', 'LOG'), await to.call('ACL', 'LOG')]).toEqual([[], []]);
        });
    }

    testFleet('doctor points to settings that silence its warnings', async fleet => {
        const broker = await start(fleet, password);
        const fixed = await start(fleet, password, `--appendonly yes ${DOCUMENTED_FLAGS}`);
        const fix = expect.stringContaining('brokers.md#the-redis-broker-image');

        await expect(
            callAs(broker, { password }, 'CONFIG', 'SET', 'appendonly', 'yes'),
        ).rejects.toThrow('NOPERM');
        expect(await doctor(broker, password)).toMatchObject({
            code: 0,
            findings: [
                { code: 'noPersistence', fix },
                { code: 'keepalive', fix },
            ],
        });
        expect(await doctor(fixed, password)).toEqual({ code: 0, findings: [] });
    });
});
