'use strict';

const { createHash } = require('node:crypto');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { Announcer } = require('../../..');
const { Cluster, SILENT } = require('../subject');
const { cpuMs } = require('../proc');

const KEY = 'the key of this benchmark';
const BROKERS = 10;
const RATE = 100_000;

/** 100,000 announcements a second with wrong signatures, and 10 real brokers. */
module.exports = {
    subjects: ['ours'],
    rows: [
        {
            title: '100,000 forged signatures/s: CPU of a second',
            unit: 'ms',
            key: 'cpu',
            target: { most: 250 },
            noisy: true,
        },
        {
            title: 'the same: brokers removed',
            key: 'removed',
            target: { most: 0 },
        },
    ],

    async measure({ announce, quick, settle, sleep, subject }) {
        const seconds = quick ? 3 : 10;
        const directory = mkdtempSync(join(tmpdir(), 'imqueue-bench-'));
        const keyFile = join(directory, 'keys');
        const destinations = [`127.255.255.255:${subject.port}`];
        writeFileSync(keyFile, KEY);

        await subject.load();
        const manager = subject.createManager({ keyFile });
        manager.init(new Cluster());
        const brokers = Array.from({ length: BROKERS }, (_, number) => {
            const address = { host: '10.0.0.1', port: 1 + number };
            return new Announcer({ ...address, keyFile, destinations, logger: SILENT });
        });
        await Promise.all(brokers.map(broker => broker.start()));
        while (manager.servers.length < BROKERS) {
            await sleep(100);
        }
        await settle();

        const id = createHash('sha256').update(KEY).digest('hex').slice(0, 4);
        const before = cpuMs();
        const sent = await announce(`key=${id}`, RATE, seconds);
        // Wait for the datagrams that are still in the socket.
        await sleep(1000);
        const cpu = cpuMs() - before;
        const { unauthenticated, kernelDrops, removed } = manager.stats();
        rmSync(directory, { recursive: true });

        if (unauthenticated.badSignature + kernelDrops < sent) {
            throw new Error(`only ${unauthenticated.badSignature} of ${sent} were verified`);
        }
        return { cpu: cpu / seconds, removed };
    },
};
