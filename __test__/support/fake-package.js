'use strict';

const { createFakeBinding } = require('./fake-binding.js');

/** Creates a logger whose methods are mocks. */
function createLogger() {
    return { log: jest.fn(), info: jest.fn(), warn: jest.fn(), error: jest.fn() };
}

/** Builds the package's exports on a fake binding. Managers and announcers log to `logger`. */
function createFakePackage() {
    // Required here, so that `jest.resetModules()` gives a test its own copy of lib/.
    const { createExports } = require('../../lib/exports.js');
    const binding = createFakeBinding();
    const api = createExports(() => binding);
    const logger = createLogger();

    return {
        binding,
        api,
        logger,
        createManager: options => new api.RustUDPClusterManager({ logger, ...options }),
        createAnnouncer: options =>
            new api.Announcer({
                host: '10.0.0.1',
                port: 6379,
                logger,
                ...options,
            }),
        /** The most recently created native listener. */
        get listener() {
            return binding.listeners.at(-1);
        },
        get announcer() {
            return binding.announcers.at(-1);
        },
        get environment() {
            return binding.environments.at(-1);
        },
    };
}

/** A broker, as the addon reports it. */
function aServer(number = 1, more = {}) {
    return {
        id: `id-${number}`,
        name: 'imq-broker',
        host: `10.0.0.${number}`,
        port: 6379,
        timeout: 1000,
        ...more,
    };
}

/** The same broker, as a cluster receives it. */
function aRecord(number = 1, more = {}) {
    return { ...aServer(number), type: 'up', ...more };
}

/** Creates a cluster that matches brokers by ID or address, like core 2.x's. */
function createCluster(more = {}) {
    const servers = [];
    const matches = (a, b) => a.id === b.id || (a.host === b.host && a.port === b.port);
    const find = server => servers.find(other => matches(other, server));

    return {
        servers,
        add: jest.fn(server => {
            servers.push(server);
            return server;
        }),
        remove: jest.fn(server => {
            const index = servers.findIndex(other => matches(other, server));
            if (index >= 0) {
                servers.splice(index, 1);
            }
        }),
        find: jest.fn(find),
        ...more,
    };
}

/** Builds `it.each` rows of an option name, an invalid value and the expected error type. */
function invalidOptions(error, table) {
    return Object.entries(table).flatMap(([option, values]) =>
        values.map(value => [option, value, error]),
    );
}

/** Resolves once all pending microtasks have run. */
function settle() {
    return new Promise(resolve => jest.requireActual('node:timers').setImmediate(resolve));
}

module.exports = {
    aRecord,
    aServer,
    createCluster,
    createFakePackage,
    createLogger,
    invalidOptions,
    settle,
};
