'use strict';

// Lets a test emit signals and `exit`. Jest gives each spec its own `process` object, so these
// events never reach the real one.

const { settle } = require('./queue/virtual-time.js');

const SIGNALS = ['SIGTERM', 'SIGINT', 'SIGABRT'];

beforeEach(() => {
    jest.spyOn(process, 'exit').mockImplementation(() => {});
    // A process only exits once, so each test needs its own copy of lib/.
    jest.resetModules();
});

afterEach(() => {
    jest.restoreAllMocks();
    ['removeListener', 'exit', 'uncaughtExceptionMonitor', ...SIGNALS].forEach(event =>
        process.removeAllListeners(event),
    );
});

function signal(name = 'SIGTERM') {
    process.emit(name, name);
    return settle();
}

/** An idle queue, as a shutdown sees it. */
function aQueue() {
    const failures = { events: 0, messages: 0 };

    return {
        closeSubscriber: jest.fn(),
        destroy: jest.fn(),
        finishHandlers: jest.fn(),
        pool: { counters: { failures }, finishSending: jest.fn(), logger: { flush: jest.fn() } },
        updateReader: jest.fn(),
        warnIfStillStarted: jest.fn(),
    };
}

module.exports = { SIGNALS, aQueue, signal };
