'use strict';

// What Redis and services can do in the middle of a drain.

const { once } = require('node:events');
const { connect, createServer } = require('node:net');

const { readInfo } = require('../../../../harness/info.js');
const { exit, fill, ids, message, numbers, testFleet } = require('./fleet.js');

const SCAN_REQUEST = '\r\n$4\r\nscan\r\n';
const DELAYED = 'imq:A:delayed';

/** Starts a proxy that awaits `onRequest` before it forwards each chunk. Returns its address. */
async function intercept(fleet, broker, onRequest) {
    const server = createServer(async client => {
        const redis = connect(broker.port, '127.0.0.1').on('error', () => client.destroy());

        redis.pipe(client).on('error', () => {});
        for await (const chunk of client) {
            await onRequest(chunk.toString());
            redis.write(chunk);
        }
        redis.end();
    });

    await once(fleet.keep(server).listen(0, '127.0.0.1'), 'listening');
    return { address: `127.0.0.1:${server.address().port}` };
}

for (const [kind, key, create] of [
    ['a retry', DELAYED, ['ZADD', DELAYED, Date.now() + 3_600_000, message(0)]],
    ['a queue without the usual prefix', 'shop:A', ['RPUSH', 'shop:A', message(0)]],
]) {
    testFleet(`moves ${kind} that appears behind the last scan`, async fleet => {
        const [from, to] = await fleet.brokers(2);
        let wasScanning = false;
        let isRevealed = false;

        // The key exists between the scans, but never during one, as if it were always renamed to a
        // part of the keyspace that SCAN has passed. Scans only see it once the drain has looked at
        // the keys in another way.
        const proxy = await intercept(fleet, from, async request => {
            const isScanning = request.includes(SCAN_REQUEST);

            if (!isRevealed && isScanning !== wasScanning) {
                await from.call(...(isScanning ? ['DEL', key] : create));
            }
            isRevealed ||= request.includes('\r\nsnapshot\r\n');
            wasScanning = isScanning;
        });

        expect(await fleet.drain(proxy)).toEqual(exit(0, '1 messages were moved'));
        expect([await from.call('EXISTS', key), await to.call('EXISTS', key)]).toEqual([0, 1]);
    });
}

testFleet('keeps its lock on a full broker that evicts expiring keys', async fleet => {
    const config = ['--maxmemory-policy', 'volatile-lru'];
    const [from, to] = await Promise.all([
        fleet.broker({ announcer: 'module', config }),
        fleet.broker(),
    ]);

    await fill(from, 20_000, { size: 200 });
    await from.call(
        'CONFIG',
        'SET',
        'maxmemory',
        (await readInfo(from, 'used_memory')) - 1_000_000,
    );

    expect(await fleet.drain(from)).toEqual(exit(0, '20000 messages were moved'));
    expect(await readInfo(from, 'evicted_keys')).toBe(0);
    expect(await ids(to)).toEqual(numbers(20_000));
    expect(await from.call('CONFIG', 'GET', 'maxmemory-policy')).toContain('volatile-lru');
});
