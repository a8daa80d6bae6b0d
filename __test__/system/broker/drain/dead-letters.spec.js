'use strict';

const { hash } = require('node:crypto');
const { gzipSync } = require('node:zlib');

const { exit, fill, ids, message, numbers, testFleet } = require('./fleet.js');

const [DEAD, REASONS] = ['imq:A:dead-letters', 'imq:A:dead-letters:reasons'];

async function buryWithReasons(broker, count, size) {
    const pairs = numbers(count).flatMap(id => [
        hash('sha1', message(id)),
        String(id).padEnd(size),
    ]);

    await fill(broker, count, { key: DEAD });
    await broker.call('HSET', REASONS, ...pairs);
}

describe('a drain', () => {
    testFleet('moves dead letters without requeuing them', async fleet => {
        const [from, to] = await fleet.brokers(2);
        const zipped = gzipSync(message(1)).toString('latin1');
        const lists = {
            'imq:A:dead-letters': [`${message(1)}     `, `${message(0)}     `],
            'shop:A:dead-letters': [`${message(0, 1000)}     `],
            'zipped:A:dead-letters': [`${zipped}\0     `],
        };
        for (const [key, packets] of Object.entries(lists)) {
            await from.call('RPUSH', key, ...packets);
        }

        expect(await fleet.drain(from)).toEqual(exit(0, '4 messages were moved'));
        expect((await to.call('KEYS', '*')).sort()).toEqual(Object.keys(lists));
        for (const [key, packets] of Object.entries(lists)) {
            expect(await to.call('LRANGE', key, 0, -1)).toEqual(packets);
        }
    });

    testFleet("moves dead letters' reasons, and replaces the target's stale ones", async fleet => {
        const [from, to] = await fleet.brokers(2);
        await buryWithReasons(from, 2500, 1000);
        await from.call('HDEL', REASONS, hash('sha1', message(7)));
        await to.call('HSET', REASONS, hash('sha1', message(7)), 'stale');
        const sorted = async broker => (await broker.call('HGETALL', REASONS)).sort();
        const before = await sorted(from);

        expect(await fleet.drain(from)).toEqual(exit(0, '2500 messages were moved'));
        expect(await sorted(to)).toEqual(before);
    });

    for (const [problem, options] of Object.entries({
        'have no room for': { config: ['--maxmemory', '8mb'] },
        'cannot move': { setup: ['SET', REASONS, 'not a hash'] },
    })) {
        testFleet(
            `moves every dead letter once if the targets ${problem} the reasons`,
            async fleet => {
                const [from, to] = await Promise.all([fleet.broker(), fleet.broker(options)]);
                await buryWithReasons(from, 2500, 4000);
                await fill(from, 200, { key: 'imq:Z', size: 10_000 });

                expect(await fleet.drain(from)).toEqual(exit(0, `${problem}.* the reasons`));
                expect([await ids(to, DEAD), await ids(to, 'imq:Z')]).toEqual([
                    numbers(2500),
                    numbers(200),
                ]);
            },
        );
    }
});
