'use strict';

const { sleep } = require('../../testing/workload/wait.js');
const { Broker } = require('../helpers/broker.js');
const { Lan, describeHosts } = require('../helpers/lan.js');

const [BROKER, SERVICE] = [1, 2];
const ADDRESS = { host: '10.77.0.1', port: 6379 };

/** The service gets no sign that its connections have ended. */
describeHosts('a broker whose host restarts while the network is down', () => {
    let lan;
    let redis;

    beforeEach(() => {
        lan = new Lan(2);
    });

    afterEach(async () => {
        await redis?.close();
        await lan?.close();
    });

    async function startBroker(id) {
        redis = await Broker.start({
            config: ['--protected-mode', 'no'],
            module: null,
            port: ADDRESS.port,
            within: lan.within(BROKER),
        });
        return lan.run(BROKER, 'announce-process.js', { ...ADDRESS, id });
    }

    it('should be read again within 5 s, before its deadline', async () => {
        const service = lan.run(SERVICE, 'queue-process.js', {
            manager: { aliveTimeoutCorrection: 60_000 },
            name: 'service',
        });
        const isConnected = ({ event }) => event === 'connected';
        const announcer = await startBroker('before');
        await service.line(isConnected);
        // Waits until all packets are acknowledged. The new host would reset the connection if the
        // service sent one again.
        await sleep(500);

        lan.unplug(BROKER, 0);
        await announcer.kill();
        await redis.close();
        lan.reboot(BROKER);
        lan.plug(BROKER, 0);
        await startBroker('after');
        await redis.call('LPUSH', 'imq:service', '{"id":"1","message":{"number":1}}');

        const { message } = await service.line(({ event }) => event === 'message', 5000);
        expect(message).toEqual({ number: 1 });
    });
});
