'use strict';

// A broker or a sender can't make us use more memory than its bytes justify.

const { once } = require('node:events');
const { readFileSync } = require('node:fs');
const { gzipSync } = require('node:zlib');

const { times } = require('../../../../harness/helpers.js');
const { startFakeTcpServer } = require('../../../support/fake-tcp-server.js');
const { MB, SAFE, scenario, watchMemory } = require('./helpers.js');

const FILLER = Buffer.alloc(MB, 'x');

/** What each peer sends after the handshake: a prefix, then parts that repeat forever. */
const HOSTILE_REPLIES = {
    'nested arrays': ['*100000\r\n', `*10000\r\n${':1\r\n'.repeat(10_000)}`],
    'an endless string': ['$500000000000\r\n', FILLER],
    'large unterminated strings': ['', `$${33 * MB}\r\n`, ...times(33, () => FILLER), 'no'],
    'unsolicited replies': ['', '*-1\r\n'.repeat(100_000)],
};

for (const [what, [start, ...parts]] of Object.entries(HOSTILE_REPLIES)) {
    exports[`limits: a hostile peer sends ${what}, and other brokers keep working`] = scenario(
        async (world, broker) => {
            const hostile = await startFakeTcpServer(async socket => {
                await once(socket, 'data').catch(() => {});
                // Pose as a primary, or we'd never write to this peer or read from it.
                socket.write(`+PONG\r\n+OK\r\n$22\r\nrun_id:ab\r\nrole:master\r\n${start}`);
                for (let turn = 0; socket.writable; turn += 1) {
                    await new Promise(resolve => socket.write(parts[turn % parts.length], resolve));
                    await new Promise(setImmediate);
                }
            });
            const grownMb = watchMemory();
            const queue = await world.queue(SAFE);

            world.defer(() => hostile.close());
            await queue.subscribe('News', () => {});
            await world.announce(hostile.port);
            world.traffic(() => world.push(broker, 1));
            await world.flow(300);
            world.stopTraffic();
            await world.expect('all messages arrive', () => world.lost === 0, 2000);
            world.checkAtMost('memory grows by at most 256 MB', grownMb(), 256);
            world.checkAbove('the hostile peer gets connections', hostile.sockets.length, 1);
            // A reader waits 5 s for a reply that's still arriving, which delays shutdown.
            await world.destroy(queue, 15_000);
        },
        { brokers: 1 },
    );
}

// RSS wouldn't show memory that's reserved but untouched, so this needs Linux.
const reservedMb = () =>
    /VmData:\s*(\d+)/.exec(readFileSync('/proc/self/status', 'utf8'))[1] / 1024;

exports['limits: memory follows the bytes that arrive, not the length that a peer claims'] =
    scenario(
        async (world, broker) => {
            const sockets = [];
            const liar = await startFakeTcpServer(async socket => {
                const [request] = await once(socket, 'data').catch(() => ['']);
                const isReader = String(request).includes(':reader:');

                socket.write('+PONG\r\n+OK\r\n$22\r\nrun_id:ab\r\nrole:master\r\n');
                if (isReader) {
                    // This is more than the socket's buffers hold, so the reader must have seen the length.
                    socket.write(`$${500 * MB}\r\n`);
                    socket.write(Buffer.alloc(20 * MB), () => sockets.push(socket));
                }
            });
            const measure =
                process.platform === 'linux' ? reservedMb : () => process.memoryUsage.rss() / MB;
            const queue = await world.queue();
            const before = measure();

            world.defer(() => liar.close());
            await world.announce(liar.port);
            await world.expectAbove('the reader takes 20 MB', () => sockets.length, 0);
            world.checkBelow('memory grows by less than 256 MB', measure() - before, 256);
            sockets.forEach(socket => socket.destroy());
            await world.push(broker, 1);
            await world.expectEqual('other brokers keep working', () => world.lost, 0);
            await world.destroy(queue, 15_000);
        },
        { brokers: 1 },
    );

/** Builds a zstd frame of `count` blocks, each of which expands one byte to 128 KiB. */
function zstdBomb(count) {
    const zstdBlock = isLast => Buffer.from([2 + Number(isLast), 0, 0x10, 0x20]);
    const header = Buffer.from([0x28, 0xb5, 0x2f, 0xfd, 0, 0x58]);

    return Buffer.concat([header, ...times(count - 1, () => zstdBlock(false)), zstdBlock(true)]);
}

exports['limits: a compression bomb and an oversized message become dead letters'] = scenario(
    async (world, broker) => {
        const member = gzipSync(Buffer.alloc(MB, ' '));
        const errors = [];

        await broker.call(
            'EVAL',
            `redis.call('LPUSH', KEYS[1], string.rep('x', 34e6))`,
            1,
            'imq:Work',
        );
        await broker.call(
            'LPUSH',
            'imq:Work',
            Buffer.concat(times(500, () => member)).toString('latin1'),
        );
        await broker.call('LPUSH', 'imq:Work', `Z${zstdBomb(4000).toString('base64')}`);
        await world.push(broker, 5);
        const grownMb = watchMemory();
        const queue = world.createQueue('Work', SAFE);

        await queue.on('error', error => errors.push(error.message)).start();
        await world.expectEqual(
            'all three become dead letters',
            () => broker.call('LLEN', 'imq:Work:dead-letters'),
            3,
        );
        world.checkAtMost('memory grows by at most 256 MB', grownMb(), 256);
        world.checkEqual(
            `three errors name maxMessageBytes: ${errors}`,
            errors.filter(error => error.includes('maxMessageBytes')).length,
            3,
        );
        world.checkMatch(
            'the oversized message is logged',
            world.warnings,
            /34000000 bytes.*maxMessageBytes.*dead letter/,
        );
        // Each read counts, and a message is read again if the event loop stalls before it starts.
        world.checkAtLeast('stats() counts it', world.manager.stats().failures.tooLarge, 1);
    },
    { brokers: 1, manager: { maxMessageBytes: 32 * MB } },
);
