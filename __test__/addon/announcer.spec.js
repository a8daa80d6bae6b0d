'use strict';

const { Announcer } = require('../../index.js');
const { sleep, waitForEvent } = require('../../testing/workload/wait.js');
const { createLogger } = require('../helpers/harness.js');
const { Receiver } = require('../helpers/udp.js');
const { startListener } = require('./fixture.js');

describe('a started Announcer', () => {
    let receiver;
    let announcer;

    beforeEach(async () => {
        receiver = await new Receiver().bind();
    });

    afterEach(async () => {
        await announcer?.stop();
        receiver.close();
    });

    function announce(options) {
        announcer = new Announcer({
            host: '10.0.0.1',
            port: 6379,
            id: 'id-1',
            destinations: [`127.0.0.1:${receiver.port}`],
            logger: createLogger(),
            ...options,
        });
        return announcer.start();
    }

    it('should send `up` at once, and then once in each interval', async () => {
        const started = performance.now();
        await announce({ interval: 0.1 });

        await receiver.received(4);
        expect(new Set(receiver.messages)).toEqual(
            new Set(['imq-broker\tid-1\tup\t10.0.0.1:6379\t0.1']),
        );
        expect(performance.now() - started).toBeGreaterThanOrEqual(295);
    });

    it('should announce its transport, and an IPv6 address in brackets', async () => {
        await announce({ host: 'fd00::1', transport: 'tls', name: 'test' });
        await receiver.received(1);

        expect(receiver.messages[0]).toBe('test\tid-1\tup\t[fd00::1]:6379\t1\ttls');
    });

    it.each(['0.0.0.0', '255.255.255.255', '224.0.0.1', '::'])(
        'should refuse to announce %s',
        async host => {
            await expect(announce({ host })).rejects.toThrow(RangeError);
        },
    );

    it('should resolve start and log where it cannot send', async () => {
        const logger = createLogger();
        await announce({ destinations: ['nobody.invalid'], logger });

        expect(logger.warn).toHaveBeenCalledWith(expect.stringContaining('nobody.invalid'));
    });

    it('should be found by a manager', async () => {
        const fleet = await startListener();
        const added = waitForEvent(fleet.manager, 'add');
        const removed = waitForEvent(fleet.manager, 'remove');

        await announce({ destinations: [`127.255.255.255:${fleet.port}`], transport: 'plain' });
        const server = { id: 'id-1', name: 'imq-broker', host: '10.0.0.1', port: 6379 };
        expect(await added).toEqual([{ ...server, type: 'up', timeout: 1000, transport: 'plain' }]);

        await announcer.stop();
        expect(await removed).toEqual([
            expect.objectContaining({ ...server, type: 'down' }),
            'leaving',
        ]);
        await fleet.close();
    });
});

const STOPS = 200;

/** After an `up` that comes after `down`, services would use the broker again. */
describe('an Announcer that is stopped', () => {
    let receiver;

    beforeEach(async () => {
        receiver = await new Receiver().bind();
    });

    afterEach(() => receiver.close());

    /** What the announcer with this id sent, in order: `up` or `down`. */
    function typesOf(id) {
        const fields = receiver.messages.map(message => message.split('\t'));
        return fields.filter(([, other]) => other === id).map(([, , type]) => type);
    }

    /** Announces for so short a time that `stop` comes at any moment of an interval. */
    async function announceFor(ms, id) {
        const announcer = new Announcer({
            host: '10.0.0.1',
            port: 6379,
            id,
            interval: 0.02,
            destinations: [`127.0.0.1:${receiver.port}`],
            logger: createLogger(),
        });
        await announcer.start();
        await sleep(ms);
        await announcer.stop();
    }

    it(`should send "down" three times and nothing after it, at ${STOPS} moments`, async () => {
        const ids = Array.from({ length: STOPS }, (_, number) => `id-${number}`);
        // Twenty at a time, so that the receiver loses nothing.
        while (ids.length > 0) {
            const some = ids.splice(0, 20);
            await Promise.all(some.map((id, number) => announceFor(number * 2, id)));
            // A sleep to prove that nothing follows: five intervals.
            await sleep(100);
            expectDownAtEnd(some);
        }
    });

    function expectDownAtEnd(ids) {
        for (const id of ids) {
            const types = typesOf(id);
            expect(types.slice(-3)).toEqual(['down', 'down', 'down']);
            expect(types.slice(0, -3)).not.toContain('down');
            expect(types).toContain('up');
        }
    }
});
