'use strict';

const { once } = require('node:events');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { Announcer, RustUDPClusterManager } = require('../../../index.js');
const { waitFor, waitForEvent } = require('../../../harness/wait.js');
const { createLogger } = require('../../support/fake-package.js');
const { sign } = require('../../support/signature.js');
const { Receiver, datagram } = require('../../support/udp.js');
const { startListener } = require('./fixture.js');

const KEY = 'the-key-of-these-tests';
const OTHER = 'a-key-that-nobody-knows';
const HOUR = 3_600_000;

/** An attribute that a future version might send. See "Future attributes" in docs/protocol.md. */
const WITH_ZONE = { interval: '2;zone=eu-1a' };

const up = (id, more) => datagram({ id, transport: 'plain', ...more });

describe('with signatures', () => {
    const directory = mkdtempSync(join(tmpdir(), 'imqueue-keys-'));
    const keyFile = join(directory, 'keys');
    let fleet;

    beforeEach(() => writeFileSync(keyFile, `# our fleet\n${KEY}\n`));

    afterEach(async () => {
        await fleet?.close();
        fleet = undefined;
    });

    afterAll(() => rmSync(directory, { recursive: true }));

    /** Sends datagrams, and resolves with the reasons for any authentication failures. */
    async function authErrors(...contents) {
        for (const content of contents) {
            await fleet.sender.send(content);
        }
        // Use a different port, so that this isn't mistaken for a restart.
        const last = waitForEvent(fleet.manager, 'add', ({ id }) => id === 'last');
        await fleet.sender.send(sign(up('last', { port: 1 }), KEY));
        await last;
        const { unauthenticated } = fleet.manager.stats().discovery;
        return Object.keys(unauthenticated).filter(reason => unauthenticated[reason] > 0);
    }

    it.each([
        ['an unsigned heartbeat', () => [up('a')], 'unsigned'],
        ['a heartbeat signed with another key', () => [sign(up('a'), OTHER)], 'unknownKey'],
        [
            'a heartbeat with a modified address',
            () => [sign(up('a'), KEY).replace('10.0.0.1', '10.0.0.2')],
            'badSignature',
        ],
        [
            'a heartbeat with a modified attribute',
            () => [sign(up('a', WITH_ZONE), KEY).replace('eu-1a', 'eu-1b')],
            'badSignature',
        ],
        [
            'a heartbeat with an attribute removed',
            () => [sign(up('a', WITH_ZONE), KEY).replace(';zone=eu-1a', '')],
            'badSignature',
        ],
        [
            'a timestamp an hour in the future',
            () => [sign(up('a'), KEY, Date.now() + HOUR)],
            'clockSkew',
        ],
        [
            'a replay from an hour ago',
            () => [sign(up('b'), KEY), sign(up('a'), KEY, Date.now() - HOUR)],
            'replay',
        ],
    ])('a manager rejects %s', async (_, make, reason) => {
        fleet = await startListener({ keyFile });
        expect(await authErrors(...make())).toEqual([reason]);
        expect(fleet.manager.servers.map(({ id }) => id)).not.toContain('a');
        expect(fleet.logRecords.codes('warn')).toContain(reason);
        expect(fleet.logger.warn.mock.calls.join()).not.toContain(KEY);
    });

    it("a manager accepts a signed attribute that it doesn't recognize", async () => {
        fleet = await startListener({ keyFile });
        const added = waitForEvent(
            fleet.manager,
            'add',
            ({ id, timeout }) => id === 'a' && timeout === 2000,
        );

        expect(await authErrors(sign(up('a', WITH_ZONE), KEY))).toEqual([]);
        await added;
    });

    it('"warn" mode accepts an unsigned heartbeat, but logs it', async () => {
        fleet = await startListener({ keyFile, signatures: 'warn' });
        expect(await authErrors(up('a'))).toEqual(['unsigned']);
        expect(fleet.manager.servers.map(({ id }) => id)).toContain('a');
        expect(fleet.logRecords.codes('warn')).toContain('unsigned');
    });

    it('a manager without a key still accepts signed heartbeats', async () => {
        fleet = await startListener();
        const added = once(fleet.manager, 'add');
        await fleet.sender.send(sign(up('a'), KEY));
        await added;
        const removed = once(fleet.manager, 'remove');
        await fleet.sender.send(sign('imq-broker\ta\tdown\t10.0.0.1:6379\t0\tplain', KEY));
        expect((await removed)[1]).toBe('leaving');
    });

    it('an announcer with a key signs every datagram', async () => {
        const receiver = await new Receiver().bind();
        const destinations = [`127.0.0.1:${receiver.port}`];
        const logger = createLogger();
        const options = { host: 'redis', port: 6379, id: 'a', keyFile, destinations, logger };
        const announcer = await new Announcer(options).start();
        await announcer.stop();
        const sent = await receiver.received(4);
        receiver.close();

        const texts = ['up\tredis:6379\t1\t', ...Array(3).fill('down\tredis:6379\t0\t')];
        sent.forEach((content, place) => {
            const time = content.split(':').at(-2);
            expect(content).toBe(sign(`imq-broker\ta\t${texts[place]}`, KEY, time));
        });
        expect(new Set(sent).size).toBe(2);
    });

    it('removing a key drops its broker, even if the cluster would keep it', async () => {
        writeFileSync(keyFile, `${KEY}\n${OTHER}`);
        fleet = await startListener({ keyFile, aliveTimeoutCorrection: 100 });
        const removals = [];
        let member;
        fleet.manager.init({
            add: server => (member = server),
            find: () => member,
            remove(_, removal) {
                removals.push(removal);
                member = removal && member;
            },
        });
        // Keep announcing it until it's added, since a stall could hide such a short-lived broker.
        await waitFor(async () => {
            if (!member) {
                await fleet.sender.send(sign(up('a', { interval: 0.2 }), OTHER));
            }
            return member;
        });
        await waitFor(() => removals.length === 1);
        writeFileSync(keyFile, KEY);
        await waitFor(() => removals.length === 2);
        expect(removals).toEqual([{ lapsed: true, leaving: false }, undefined]);
    });

    it('the constructor throws for an unusable key file or an invalid mode', () => {
        const logger = createLogger();
        const create = options => () => new RustUDPClusterManager({ logger, ...options });
        const missing = join(directory, 'missing');
        expect(create({ keyFile: missing })).toThrow('the key file: No such file');
        expect(create({ signatures: 'require' })).toThrow(/no keys: set the "keyFile" option/);
        expect(create({ keyFile, signatures: 'maybe' })).toThrow(/'off', 'warn' or 'require'/);

        writeFileSync(keyFile, 'my-secret');
        expect(create({ keyFile })).toThrow(/the key on line 1 must be 16 to 256 characters long$/);
    });
});
