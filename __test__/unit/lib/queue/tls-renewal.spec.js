'use strict';

const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { advance, startQueue, throwing } = require('./setup.js');

const CHECK_MS = 2000;

let directory;

const writeCa = text => writeFileSync(join(directory, 'ca'), text);

beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'imqueue-renewal-'));
    process.env.IMQ_REDIS_TLS_CA_FILE = join(directory, 'ca');
    writeCa('old');
});
afterEach(() => rmSync(directory, { recursive: true }));

it('applies a renewed certificate once, and uses it for later transports', async () => {
    const { createQueue, native, natives } = await startQueue();

    await advance(CHECK_MS);
    writeCa('new');
    await advance(3 * CHECK_MS);
    expect(native.options.tls.ca).toBe('old');
    expect(native.renewTls.mock.calls).toMatchObject([[{ ca: 'new' }]]);

    await createQueue({ password: 'other' }).start();
    expect(natives[1].options.tls.ca).toBe('new');
});

it('keeps the old certificate and warns once while the file is incomplete', async () => {
    const { logged, native } = await startQueue();

    writeCa('-----BEGIN CERTIFICATE-----\nAA');
    await advance(100 * CHECK_MS);
    expect(native.renewTls).not.toHaveBeenCalled();
    expect(logged('warn', 'tlsLoadFailed')).toEqual([expect.stringContaining('incomplete')]);

    writeCa('new');
    await advance(CHECK_MS);
    expect(native.renewTls).toHaveBeenCalledTimes(1);
});

it('warns again if a problem comes back after being fixed', async () => {
    const { logged } = await startQueue();

    for (const text of ['', 'old', '']) {
        writeCa(text);
        // Outlast the logger's throttling.
        await advance(40 * CHECK_MS);
    }

    expect(logged('warn', 'tlsLoadFailed')).toHaveLength(2);
});

it('renews a client certificate even without a CA file', async () => {
    jest.replaceProperty(process, 'env', { IMQ_REDIS_TLS_CERT_FILE: join(directory, 'ca') });
    const { native } = await startQueue();

    writeCa('new');
    await advance(CHECK_MS);

    expect(native.renewTls.mock.calls).toMatchObject([[{ cert: 'new' }]]);
});

it('immediately applies a certificate that was renewed while no transport was open', async () => {
    const { natives, queue } = await startQueue();

    await queue.destroy();
    writeCa('new');
    await queue.start();

    expect(natives[1].renewTls.mock.calls).toMatchObject([[{ ca: 'new' }]]);
});

it("neither splits a shared transport nor overrides a queue's own CA after a renewal", async () => {
    const { createQueue, natives } = await startQueue();

    writeCa('new');
    await advance(CHECK_MS);
    await createQueue().start();
    await createQueue({ tls: { ca: 'own' } }).start();

    expect(natives.map(({ options }) => options.tls.ca)).toEqual(['old', 'own']);
});

it('retries a certificate that the transport rejected', async () => {
    const { native } = await startQueue();

    native.renewTls.mockImplementationOnce(throwing(new Error('key mismatch')));
    writeCa('new');
    await advance(3 * CHECK_MS);
    expect(native.renewTls).toHaveBeenCalledTimes(2);
});

it('ignores the files for a queue with its own tls option', async () => {
    const { native } = await startQueue({ tls: { ca: 'own' } });

    writeCa('new');
    await advance(CHECK_MS);
    expect(native.options.tls.ca).toBe('own');
    expect(native.renewTls).not.toHaveBeenCalled();
});

describe("core 3.5's copy of the variables", () => {
    const aCopy = more => ({ tls: { ca: Buffer.from('old'), ...more } });

    it('is renewed like the variables', async () => {
        const { native } = await startQueue(aCopy());

        writeCa('new');
        await advance(CHECK_MS);
        expect(native.renewTls.mock.calls).toMatchObject([[{ ca: 'new' }]]);
    });

    it('is still recognized during and after a renewal, even by a new manager', async () => {
        const { createQueue, natives } = await startQueue(aCopy());

        writeCa('');
        await createQueue(aCopy()).start();
        writeCa('new');
        expect(natives).toHaveLength(1);
        expect((await startQueue(aCopy())).native.options.tls.ca).toBe('new');
    });

    it('is recognized although core trims the values', async () => {
        process.env.IMQ_REDIS_TLS_SERVERNAME = 'redis\n';
        const { native } = await startQueue(aCopy({ servername: 'redis' }));

        writeCa('new');
        await advance(CHECK_MS);
        expect(native.renewTls.mock.calls).toMatchObject([[{ ca: 'new', servername: 'redis' }]]);
    });

    it("isn't confused with an option that adds to the same files", async () => {
        const { native } = await startQueue(aCopy({ minVersion: 'TLSv1.3' }));

        expect(native.options.tls.allowsTls12).toBe(false);
    });

    it.each([
        [false, '1'],
        [{}, '0'],
    ])("isn't confused with tls: %j while IMQ_REDIS_TLS is %s", async (tls, flag) => {
        jest.replaceProperty(process, 'env', { IMQ_REDIS_TLS: flag });

        expect(Boolean((await startQueue({ tls })).native.options.tls)).toBe(Boolean(tls));
    });
});

it('stops watching the files once the transport closes', async () => {
    const { native, queue } = await startQueue();

    await queue.destroy();
    writeCa('new');
    await advance(CHECK_MS);
    expect(native.renewTls).not.toHaveBeenCalled();
});

it('applies a bundle with comments only once its last certificate is complete', async () => {
    const { native } = await startQueue();
    const pem = '# my-ca\n-----BEGIN CERTIFICATE-----\nAA\n-----END CERTIFICATE-----\n';

    for (const text of [pem + pem.slice(0, -3), `${pem}${pem}# auto-generated`]) {
        writeCa(text);
        await advance(CHECK_MS);
    }
    expect(native.renewTls.mock.calls).toMatchObject([[{ ca: `${pem}${pem}# auto-generated` }]]);
});
