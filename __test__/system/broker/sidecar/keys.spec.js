'use strict';

const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { startWorkload, waitForReaders } = require('../../../../harness/index.js');
const { monotonicNow, sleep, waitFor } = require('../../../../harness/wait.js');
const { isAdd, isRemove } = require('../../../support/events.js');
const { startFixture } = require('../../../support/start-fixture.js');
const { createFixture } = require('./fixture.js');

const OLD = 'the-old-key-of-this-fleet';
const NEW = 'the-new-key-of-this-fleet';

/** Key files are reloaded every 2 s, and it takes two reloads to revoke a key. */
const REFRESH_MS = 4500;
/** Leaves enough time for the last delayed message, which is due within 10 s. */
const SETTLE_TIMEOUT_MS = 20_000;

/** Follows the steps in docs/security.md, with three brokers and a live service and client. */
describe('a fleet that signs its announcements', () => {
    const fixture = createFixture();
    const directory = mkdtempSync(join(tmpdir(), 'imqueue-fleet-'));
    const [brokerKeys, serviceKeys] = ['brokers', 'services'].map(name => join(directory, name));
    const write = (...keys) => {
        [brokerKeys, serviceKeys].forEach(file => writeFileSync(file, keys.join('\n')));
    };
    let brokers;
    let workload;

    beforeEach(() => write(OLD));

    afterAll(() => rmSync(directory, { recursive: true }));

    const keep = program => fixture.keep({ close: () => program.kill(), program }).program;

    async function start({ args = [], keyFile }) {
        const all = ['--interval', '0.5', ...args];
        brokers = await Promise.all(Array.from({ length: 3 }, () => fixture.announced(all)));
        workload = fixture.keep(await startWorkload({ manager: { keyFile, port: fixture.port } }));
        await Promise.all(brokers.map(({ redis }) => waitForReaders(redis)));
        await workload.setRate(200, { maxDelay: 10_000 });
    }

    /** Stops the traffic and returns the number of unanswered calls. */
    async function countLost() {
        await waitFor(async () => (await workload.stats()).sent > 100);
        return (await workload.finish(SETTLE_TIMEOUT_MS)).unanswered.length;
    }

    const removed = () => workload.processes.flatMap(({ events }) => events.filter(isRemove));

    it('rotates its key without losing a broker or a message', async () => {
        await start({
            args: ['--key-file', brokerKeys],
            keyFile: serviceKeys,
        });
        for (const keys of [[OLD, NEW], [NEW, OLD], [NEW]]) {
            const before = monotonicNow();
            write(...keys);
            await sleep(REFRESH_MS);
            const heard = await Promise.all(
                brokers.map(({ redis }) =>
                    fixture.recorder.up({ address: redis.address }, before + 2500),
                ),
            );
            const ids = heard.map(({ text }) => text.split('\t')[6].split(':')[0]);
            expect(new Set(ids).size).toBe(1);
            const line = new RegExp(`signing with the key ${ids[0]}`);
            await Promise.all(brokers.map(({ sidecar }) => sidecar.logged(line)));
        }
        expect(await countLost()).toBe(0);
        expect(removed()).toEqual([]);
    }, 60_000);

    it('is still discovered by services without a key, including stock ones', async () => {
        const listeners = ['listen-process.js', 'core-listen-process.js'].map(script =>
            keep(startFixture(script, { port: fixture.port })),
        );
        await Promise.all(
            listeners.map(it => it.waitForEvent(({ event }) => event === 'listening')),
        );
        const { sidecar } = await fixture.announced(['--key-file', brokerKeys]);
        await Promise.all(listeners.map(it => it.waitForEvent(isAdd)));
        sidecar.signal('SIGTERM');
        await Promise.all(listeners.map(it => it.waitForEvent(isRemove)));
    });

    it('can turn on signing without losing a message', async () => {
        await start({});
        // With `signatures: 'warn'`, a service still uses brokers that don't sign yet.
        const options = { port: fixture.port, keyFile: serviceKeys };
        const lenient = { ...options, signatures: 'warn' };
        const listener = keep(startFixture('listen-process.js', lenient));
        await listener.waitForEvents(3, isAdd);
        expect((await listener.call('servers')).stats.unauthenticated.unsigned).toBeGreaterThan(0);

        for (const { redis, sidecar } of brokers) {
            sidecar.signal('SIGTERM');
            await sidecar.exited;
            const restarted = monotonicNow();
            await fixture.sidecar(redis, ['--interval', '0.5', '--key-file', brokerKeys]);
            await fixture.recorder.up({ address: redis.address }, restarted);
        }
        expect(removed()).toEqual([]);
        const strict = keep(startFixture('listen-process.js', options));
        await strict.waitForEvents(3, isAdd);
        expect(await countLost()).toBe(0);
    }, 60_000);
});
