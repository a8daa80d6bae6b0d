'use strict';

// Runs a service of @imqueue/rpc and its client. They find their brokers by the same manager:
// `ours`, or that of @imqueue/`core`. Prints `connected` and `removed` for each broker, `sent` with
// the broker of each call, and `answered`. Ends when its standard input ends.

const { UDPClusterManager } = require('@imqueue/core');

const { RustUDPClusterManager } = require('../../index.js');
const { observeQueue } = require('../../demo/support/observe.js');
const { Calculator, CalculatorClient } = require('../../testing/workload/calculator.js');
const { answerQuestions, print } = require('./talk.js');

const silent = { log() {}, info() {}, warn() {}, error() {} };
const MANAGERS = {
    core: settings => new UDPClusterManager(settings),
    ours: settings => new RustUDPClusterManager({ logger: silent, ...settings }),
};

const { kind, ...settings } = JSON.parse(process.argv[2]);
const options = { clusterManagers: [MANAGERS[kind](settings)], logger: silent };
const service = new Calculator(options, kind);
const client = new CalculatorClient(options, kind);

if (kind === 'core') {
    // Core does not handle the errors of a broker that ends. Our manager does.
    process.on('uncaughtException', ({ message }) => print('uncaught', { message }));
}
observe('service', service.imq);
observe('client', client.imq, {
    sending: (broker, { args: [number] }) => print('sent', { broker, number }),
});

Promise.all([service.start(), client.start()]).then(() => print('started'));

answerQuestions({
    call(number) {
        client.double(Number(number)).then(answer => print('answered', { answer }));
    },
}).then(() => process.exit());

function observe(who, queue, { sending = () => {} } = {}) {
    const report = (change, { broker }) => print('connected', { who, broker });

    observeQueue(queue, { report, sending });
    queue.clusterEmitter.on('remove', ({ server: { host, port } }) => {
        print('removed', { who, broker: `${host}:${port}` });
    });
}
