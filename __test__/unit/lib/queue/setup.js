'use strict';

// Runs the real manager between a fake core and a fake native transport, in virtual time.

const { EventEmitter } = require('node:events');

const time = require('./virtual-time.js');
const { aServer, createFakePackage } = require('../../../support/fake-package.js');
const { ENDPOINT, ENUMS, FakeTransport } = require('./fake-transport.js');

/** The name of an rpc client's reply queue. */
const CLIENT = 'Caller-1:client';
const DISCOVERY_MS = 1200;
const QUEUE_METHODS = 'clear destroy publish queueLength send start stop subscribe unsubscribe';

beforeEach(() => {
    jest.replaceProperty(process, 'env', {});
});
afterEach(() => jest.restoreAllMocks());

/** Stands in for the inner queue that core creates for each server. */
function aCoreQueue(name, options) {
    const imq = Object.assign(new EventEmitter(), { name, options });

    QUEUE_METHODS.split(' ').forEach(method => (imq[method] = () => {}));
    return imq;
}

/** Attaches a queue the way core does. The manager recognizes core by its bound methods. */
function attachQueue(manager, name, options) {
    const imq = aCoreQueue(name, options);
    const coreMethod = () => ({ imq });
    const bound = coreMethod.bind(null);

    manager.init({ add: bound, find: bound, remove: bound });
    return imq;
}

/** Creates a manager with one known broker, at `ENDPOINT`, and no queues. */
function setUp(managerOptions) {
    const fake = createFakePackage();
    const manager = fake.createManager(managerOptions);
    const { binding, listener, logger } = fake;
    const natives = [];

    Object.assign(binding, ENUMS);
    binding.Transport = class extends FakeTransport {
        constructor(...args) {
            super(...args);
            natives.push(this);
        }
    };
    listener?.adds(aServer()).wake();
    return {
        createQueue: ({ name = 'Work', ...options } = {}) =>
            attachQueue(manager, name, { logger, prefix: 'imq', ...options }),
        listener,
        /** The lines logged so far with this level and code. */
        logged: (level, code) =>
            logger[level].mock.calls
                .map(([line]) => line)
                .filter(line => line.endsWith(`[${code}]`)),
        manager,
        natives,
    };
}

/** Like `setUp`, plus a started queue with mock listeners for `message` and `error`. */
async function startQueue(queueOptions, managerOptions) {
    const context = setUp(managerOptions);
    const handler = jest.fn();
    const onError = jest.fn();
    const queue = context.createQueue(queueOptions).on('message', handler).on('error', onError);

    const started = queue.start();

    // Without a broker, `start()` waits for one.
    for (let ms = 0; ms <= 2000 && (await time.isPending(started)); ms += 10) {
        await time.advance(10);
    }
    await started;
    await time.advance(DISCOVERY_MS);
    return { ...context, handler, native: context.natives[0], onError, queue };
}

function aPacket(fields) {
    return JSON.stringify({
        from: CLIENT,
        id: 'request-1',
        message: { from: CLIENT, method: 'add' },
        ...fields,
    });
}

/** Keeps the next call of a mock handler running until the returned function is called. */
function keepRunning(handler) {
    let finish;

    handler.mockReturnValueOnce(new Promise(resolve => (finish = resolve)));
    return () => {
        finish();
        return time.settle();
    };
}

function throwing(error) {
    return () => {
        throw error;
    };
}

module.exports = {
    ...time,
    CLIENT,
    DISCOVERY_MS,
    ENDPOINT,
    aCoreQueue,
    aPacket,
    keepRunning,
    setUp,
    startQueue,
    throwing,
};
