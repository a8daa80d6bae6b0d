'use strict';

const { sleep } = require('../../../harness/wait.js');
const { isAdd, isAnnounced, outcome } = require('../../support/events.js');
const { Lan, describeHosts } = require('../../support/lan.js');

const BROKERS = 20;

const BROKER = { host: '10.77.0.1', port: 6379, id: 'broker', interval: 0.2 };
const LISTENER = { aliveTimeoutCorrection: 1000 };

/** Our manager checks every 2 s whether other processes share its port. */
const REFRESH_MS = 2500;

describeHosts("sharing a port with core's manager", () => {
    function start(lan, hosts, name, options = LISTENER) {
        const script = name === 'core' ? 'core-listen-process.js' : 'listen-process.js';
        return lan.listen(hosts, options, { script });
    }

    describe('with unicasts', () => {
        /** The managers on each host, in the order they start. */
        const pods = [
            ['ours'],
            ['core', 'ours'],
            ['ours', 'core'],
            ['ours', 'core', 'core', 'ours'],
        ];
        let lan;
        let programs;

        beforeAll(async () => {
            lan = new Lan(1 + pods.length);
            programs = await Promise.all(pods.map((names, pod) => startPod(lan, 2 + pod, names)));
            // A process doesn't relay unicasts until it has detected the others.
            await sleep(REFRESH_MS);
            const announcer = announce(
                lan,
                pods.map((_, pod) => `10.77.0.${2 + pod}`),
            );
            await announcer.waitForEvent(isAnnounced);
            await Promise.all(
                programs.flat().map(program => program.waitForEvents(BROKERS, isAdd)),
            );
        });

        afterAll(() => lan?.close());

        it.each(pods.map((names, pod) => [names, pod]))(
            'every process keeps all brokers when started in the order %j',
            (names, pod) => {
                const all = names.map(() => ({ adds: BROKERS, removes: 0 }));
                expect(programs[pod].map(outcome)).toEqual(all);
            },
        );
    });

    describe('with unicasts on a changing host', () => {
        // The heartbeat timeout is long enough for our manager to detect the change, but shorter
        // than the pause.
        const LONG_TIMEOUT = { aliveTimeoutCorrection: 4000 };
        const LONG_PAUSE_MS = 6000;
        let lan;

        beforeEach(() => {
            lan = new Lan(2);
        });

        afterEach(() => lan?.close());

        it('keeps all brokers when a stock process starts and exits', async () => {
            const [program] = await start(lan, [2], 'ours', LONG_TIMEOUT);
            announce(lan, ['10.77.0.2']);
            await program.waitForEvents(BROKERS, isAdd);

            // The kernel delivers every unicast to core until our manager detects it.
            const [core] = await start(lan, [2], 'core', LONG_TIMEOUT);
            await core.waitForEvents(BROKERS, isAdd);
            await sleep(LONG_PAUSE_MS);
            await core.end();
            await sleep(LONG_PAUSE_MS);
            expect([program, core].map(outcome)).toEqual(
                Array(2).fill({ adds: BROKERS, removes: 0 }),
            );
        });

        it("keeps all brokers when the host's address changes", async () => {
            const programs = await startPod(lan, 2, ['ours', 'core'], LONG_TIMEOUT);
            announce(lan, ['10.77.0.2', '10.77.0.99']);
            await Promise.all(programs.map(program => program.waitForEvents(BROKERS, isAdd)));

            lan.readdress(2, 0, 99);
            await sleep(LONG_PAUSE_MS);
            expect(programs.map(outcome)).toEqual(Array(2).fill({ adds: BROKERS, removes: 0 }));
        });
    });

    async function startPod(lan, host, names, options) {
        const started = [];
        for (const name of names) {
            started.push(...(await start(lan, [host], name, options)));
        }
        return started;
    }

    function announce(lan, destinations) {
        return lan.run(1, 'announce-process.js', { ...BROKER, brokers: BROKERS, destinations });
    }
});
