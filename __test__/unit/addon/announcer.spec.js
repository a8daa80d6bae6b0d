'use strict';

const { Announcer } = require('../../../index.js');
const { waitForEvent } = require('../../../harness/wait.js');
const { createLogger } = require('../../support/fake-package.js');
const { Receiver } = require('../../support/udp.js');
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

    it('sends "up" immediately, then once per interval', async () => {
        const started = performance.now();
        await announce({ interval: 0.1 });

        await receiver.received(4);
        expect(new Set(receiver.messages)).toEqual(
            new Set(['imq-broker\tid-1\tup\t10.0.0.1:6379\t0.1']),
        );
        expect(performance.now() - started).toBeGreaterThanOrEqual(295);
    });

    it('includes its transport and puts an IPv6 address in brackets', async () => {
        await announce({ host: 'fd00::1', transport: 'tls', name: 'test' });
        await receiver.received(1);

        expect(receiver.messages[0]).toBe('test\tid-1\tup\t[fd00::1]:6379\t1\ttls');
    });

    it.each(['0.0.0.0', '255.255.255.255', '224.0.0.1', '::'])(
        'rejects %s as its host',
        async host => {
            await expect(announce({ host })).rejects.toThrow(RangeError);
        },
    );

    it('accepts a hostname as a destination', async () => {
        await announce({ destinations: [`localhost:${receiver.port}`] });

        expect((await receiver.received(1))[0]).toContain('\tup\t');
    });

    it("resolves start() and logs a warning if it can't send", async () => {
        const logger = createLogger();
        await announce({ destinations: ['nobody.invalid'], logger });

        expect(logger.warn).toHaveBeenCalledWith(expect.stringContaining('nobody.invalid'));
    });

    it('is discovered by a manager, and removed when it stops', async () => {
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
