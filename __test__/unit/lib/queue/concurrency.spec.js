'use strict';

const { aPacket, advance, setUp, startQueue } = require('./setup.js');

describe('concurrency by queue name', () => {
    it.each([
        ['Mail', 10],
        ['Orders', undefined],
        ['Sms', undefined],
        ['constructor', undefined],
    ])('gives %s the limit %p', async (name, limit) => {
        const { native } = await startQueue(
            { name },
            { concurrency: { Mail: 10, Sms: undefined } },
        );

        expect(native.requests.read[0].options.concurrency).toBe(limit);
    });

    it.each([
        ['Mail', 3, 3],
        ['Other', 1, 0],
    ])('lets %s start %d jobs of a batch, and calls %d then()', async (name, started, awaited) => {
        const { handler, native } = await startQueue({ name }, { concurrency: { Mail: 10 } });
        const then = jest.fn();

        handler.mockReturnValue({ then });
        await native.deliver([1, 2, 3].map(message => aPacket({ message })));
        expect([handler.mock.calls.length, then.mock.calls.length]).toEqual([started, awaited]);
    });

    it('warns once about each name that no queue has', async () => {
        const concurrency = { 'imq-job:Mail': 1, Late: 1, mail: 1, Work: 1 };
        const { createQueue, logged, manager } = setUp({ concurrency });

        createQueue();
        await advance(4000);
        createQueue({ name: 'Late' });
        await advance(2000);
        await manager.destroy();
        createQueue();
        await advance(60_000);
        expect(logged('warn', 'settingIgnored')).toEqual([
            expect.stringContaining('a limit for "imq-job:Mail", but no queue has that name'),
            expect.stringContaining('a limit for "mail", but no queue has that name'),
        ]);
    });

    it('does not warn after destroy()', async () => {
        const { createQueue, logged, manager } = setUp({ concurrency: { Mail: 1 } });

        createQueue();
        await manager.destroy();
        await advance(60_000);
        expect(logged('warn', 'settingIgnored')).toEqual([]);
    });
});
