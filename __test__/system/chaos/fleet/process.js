'use strict';

// Runs many pods of one service, the gateway, or a script that only sends. fleet.js controls it.

require('./lighten-rpc.js').lightenRpc();

const { serveCommands } = require('../../../../harness/command-process.js');
const layout = require('./layout.js');
const { Pod } = require('./pod.js');
const { flushRecords } = require('./record.js');
const { startGatewayTraffic, startPodTraffic } = require('./traffic.js');

const { name, role } = JSON.parse(process.argv[2]);
const pods = [];
let stopTraffic = () => {};

// Raise the listener limit, since every rpc service and client adds its own signal listeners.
process.setMaxListeners(0);

function addPod(service) {
    pods.push(new Pod(`${name}.${pods.length}`, service));
    return pods.at(-1);
}

/** Picks a pod's channels. Only one pod per process takes the gateway's 1,000 events a second. */
function channelsOf(service, index, count) {
    const channels = layout.changeChannels(count);

    return service === layout.SUBSCRIBING_SERVICE
        ? [channels[index % channels.length], ...(index === 0 ? [layout.REQUEST_CHANNEL] : [])]
        : [];
}

const commands = {
    /** Resolves with the channel of each subscription, once every pod is ready. */
    async startPods({ count, idleClients, service }) {
        const start = async (_, index) => {
            const pod = addPod(service);
            const channels = channelsOf(service, index, count);

            await Promise.all([
                pod.serve(),
                ...layout.calledBy(service).map(callee => pod.addClient(callee)),
                ...Array.from({ length: idleClients }, () => pod.addClient('Unused')),
                ...channels.map(channel => pod.subscribe(channel)),
            ]);
            await pod.manager.ready();
            return channels;
        };

        return (await Promise.all(Array.from({ length: count }, start))).flat();
    },

    /** Starts a send-only pod with a client for each of these services. */
    async startSender(services) {
        const pod = addPod(name);

        await Promise.all(services.map(service => pod.addClient(service)));
        await pod.manager.ready();
    },

    /** Sends messages one at a time, so that they spread over the brokers. */
    async send({ count, ...message }) {
        for (let sent = 0; sent < count; sent += 1) {
            pods[0].send(message);
            await pods[0].manager.flush();
        }
    },

    /** Starts many clients that each make a few calls. Resolves once the brokers have them all. */
    async callFromNewClients({ callsEach, count, to }) {
        const [pod] = pods;
        const clients = await Promise.all(Array.from({ length: count }, () => pod.addClient(to)));

        for (let round = 0; round < callsEach; round += 1) {
            clients.forEach(client => pod.send({ client, kind: 'call', to }));
            await pod.manager.flush();
        }
    },

    startTraffic(settings) {
        const start = role === 'gateway' ? startGatewayTraffic : startPodTraffic;

        stopTraffic = start(pods, { name, ...settings });
    },

    /** Waits for this many turns of the event loop, and resolves with their mean duration in ms. */
    async measureTurns(count) {
        const startedAt = performance.now();

        for (let turn = 0; turn < count; turn += 1) {
            await new Promise(setImmediate);
        }
        return (performance.now() - startedAt) / count;
    },

    stopTraffic() {
        stopTraffic();
        flushRecords();
    },

    /** Resolves with the number of messages that this process could still resend. */
    countOutbox() {
        flushRecords();
        return pods.reduce((sum, { manager }) => sum + manager.stats().outbox.messages, 0);
    },

    async prepareToExit() {
        stopTraffic();
        await Promise.all(pods.map(pod => pod.prepareToExit()));
    },
};

serveCommands(commands, () => process.kill(process.pid, 'SIGTERM'));
